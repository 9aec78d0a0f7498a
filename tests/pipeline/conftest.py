"""Fixtures that the tests in this folder share."""

from tests.pipeline.recorded_sessions import disk

__all__ = ["disk"]
