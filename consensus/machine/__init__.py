"""The sans-I/O state machine of a consensus participant."""
