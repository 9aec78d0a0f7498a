"""Fixtures for the tests of backups."""

from tests.node.backup.machines import cloud, server

__all__ = ["cloud", "server"]
