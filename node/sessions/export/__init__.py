"""Exporting, verifying and playing sessions."""
