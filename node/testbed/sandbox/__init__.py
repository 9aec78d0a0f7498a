"""A local TRON emulator for tests and for networks with test money. It has no consensus."""
