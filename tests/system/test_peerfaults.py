"""Half of a network's nodes fail at once, with real daemons over loopback."""

import os
import signal
import tempfile
from collections.abc import Iterator
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Final

import pytest

from tests.system.homes import Homes, typed

pytestmark = pytest.mark.system

OWNER: Final = 1
STAY: Final = (0, OWNER, 2)
GO: Final = {3: signal.SIGKILL, 4: signal.SIGKILL, 5: signal.SIGSTOP}
"""The frozen node is the hardest to detect: its connections stay open but carry no data."""
NEW: Final = 6


@pytest.fixture
def homes() -> Iterator[Homes]:
    with tempfile.TemporaryDirectory(prefix="pf") as name:  # short, because socket paths are limited to 107 bytes
        yield Homes(Path(name))


async def test_surviving_nodes_detect_failures_and_re_replicate(homes: Homes) -> None:
    """Epochs last 3 s, so a storage node that passes no challenge for a network day is replaced after 72 s.

    Each file is on three of the five other nodes, so losing three costs every file a replica. With a new node, three
    remain, and each must hold every file in the end.
    """
    homes.make(range(7), "slot_s=1", "hour_slots=3", "era_hours=100", "rank_ms=100", "vote_ms=650", "month_hours=100")
    source = homes.folder / "input"
    source.write_bytes(os.urandom(300_000))
    async with AsyncExitStack() as until:
        nodes = {number: await until.enter_async_context(homes.daemon(number)) for number in (*STAY, *GO)}
        await homes.met(list(nodes))
        await typed(homes.path(OWNER), "record", "--input", str(source))
        await homes.until(OWNER, lambda status: status["sessions_replicated"] == 1)
        held = sum([(await homes.until(number, bool))[-1]["replicas_held"] for number in nodes])
        files = held // 3
        assert held == 3 * files > 0
        gone = {(await homes.until(number, bool))[-1]["node"] for number in GO}
        for number, how in GO.items():
            nodes[number].signal(how)
        for number in STAY:
            await homes.until(number, lambda status: not gone & set(status["peers"]))
        await homes.met(STAY)
        await until.enter_async_context(homes.daemon(NEW))
        for number in STAY:  # the new node's directory entry reaches them all
            await homes.until(number, lambda status: status["directory"] == 7)
        for number in {*STAY, NEW} - {OWNER}:
            await homes.until(number, lambda status: status["replicas_held"] == files)
        await homes.until(OWNER, lambda status: status["sessions_replicated"] == 1 and status["chunks_owed"] == 0)
