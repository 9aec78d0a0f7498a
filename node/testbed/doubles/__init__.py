"""In-memory and loopback implementations of the store, the swarm and Tor."""
