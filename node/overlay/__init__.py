"""The peer protocol as sans-I/O state machines, run by node/net/host over Tor and by netsim on virtual time."""
