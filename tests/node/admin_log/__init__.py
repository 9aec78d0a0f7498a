"""Tests of the administrative log."""
