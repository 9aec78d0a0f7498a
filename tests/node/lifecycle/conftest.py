"""Fixtures for the tests of a session's life."""

from tests.node.backup.machines import cloud, server

__all__ = ["cloud", "server"]
