"""Joining a chain from the checkpoints of peers, and fetching older blocks when a duty needs them."""
