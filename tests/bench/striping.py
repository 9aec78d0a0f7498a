"""Benchmark of fetching a replica from one to four storage nodes at once, on a private Tor network.

It shows how the throughput of isolated circuits adds up.

Every node is a complete swarm with its own tor. A fetch ends when all bytes have arrived and are decoded. Rounds are
interleaved, and the connections are made beforehand so that dialling is not measured.
"""

import os
import random
import tempfile
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Final

import trio
from blake3 import blake3

from consensus.ids import Digest, NodeId
from consensus.signing import KeyPair
from node.libp2p.swarm import Libp2pSwarm
from node.net.striping import Source, gather
from node.net.swarm import PeerStream
from node.net.transfer import PROTOCOL, Readable, Replica, pieces, serve
from node.testbed.tor_network import tor_network
from node.tor.interface import ManagedTor, TorLimits, TorState
from node.tor.supervisor import open_tor
from node.tor.transport import OnionTransport
from pipeline.sealing.replica import encode
from tests.bench.measure import spread, table

BYTES: Final = 16 << 20
"""The maximum chunk size."""
LIMITS: Final = TorLimits(dial_s=60, slow_s=5)
SMALLEST: Final = {"nodes": 2, "size": 1 << 20}


class _Holder:
    def __init__(self, number: int, sealed: bytes) -> None:
        self.keys = KeyPair.from_seed(bytes([number]) * 32)
        self.node = NodeId(self.keys.public)
        self._key = bytes([number]) * 32
        self._replica = encode(sealed, self._key)
        self._root = Digest(blake3(self._replica).digest())

    async def handle(self, stream: PeerStream) -> None:
        async def read(offset: int, most: int) -> bytes:
            await trio.lowlevel.checkpoint()
            return self._replica[offset : offset + most]

        await serve(stream, lambda _peer, _chunk, _root: Readable(len(self._replica), read))

    @property
    def source(self) -> Source:
        what = Replica(Digest(bytes(32)), self._root, len(self._replica))
        return Source(self.node, what, lambda data, at: encode(data, self._key, at))


async def _rounds(folder: Path, rounds: int, nodes: int, size: int) -> dict[int, list[float]]:
    sealed = os.urandom(size)
    holders = [_Holder(number, sealed) for number in range(1, 1 + nodes)]
    asker = KeyPair.from_seed(bytes([99]) * 32)
    where = dict[NodeId, tuple[bytes, ...]]()
    rates: dict[int, list[float]] = {count: [] for count in range(1, 1 + nodes)}
    async with AsyncExitStack() as stack:
        net = await stack.enter_async_context(tor_network(folder / "net"))
        nursery = await stack.enter_async_context(trio.open_nursery())
        swarms = []
        for number, keys in enumerate([asker, *(one.keys for one in holders)]):
            tor = await stack.enter_async_context(open_tor(ManagedTor(folder / str(number), net.torrc), LIMITS))
            onions = OnionTransport(tor, bytes([number]) * 32, folder / f"{number}.socket")
            swarm = Libp2pSwarm(keys, onions, lambda node: where.get(node, ()), random.Random(number))
            if number:
                swarm.serve_streams(PROTOCOL, holders[number - 1].handle, 8)
            where[NodeId(keys.public)] = await nursery.start(swarm.run, lambda _event: None)
            swarms.append(swarm)
            status = tor.status()
            while status.state is not TorState.UP:
                status = await tor.changed(status)
        for one in holders:
            async for _ in pieces(swarms[0], one.node, one.source.what, 0, 1):
                pass
        for number in range(1 + rounds):  # the first round is a warm-up
            for count in random.sample(sorted(rates), len(rates)):
                began = trio.current_time()
                whole = await gather(swarms[0], size, [one.source for one in random.sample(holders, count)], count)
                if bytes(whole or b"") != sealed:
                    raise RuntimeError("the received data differs from the sent data")
                if number:
                    rates[count].append(size / (1 << 20) / (trio.current_time() - began))
        nursery.cancel_scope.cancel()
    return rates


def main(_: Path, rounds: int, *, nodes: int = 4, size: int = BYTES) -> None:
    """Print the MiB/s for each number of storage nodes, and the speed-up over one node."""
    with tempfile.TemporaryDirectory(prefix="ts") as folder:  # short, because socket paths are limited to 107 bytes
        rates = trio.run(_rounds, Path(folder), rounds, nodes, size)
    alone = rates[1]
    rows = [
        (str(count), spread(seen), spread([one / base for one, base in zip(seen, alone, strict=True)]))
        for count, seen in rates.items()
    ]
    table([("storage nodes in parallel", "MiB/s", "relative to one node"), *rows])
