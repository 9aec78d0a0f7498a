"""The node's accounts on the Lucid chain: balances, transfers, sweeps and earnings."""
