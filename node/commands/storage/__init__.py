"""The commands for keys and storage."""
