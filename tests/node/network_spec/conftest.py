"""Fixtures that the tests in this folder share."""

from tests.node.web.clients import ann

__all__ = ["ann"]
