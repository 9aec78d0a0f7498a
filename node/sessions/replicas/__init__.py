"""Replication: placing the node's chunks on storage nodes, storing other owners' chunks, and fetching chunks back."""
