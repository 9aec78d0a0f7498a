"""Fixtures that the tests in this folder share."""

from tests.node.appliance.seeds import required_options

__all__ = ["required_options"]
