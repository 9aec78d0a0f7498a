"""The commands that list, verify, export and delete sessions."""
