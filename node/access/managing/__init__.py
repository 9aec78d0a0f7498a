"""The owner's actions on devices and grants, and their overview, for the commands and the web UI."""
