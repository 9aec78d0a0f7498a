"""The custodian's handling of requests from the replication state machine: fetch timeouts and shutdown."""

from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest
import trio
import trio.testing

from consensus.ids import Digest, Millis, NodeId
from node.net.host import Host
from node.net.swarm import PeerRejectedError, Swarm
from node.overlay.replica_protocol.host_messages import Discard, Fetch, Fetched
from node.overlay.replicas.inventory import Inventory
from node.sessions.replicas.custodian import IDLE_TIMEOUT_S, PACE, Custodian
from node.store.chunks.replicas import ReplicaFiles

ROOT = Digest(bytes(32))


class RecordingHost:
    """A fake host that records submitted orders and uses trio's clock."""

    def __init__(self) -> None:
        self.events: dict[type, Any] = {}
        self.on_fact = self.events.__setitem__
        self.heard: list[tuple[float, object]] = []
        self.clock = SimpleNamespace(now=lambda: int(trio.current_time() * 1000))

    def submit(self, order: object) -> None:
        self.heard.append((trio.current_time(), order))


async def timed_fetch(
    monkeypatch: pytest.MonkeyPatch,
    folder: Path,
    pauses: list[tuple[float, int]],
    mbit_per_s: int = 0,
    refused_s: float = 0,
) -> tuple[float, Fetched]:
    """Fetch from a peer that follows `pauses`, as (seconds to wait, bytes to send). Return the duration and result."""

    async def fetch(*args: Any) -> None:
        if trio.current_time() < began + refused_s:
            raise PeerRejectedError("nothing under that root is for you")
        put, at = args[-1], 0
        for seconds, count in pauses:
            await trio.sleep(seconds)
            await put(at, bytes(count))
            at += count

    async def at_once(work: Callable[..., Any], *args: Any) -> Any:
        await trio.lowlevel.checkpoint()
        return work(*args)

    monkeypatch.setattr("node.sessions.replicas.custodian.fetch", fetch)
    monkeypatch.setattr(trio.to_thread, "run_sync", at_once)  # the mock clock would jump while a thread runs
    host, began = RecordingHost(), trio.current_time()
    swarm = cast("Swarm", SimpleNamespace(serve_streams=lambda *_: None))
    files = ReplicaFiles(folder)
    custodian = Custodian(
        cast("Host", host), cast("Inventory", None), swarm, files, lambda *_: None, mbit_per_s=mbit_per_s
    )
    async with trio.open_nursery() as nursery:
        await nursery.start(custodian.run)
        until = Millis(host.clock.now() + 7_200_000)
        host.events[Fetch](Fetch(1, NodeId(bytes(32)), ROOT, 0, ROOT, sum(count for _, count in pauses), until))
        while not host.heard:
            await trio.sleep(1)
        nursery.cancel_scope.cancel()
    ((at, answer),) = host.heard
    assert isinstance(answer, Fetched)
    return at - began, answer


@pytest.mark.parametrize(
    ("pauses", "least", "most"),
    [
        ([(7000, 1)], IDLE_TIMEOUT_S, IDLE_TIMEOUT_S + 1),  # sends nothing
        ([(0, 1 << 20), (7000, 1)], IDLE_TIMEOUT_S, IDLE_TIMEOUT_S + 1),  # starts fast, then stalls
        ([(60, 100)] * 1000, IDLE_TIMEOUT_S, IDLE_TIMEOUT_S + 2),  # trickles, which earns almost no extra time
        ([(30, 2048 * 30)] * 120, 3600, 3601),  # a slow onion service
        ([(290, 300 * PACE)] * 12, 3480, 3481),  # an intermittent onion service
        ([(290, 300 * PACE)] * 30, 7200, 7201),  # reaches the deadline
    ],
)
async def test_stalled_fetch_times_out_early_and_slow_fetch_runs_to_deadline(
    monkeypatch: pytest.MonkeyPatch,
    tmp_path: Path,
    autojump_clock: trio.testing.MockClock,
    pauses: list[tuple[float, int]],
    least: float,
    most: float,
) -> None:
    took, answer = await timed_fetch(monkeypatch, tmp_path, pauses)
    assert least <= took <= most
    assert answer.ref == 1


async def test_fetch_keeps_to_the_rate_limit(monkeypatch, tmp_path, autojump_clock) -> None:
    took, _ = await timed_fetch(monkeypatch, tmp_path, [(0, 125_000)] * 10, mbit_per_s=1)
    assert took == pytest.approx(10, abs=0.1)


@pytest.mark.parametrize(("refused_s", "seconds", "size"), [(0.1, 0.5, 100), (7, 7.5, 100), (60, 7.5, 0)])
async def test_refused_fetch_is_repeated_for_seconds(monkeypatch, tmp_path, autojump_clock, refused_s, seconds, size):
    took, answer = await timed_fetch(monkeypatch, tmp_path, [(0, 100)], refused_s=refused_s)
    assert (took, answer.size) == (seconds, size)


async def test_discard_after_shutdown_is_ignored_and_left_to_the_sweep(tmp_path: Path) -> None:
    events: dict[type, Any] = {}
    host = cast("Host", SimpleNamespace(on_fact=events.__setitem__))
    swarm = cast("Swarm", SimpleNamespace(serve_streams=lambda *_: None))
    inventory = cast("Inventory", SimpleNamespace(roots=frozenset, get_evidence=lambda _root: None))
    files = ReplicaFiles(tmp_path)
    files.append(ROOT, 0, b"held")
    custodian = Custodian(host, inventory, swarm, files, lambda *_: None)
    async with trio.open_nursery() as nursery:
        await nursery.start(custodian.run)
        nursery.cancel_scope.cancel()
    events[Discard](Discard(ROOT, ROOT))
    await trio.testing.wait_all_tasks_blocked()
    assert files.partial_size(ROOT) == 4
    assert await custodian.sweep() == 1
    assert files.partial_size(ROOT) == 0
