"""Durability simulations: chunks and their storage nodes over a year."""
