"""Batches of payments: preparing, attesting, signing and sending them."""
