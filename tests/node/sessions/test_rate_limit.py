"""The bandwidth limit for replicas, in virtual time."""

import random
from types import SimpleNamespace

import pytest
import trio

from node.net.transfer import Readable, Replica, fetch, read_exactly
from node.overlay.machine import Channel
from node.overlay.replica_protocol.host_messages import Serve
from node.sessions.replicas.custodian import BYTES_PER_MBIT, BandwidthLimit, Custodian
from tests.node.net.swarms import MemoryRig

DATA = random.Random(1).randbytes(4 * BYTES_PER_MBIT)
NAME = bytes(32)


async def read(offset, most):
    return DATA[offset : offset + most]


SOURCE = Readable(len(DATA), read)


@pytest.mark.parametrize(("mbit_per_s", "seconds"), [(1, 16), (8, 2)])
async def test_transfers_share_the_limit_while_votes_and_sessions_pass(nursery, autojump_clock, mbit_per_s, seconds):
    rig = MemoryRig(nursery)
    holder, peer = await rig.node(1, start=False), await rig.node(2)
    orders = {}
    host = SimpleNamespace(on_fact=orders.__setitem__, clock=SimpleNamespace(now=lambda: 0))
    Custodian(host, None, holder.swarm, None, lambda *_: SOURCE, mbit_per_s=mbit_per_s)
    orders[Serve](SimpleNamespace(peer=peer.id, chunk=NAME, root=NAME, j=0, until=1))
    holder.swarm.serve_streams("/session", lambda stream: stream.write(DATA), 1)
    await rig.start(holder)

    async def download():
        received = bytearray()

        async def put(_offset, data):
            received.extend(data)

        await fetch(peer.swarm, holder.id, Replica(NAME, NAME, len(DATA)), 0, put)
        assert received == DATA

    async with trio.open_nursery() as downloads:
        for _ in range(4):
            downloads.start_soon(download)
        await trio.sleep(1)
        holder.post(peer, b"vote", channel=Channel.GOSSIP)
        session = await peer.swarm.open_stream(holder.id, "/session")
        assert await read_exactly(session, len(DATA)) == DATA
        assert (peer.frames(Channel.GOSSIP), trio.current_time()) == ([b"vote"], 1)
    assert trio.current_time() == pytest.approx(seconds, abs=0.1)


async def test_oldest_of_many_transfers_finishes_early_and_none_falls_silent(autojump_clock):
    limit, finished, pauses = BandwidthLimit(1), [], []

    async def send(source):
        offset = 0
        while offset < source.size:
            before = trio.current_time()
            offset += len(await source.read(offset, 128 << 10))
            pauses.append(trio.current_time() - before)
        finished.append(trio.current_time())

    async with trio.open_nursery() as nursery:
        for _ in range(64):
            nursery.start_soon(send, limit.pace(SOURCE))
    assert finished[0] < 40
    assert finished[-1] == pytest.approx(256, abs=0.1)
    assert max(pauses) < 10


async def test_idle_time_earns_no_burst_and_a_cancelled_wait_costs_nothing(autojump_clock):
    limit = BandwidthLimit(1)
    with trio.move_on_after(100):
        await limit.wait(1000 * BYTES_PER_MBIT)
    await limit.wait(BYTES_PER_MBIT)
    await BandwidthLimit(0).wait(1 << 40)
    assert trio.current_time() == pytest.approx(101, abs=0.1)
