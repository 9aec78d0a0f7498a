"""Payload execution on the EVM, and the database layout for its results."""
