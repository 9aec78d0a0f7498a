"""Onion address rotation on a private Tor network: the old and new addresses both work, even after a kill."""

import signal
import tempfile
from pathlib import Path

import pytest

from tests.node.tor.conftest import PrivateTor
from tests.system.homes import Homes, typed
from tests.system.publication import check_onion_responds

pytestmark = pytest.mark.system


async def test_old_and_new_onion_addresses_are_reachable_after_rotation(private_tor: PrivateTor) -> None:
    with tempfile.TemporaryDirectory(prefix="on") as name:  # short, because socket paths are limited to 107 bytes
        homes = Homes(Path(name), private_tor.torrc)
        homes.make(range(2))
        async with homes.daemon(0):
            async with homes.daemon(1) as running:
                await homes.met(range(2))
                (first,) = (await homes.until(1, lambda status: status["tor"]["onions"] == 1))[-1]["addresses"]
                await typed(homes.path(1), "onion", "rotate")
                moved = (await homes.until(1, lambda status: len(status["addresses"]) == 2))[-1]["addresses"]
                assert moved[1] == first != moved[0]
                for address in moved:
                    await check_onion_responds(private_tor, address)
                running.signal(signal.SIGKILL)
                await running.wait()
            async with homes.daemon(1):
                await homes.met(range(2))
                assert (await homes.until(1, lambda status: status["tor"]["onions"] == 2))[-1]["addresses"] == moved
                for address in moved:
                    await check_onion_responds(private_tor, address)
