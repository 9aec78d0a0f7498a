"""Tor integration: managed and external tor processes, onion services, dialling, and private networks for testing."""
