"""Fixtures that the tests in this folder share."""

from tests.node.backup.machines import disk, machine

__all__ = ["disk", "machine"]
