"""Reconnect grants, which let a guest join later sessions without an invitation."""
