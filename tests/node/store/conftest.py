"""Fixtures that the tests in this folder share."""

from tests.mongod import shared_cluster
from tests.node.store.mongo_homes import filled_home, url

__all__ = ["filled_home", "shared_cluster", "url"]
