"""A node's advertised capacity follows its free disk space, and excess replicas are transferred."""

import io
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import trio

from consensus.calendar import Timeline
from consensus.ids import Millis
from node.home.data_directory import Home
from node.overlay.replica_protocol.host_messages import KeepAtMost
from node.runtime.log import EventLog
from node.sessions.replicas.quota import POLL_S, StorageAdvertiser
from node.store.chunks.replicas import RESERVE_BYTES

GB = 10**9


class AdvertiserHarness:
    """A StorageAdvertiser on a fake disk. Records the limits sent to the state machine and the capacity advertised."""

    def __init__(self, home: Path, held: int) -> None:
        self.held, self.spare = held, 5 * GB
        self.bounds, self.offered = list[KeepAtMost](), list[int]()
        self.log = io.StringIO()
        parts: Any = (
            SimpleNamespace(
                is_paused=False, spare=lambda: self.spare, is_nearly_full=lambda: self.spare <= -RESERVE_BYTES
            ),
            SimpleNamespace(submit=self.bounds.append, clock=SimpleNamespace(now=lambda: Millis(0))),
            SimpleNamespace(held=lambda: (1, self.held), removals=lambda: iter(["file"])),
            SimpleNamespace(advertise=lambda advert: self.offered.append(advert.capacity)),
            Timeline(Millis(0), 1000, 30, 168),
            EventLog(out=self.log),
        )
        self.offering = StorageAdvertiser(Home(home).leaving, 4 * GB, *parts)


@pytest.fixture
def patient_clock(autojump_clock: trio.testing.MockClock) -> trio.testing.MockClock:
    """Virtual time that waits for threads."""
    autojump_clock.autojump_threshold = 0.05
    return autojump_clock


@pytest.fixture
def harness(tmp_path: Path) -> AdvertiserHarness:
    return AdvertiserHarness(tmp_path, 2 * GB)


async def test_advertised_capacity_follows_free_space(
    harness: AdvertiserHarness, patient_clock: trio.testing.MockClock
) -> None:
    async with trio.open_nursery() as nursery:
        nursery.start_soon(harness.offering.run)
        await trio.sleep(POLL_S / 2)
        for spare in (GB, -GB // 10, -RESERVE_BYTES, 5 * GB):
            harness.spare = spare
            await trio.sleep(POLL_S)
        nursery.cancel_scope.cancel()
    sizes = [4 * GB, 3 * GB, 2 * GB - GB // 10, 2 * GB - RESERVE_BYTES, 4 * GB]
    assert [one.size for one in harness.bounds[:5]] == sizes
    assert [one.at_once for one in harness.bounds[:5]] == [False, False, False, True, False]
    assert harness.offered == [4 * GB, 3 * GB, 2 * GB, 4 * GB], "what is held is still answered for"
    assert harness.log.getvalue().count("disk.promised") == 2


async def test_leaving_node_accepts_nothing_and_stays_listed_until_empty(
    harness: AdvertiserHarness, tmp_path: Path, patient_clock: trio.testing.MockClock
) -> None:
    async with trio.open_nursery() as nursery:
        nursery.start_soon(harness.offering.run)
        await trio.sleep(1)
        await harness.offering.leave(for_good=True)
        await trio.sleep(1)
        assert (harness.bounds[-1], harness.offered[-1]) == (KeepAtMost(0), 2 * GB)
        harness.held = 0
        await trio.sleep(POLL_S)
        assert harness.offered[-1] == 0
        assert "undeleted" in harness.log.getvalue().splitlines()[-1], "nothing left to hand over is not the end"
        assert AdvertiserHarness(tmp_path, 0).offering.is_leaving, "also after a restart"
        await harness.offering.leave(for_good=False)
        await trio.sleep(1)
        assert (harness.bounds[-1], harness.offered[-1]) == (KeepAtMost(4 * GB), 4 * GB)
        nursery.cancel_scope.cancel()
    assert not AdvertiserHarness(tmp_path, 0).offering.is_leaving
