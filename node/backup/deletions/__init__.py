"""Deleted sessions at a destination: the list of them, and their removal from snapshots."""
