"""Replica range transfers between two in-memory nodes: resumption after interruptions and validation of responses."""

import random
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from functools import partial

import pytest
import trio
import trio.testing

from consensus.ids import Digest, NodeId
from node.net import transfer
from node.net.swarm import PeerRejectedError, PeerStream
from node.net.transfer import PIECE_BYTES, PROTOCOL, Find, Readable, Replica, fetch, pieces, serve
from node.testbed.doubles.memory_swarm import MemoryNetwork, MemorySwarm

ASKER, HOLDER = NodeId(b"a" * 32), NodeId(b"h" * 32)
CHUNK, ROOT = Digest(b"c" * 32), Digest(b"r" * 32)
DATA = random.Random(5).randbytes(3 * PIECE_BYTES + 17)
WHAT = Replica(CHUNK, ROOT, len(DATA))


def make_finder(data: bytes = DATA, reads: Callable[[int], None] = lambda _at: None) -> Find:
    async def read(offset: int, most: int) -> bytes:
        reads(offset)
        return data[offset : offset + most]

    def find(peer: NodeId, chunk: Digest, root: Digest) -> Readable | None:
        return Readable(len(data), read) if (peer, chunk, root) == (ASKER, CHUNK, ROOT) else None

    return find


@asynccontextmanager
async def pair(find: Find) -> AsyncIterator[tuple[MemoryNetwork, MemorySwarm]]:
    """Yield an in-memory network and the requester's swarm; the storage node serves the result of `find`."""
    meeting, where = MemoryNetwork(), dict[NodeId, list[bytes]]()
    asker, holder = (meeting.swarm(me, lambda node: where.get(node, []), random.Random(1)) for me in (ASKER, HOLDER))

    async def handle(stream: PeerStream) -> None:
        await serve(stream, find)

    holder.serve_streams(PROTOCOL, handle, 4)
    async with trio.open_nursery() as nursery:
        where[HOLDER] = list(await nursery.start(holder.run, lambda _event: None))
        await nursery.start(asker.run, lambda _event: None)
        yield meeting, asker
        nursery.cancel_scope.cancel()


async def collect(swarm: MemorySwarm, have: int = 0) -> bytes:
    got = bytearray(DATA[:have])

    async def put(at: int, data: bytes) -> None:
        assert at == len(got)
        got.extend(data)

    await fetch(swarm, HOLDER, WHAT, have, put)
    return bytes(got)


@pytest.mark.parametrize("have", [0, 1, PIECE_BYTES, len(DATA) - 1, len(DATA)])
async def test_only_missing_range_is_fetched(have: int, autojump_clock: trio.testing.MockClock) -> None:
    read: list[int] = []
    async with pair(make_finder(reads=read.append)) as (_, asker):
        assert await collect(asker, have) == DATA
    assert all(at >= have for at in read)


async def test_range_is_clamped_to_replica_size(autojump_clock: trio.testing.MockClock) -> None:
    async with pair(make_finder()) as (_, asker):
        part = b"".join([piece async for piece in pieces(asker, HOLDER, WHAT, len(DATA) - 10, 1000)])
    assert part == DATA[-10:]


async def test_fetch_resumes_after_connection_loss(autojump_clock: trio.testing.MockClock) -> None:
    cuts: list[Callable[[], None]] = []

    def reads(at: int) -> None:
        if at and cuts:
            cuts.pop()()

    async with pair(make_finder(reads=reads)) as (meeting, asker):
        cuts += 2 * [partial(meeting.cut, ASKER, HOLDER)]
        assert await collect(asker) == DATA
    assert not cuts


async def test_unavailable_or_wrong_size_replica_is_rejected_immediately(
    autojump_clock: trio.testing.MockClock,
) -> None:
    async with pair(lambda *_: None) as (_, asker):
        with pytest.raises(PeerRejectedError, match="nothing under that root"):
            await collect(asker)
    async with pair(make_finder(DATA[:-1])) as (_, asker):
        with pytest.raises(PeerRejectedError, match="not 393233"):
            await collect(asker)


async def test_stalled_transfer_is_retried_after_idle_timeout(
    autojump_clock: trio.testing.MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    silent = [True]

    async def read(offset: int, most: int) -> bytes:
        if silent:
            silent.clear()
            await trio.sleep(10 * transfer.IDLE_S)
        return DATA[offset : offset + most]

    async with pair(lambda *_: Readable(len(DATA), read)) as (_, asker):
        began = trio.current_time()
        assert await collect(asker) == DATA
        assert transfer.IDLE_S <= trio.current_time() - began < 2 * transfer.IDLE_S


@pytest.mark.parametrize("junk", [b"\0", b"\0\0", b"\0\5hello", b"\xff\xff" + bytes(70_000)])
async def test_garbage_closes_only_its_own_stream(junk: bytes, autojump_clock: trio.testing.MockClock) -> None:
    async with pair(make_finder()) as (_, asker):
        stream = await asker.open_stream(HOLDER, PROTOCOL)
        await stream.write(junk)
        await stream.close_writing()
        assert await stream.read(100) == b""
        assert await collect(asker) == DATA
