"""Payload execution on the EVM, and the database layout for its results."""

from node.chain.bls_precompiles import defer

defer()
