"""The execution layer: runs each block's payload (an Ethereum block) on an EVM that is frozen at the Prague fork."""

from node.chain.deferred_imports import defer

defer()
