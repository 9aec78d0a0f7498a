"""Exporting, testing and rotating the keys that decrypt sessions."""
