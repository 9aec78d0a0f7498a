"""Batched downloads of small files from in-memory storage nodes, some of them faulty."""

import random
from collections import Counter
from functools import partial

import pytest
import trio
from blake3 import blake3

from consensus.replicas.deposits import replica_key
from node.net.transfer import BATCH_REPLICAS, PROTOCOL, STREAMS_A_PEER, Readable, serve
from node.sessions.replicas.placement import Placement
from node.sessions.replicas.restore import BATCH_S, BatchDownload, SmallFile
from node.testbed.doubles.memory_swarm import MemoryNetwork
from pipeline.sealing.replica import encode, roots

pytestmark = pytest.mark.usefixtures("autojump_clock")
OWNER, FIRST, SECOND, SECRET = (bytes([number]) * 32 for number in range(4))
CONTENTS = [random.Random(size).randbytes(size) for size in range(20, 30 + BATCH_REPLICAS)]
FILES = {blake3(data).digest(): data for data in CONTENTS}
FAULTY = sorted(FILES)[5]


def find(j, fault, _peer, chunk, _root):
    fault = fault if chunk == FAULTY else None
    data = encode(FILES[chunk], replica_key(SECRET, chunk, j))
    data = {"corrupt": data[::-1], "short": data[:-1], "long": data + b"x"}.get(fault, data)

    async def read(offset, most):
        if fault == "silent":
            await trio.sleep_forever()
        if fault == "unreadable":
            raise OSError("bad sector")
        return data[offset : offset + most]

    return None if fault == "absent" else Readable(len(data), read)


async def download(*faults):
    """Return the files that arrive, the rejected replicas, and the number of streams to each node."""
    network, addresses = MemoryNetwork(), {}
    arrived, rejected, streams = [], [], Counter()
    owner, *holders = (
        network.swarm(me, lambda node: addresses.get(node, []), random.Random(1)) for me in (OWNER, FIRST, SECOND)
    )

    async def handle(j, stream):
        streams[j] += 1
        await serve(stream, partial(find, j, faults[j]))

    async def on_batch(batch):
        arrived.extend((placement.chunk, data) for placement, data in batch)

    placements = [
        Placement(OWNER, 0, name, len(data), 0, OWNER, roots(data, SECRET, name)) for name, data in FILES.items()
    ]
    async with trio.open_nursery() as nursery:
        for j, node in enumerate((FIRST, SECOND)):
            holders[j].serve_streams(PROTOCOL, partial(handle, j), STREAMS_A_PEER)
            if faults[j] != "offline":
                addresses[node] = list(await nursery.start(holders[j].run, lambda _event: None))
        await nursery.start(owner.run, lambda _event: None)
        batches = BatchDownload(owner, trio.Semaphore(2), lambda: [FIRST], lambda *one: rejected.append(one), on_batch)
        with trio.fail_after(2 * BATCH_S):
            await batches.run([SmallFile(placement, SECRET, {SECOND: 1, FIRST: 0}) for placement in placements], 2)
        nursery.cancel_scope.cancel()
    return sorted(arrived), rejected, streams


async def test_connected_node_sends_everything_on_one_stream_per_batch():
    assert await download(None, None) == (sorted(FILES.items()), [], {0: 2})


@pytest.mark.parametrize("fault", ["corrupt", "short", "long", "absent", "silent", "unreadable", "offline"])
async def test_another_node_replaces_a_faulty_one(fault):
    arrived, rejected, _ = await download(fault, None)
    assert arrived == sorted(FILES.items())
    assert rejected == ([(FAULTY, FIRST)] if fault == "corrupt" else [])


async def test_file_without_an_intact_replica_is_left_out_and_nobody_is_blamed():
    arrived, rejected, _ = await download("corrupt", "corrupt")
    assert (dict(arrived).keys(), rejected) == (FILES.keys() - {FAULTY}, [])
