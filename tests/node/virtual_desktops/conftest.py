"""Fixtures that the tests in this folder share."""

from tests.node.virtual_desktops.walls import walls

__all__ = ["walls"]
