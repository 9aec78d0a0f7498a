"""The way out of this machine, for the daemon and for commands: Tor, or loopback on a devnet."""
