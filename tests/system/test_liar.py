"""A dishonest storage node among daemons over loopback causes no data loss and is replaced."""

import os
import shutil
import sys
import tempfile
from collections.abc import Iterator
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Final

import pytest

from tests.system.homes import Homes, typed

pytestmark = pytest.mark.system

OWNER, LIAR = 1, 3
HONEST: Final = (0, 2, 4)


@pytest.fixture
def homes() -> Iterator[Homes]:
    with tempfile.TemporaryDirectory(prefix="li") as name:  # short, because socket paths are limited to 107 bytes
        yield Homes(Path(name), programs={LIAR: [sys.executable, "-P", "-m", "tests.system.liar"]})


async def test_dishonest_storage_node_cannot_corrupt_restore_and_is_replaced(homes: Homes) -> None:
    """With epochs of 3 s it is replaced after 72 s, or immediately by a node to which it sent a false segment.

    Each file goes to three of the four nodes other than the owner, for some files including the dishonest one. In the
    end the three honest nodes hold everything.
    """
    homes.make(range(5), "slot_s=1", "hour_slots=3", "era_hours=100", "rank_ms=100", "vote_ms=650", "month_hours=100")
    source, out = homes.folder / "input", homes.folder / "out"
    source.write_bytes(os.urandom(1_000_000))
    async with AsyncExitStack() as until:
        for number in (OWNER, *HONEST, LIAR):
            await until.enter_async_context(homes.daemon(number))
        await homes.met([OWNER, *HONEST, LIAR])
        words = ["record", "--input", str(source), "--chunk-bytes", "65536:131072"]
        recorded = await typed(homes.path(OWNER), *words)
        await homes.until(OWNER, lambda status: status["sessions_replicated"] == 1)

        shutil.rmtree(homes.path(OWNER) / "chunks")
        await typed(homes.path(OWNER), "play", recorded["session"], "--from-network", "--out", str(out))
        assert out.read_bytes() == source.read_bytes()

        for number in HONEST:
            await homes.until(number, lambda status: status["replicas_held"] == recorded["chunks"] + 1)
        await homes.until(OWNER, lambda status: status["sessions_replicated"] == 1 and status["replicas_owed"] == 0)
    assert "showed" in (homes.path(LIAR) / "log").read_text(), "it was asked, and lied"
