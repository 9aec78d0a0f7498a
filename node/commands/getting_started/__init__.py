"""The commands that set up a node and show its state."""
