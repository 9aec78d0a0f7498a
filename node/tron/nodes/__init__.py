"""Requests to TRON nodes, whose responses are validated and compared."""
