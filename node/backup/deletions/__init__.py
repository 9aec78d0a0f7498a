"""Removing data from a destination: expired snapshots, and deleted sessions with the list of them."""
