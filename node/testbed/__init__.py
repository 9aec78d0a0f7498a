"""Demonstrations on one machine: the first run, devnets, and failure drills."""
