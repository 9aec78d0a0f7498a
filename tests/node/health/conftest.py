"""Fixtures that the tests in this folder share."""

from tests.node.tor.road import no_network

__all__ = ["no_network"]
