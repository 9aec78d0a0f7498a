"""Excerpts: parts of a recording, proved against the heads that were signed while it was made."""
