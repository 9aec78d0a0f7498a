"""The consensus parts of the peer protocol: block and vote exchange, witness checks and clock comparison."""
