"""Simulations of the daemon's consensus."""
