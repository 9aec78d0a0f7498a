"""Exporting, verifying and extracting recordings: the actions behind the commands and pages of those names."""
