"""Shared fixtures, and savings for the many tests that run commands or derive keys in this process."""

import argparse
import functools
from collections.abc import Iterator
from unittest.mock import patch

import pytest

# The modules that copy the vault's cost on import must get the real one.
from node.wallet import pairing, passphrases, reconnect_phrase, sign_in_factors, vault  # noqa: F401
from tests.node.backup.machines import disk, machine
from tests.node.command_line import home, passphrase, recorded, typed
from tests.node.computers import computer
from tests.node.named_homes import typed_in

__all__ = ["computer", "disk", "home", "machine", "passphrase", "recorded", "typed", "typed_in"]

# argparse searches the disk for a translation of its headings in each of the 70 parsers that a command line builds.
argparse._ = functools.cache(argparse._)


@pytest.fixture(autouse=True, scope="module")
def cheap_passphrases() -> Iterator[None]:
    """Give new vaults and web accounts the lowest cost of Argon2id. The system tests use the real one."""
    cost = {"OPS": 1, "MEMORY_BYTES": 8 << 10}
    with patch.multiple(vault, **cost), patch.multiple(sign_in_factors, **cost):
        yield
