"""On-chain governance: proposals, votes and the parameters that they set."""
