"""Releases of the program: published and signed, fetched, installed beside each other, and switched to."""
