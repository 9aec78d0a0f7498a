"""A local TRON emulator for tests and for networks with test money. It has no consensus."""

from node.chain.deferred_imports import defer

defer()
