"""The process that executes payloads, and the rows that it keeps."""

from node.chain.bls_precompiles import defer

defer()
