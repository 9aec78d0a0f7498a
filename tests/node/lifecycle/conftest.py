"""Fixtures for the tests of a session's life."""

from tests.node.backup.machines import cloud, disk, machine, server

__all__ = ["cloud", "disk", "machine", "server"]
