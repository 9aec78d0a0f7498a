"""Sealed chunks and replicas as files, on the local disk or offloaded."""
