"""The commands that run a node and manage its network."""
