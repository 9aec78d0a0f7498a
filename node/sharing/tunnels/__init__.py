"""Sharing between two nodes of a network: finding the host, and the tunnel through both daemons."""
