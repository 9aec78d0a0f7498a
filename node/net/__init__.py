"""Networking: the runtime (host) of the protocol state machines, the interface to peer connections, and loopback."""
