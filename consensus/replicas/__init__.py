"""Replica placement, storage receipts and storage proofs."""
