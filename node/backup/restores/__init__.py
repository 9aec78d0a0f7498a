"""Restoring a backup: choosing one, trials, and adding its sessions to an existing library."""
