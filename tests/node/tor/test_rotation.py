"""Onion address rotation: both addresses work during the overlap, and no crash makes the node unreachable."""

import secrets
import tempfile
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from itertools import count
from pathlib import Path

import pytest
import trio
import trio.testing

from consensus.ids import Millis
from consensus.records import pack, unpack
from node.runtime.nursery import bare_nursery
from node.testbed.doubles.loopback_tor import LoopbackOnions
from node.tor.interface import Tor
from node.tor.onion import Onion, onion_of
from node.tor.rotation import OVERLAP_MS, NewOnionUnreachableError, OnionKeys, RotatingOnion, RotationUnderwayError
from node.tor.socks import DialFailedError
from tests.node.tor.echo import echo_at, echoed
from tests.node.tor.implementations import Pair, loopback, system


class Crash(Exception):
    """A simulated power failure."""


class Disk:
    """Storage for the most recently saved keys. It can crash at a given save, before or after the write."""

    def __init__(self, keys: OnionKeys) -> None:
        self.data = pack(keys)
        self.saves = 0
        self.crash_at: int | None = None
        self.written = False
        self.wall = Millis(1_800_000_000_000)

    @property
    def keys(self) -> OnionKeys:
        return unpack(OnionKeys, self.data)

    def save(self, keys: OnionKeys) -> None:
        self.saves += 1
        crashes = self.saves == self.crash_at
        if not crashes or self.written:
            self.data = pack(keys)
        if crashes:
            raise Crash

    def rotating(self, tor: Tor) -> RotatingOnion:
        return RotatingOnion(tor, self.keys, self.save, now=lambda: self.wall)


def fresh() -> OnionKeys:
    return OnionKeys(secrets.token_bytes(32))


@asynccontextmanager
async def running(rotating: RotatingOnion, target: Path) -> AsyncIterator[RotatingOnion]:
    async with bare_nursery() as nursery:
        nursery.start_soon(rotating.run, {80: target})
        await trio.testing.wait_all_tasks_blocked()
        yield rotating
        nursery.cancel_scope.cancel()


async def reachable(tor: Tor, onion: Onion) -> bool:
    try:
        async with await tor.dial(onion, 80, secrets.token_hex(8)) as stream:
            return await echoed(stream) == b"hello"
    except DialFailedError:
        return False


@pytest.mark.parametrize("pair", [loopback, pytest.param(system, marks=pytest.mark.component)])
async def test_old_and_new_onion_answer_during_the_overlap(pair: Pair, request: pytest.FixtureRequest) -> None:
    disk = Disk(fresh())
    with tempfile.TemporaryDirectory(prefix="ro") as folder:
        async with echo_at(Path(folder, "b")) as target, pair(request) as (server, client):
            async with running(disk.rotating(server), target) as node:
                old = node.onion
                with trio.fail_after(90):
                    while old not in server.status().onions:
                        await server.changed(server.status())
                    stream = await client.dial(old, 80, "peer")
                    await node.rotate()
                    assert node.onion != old
                    assert node.keys.old_until == disk.wall + OVERLAP_MS
                    assert await reachable(client, old)
                    assert await reachable(client, node.onion)
                    assert set(server.status().onions) == {old, node.onion}
                    disk.wall = node.keys.old_until
                    node.recheck()
                    while old in server.status().onions:
                        await server.changed(server.status())
                    assert await reachable(client, node.onion)
                    assert not await reachable(client, old)
                    assert await echoed(stream) == b"hello"  # open streams survive
                    await stream.aclose()
            assert disk.keys == OnionKeys(disk.keys.current, 1, old_until=disk.wall)  # the old seed is deleted
            assert disk.keys.since == disk.wall - OVERLAP_MS
            await server.withdraw(node.onion)


@pytest.mark.parametrize("emergency", [False, True])
@pytest.mark.parametrize("written", [False, True])
async def test_node_is_reachable_and_can_rotate_after_crash_at_any_save(emergency: bool, written: bool) -> None:
    with tempfile.TemporaryDirectory(prefix="ro") as folder:
        async with echo_at(Path(folder, "b")) as target:
            for crash_at in count(1):
                disk = Disk(fresh())
                first = onion_of(disk.keys.current)
                disk.crash_at, disk.written = crash_at, written
                crashed = await rotate_until_crash(disk, target, emergency=emergency)
                await check_after_restart(disk, target, first)
                if not crashed:
                    break
            # The saves are the new seed, the switch and, after an overlap, the removal of the old seed.
            assert crash_at == (3 if emergency else 4)


async def rotate_until_crash(disk: Disk, target: Path, *, emergency: bool) -> bool:
    """Rotate and wait for the end of the overlap. Return whether the node crashed."""
    onions = LoopbackOnions()
    try:
        async with running(disk.rotating(onions.tor()), target) as node:
            await node.rotate(emergency=emergency)
            disk.wall = Millis(disk.wall + OVERLAP_MS)
            node.recheck()
            await trio.testing.wait_all_tasks_blocked()
    except Crash:
        return True
    return False


async def check_after_restart(disk: Disk, target: Path, first: Onion) -> None:
    """Restart the node and check that it is reachable and can rotate again."""
    onions = LoopbackOnions()
    disk.crash_at = None
    async with running(disk.rotating(onions.tor()), target) as node:
        peer = onions.tor()
        await trio.testing.wait_all_tasks_blocked()
        assert await reachable(peer, node.onion)
        assert (node.onion == first) is (node.keys.since is None)
        served = node.onion
        begun = node.keys.next
        if node.keys.old is not None:
            node.keys = replace(node.keys, old=None)
        await node.rotate()
        assert await reachable(peer, served)
        assert await reachable(peer, node.onion)
        assert begun in {None, node.keys.current}  # an interrupted rotation is resumed


async def test_rotations_do_not_overlap_and_emergency_drops_old_onion() -> None:
    with tempfile.TemporaryDirectory(prefix="ro") as folder:
        async with echo_at(Path(folder, "b")) as target:
            onions, disk = LoopbackOnions(), Disk(fresh())
            peer = onions.tor()
            async with running(disk.rotating(onions.tor()), target) as node:
                first = node.onion
                await node.rotate()
                second = node.onion
                with pytest.raises(RotationUnderwayError):
                    await node.rotate()
                assert node.onion == second
                await node.rotate(emergency=True)
                assert (disk.keys.seq, disk.keys.since) == (2, disk.wall)
                assert [await reachable(peer, onion) for onion in (first, second, node.onion)] == [False, False, True]
                assert disk.keys.old is None


async def test_unreachable_new_onion_is_not_announced(autojump_clock: trio.testing.MockClock) -> None:
    onions, disk = LoopbackOnions(), Disk(fresh())
    first = onion_of(disk.keys.current)
    with tempfile.TemporaryDirectory(prefix="ro") as folder:
        async with running(disk.rotating(onions.tor()), Path(folder, "b")) as node:
            with pytest.raises(NewOnionUnreachableError, match="nothing is listening behind it"):
                await node.rotate()
            assert (node.onion, disk.keys.since) == (first, None)
            begun = disk.keys.next
            assert begun is not None
            async with echo_at(Path(folder, "b")):
                await node.rotate()
            assert node.keys.current == begun


def test_repr_of_keys_contains_no_secrets() -> None:
    keys = OnionKeys(b"\x11" * 32, 0, b"\x22" * 32, b"\x33" * 32)
    assert not any(str(part) in repr(keys) for part in (keys.current, keys.next, keys.old))
