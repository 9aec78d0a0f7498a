"""Simulations of full overlay peers, and of gossip under attack."""
