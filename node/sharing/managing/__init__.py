"""Listing and controlling the running shares from another process: the daemon, or a command."""
