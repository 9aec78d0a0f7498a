"""The commands for installation and development."""
