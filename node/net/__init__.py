"""Networking: the host that runs a state machine, the swarm interface for its frames, and transports."""
