"""Fixtures that the tests in this folder share."""

from tests.system.devnets import folder

__all__ = ["folder"]
