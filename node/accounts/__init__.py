"""Coins of a node: balances, transfers, sweeps and earnings."""
