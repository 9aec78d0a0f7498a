"""The commands that record and share desktops."""
