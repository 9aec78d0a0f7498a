"""Fetching many small files in batches, one storage node at a time.

A file that is fetched alone costs two round trips, and in a large network often a new circuit. For a small file that is
far more than its transfer. Files are therefore grouped under as few storage nodes as possible, and each batch is
requested at once. The caller fetches whatever is left one by one, with more patience and a wider search.
"""

from collections.abc import Awaitable, Callable, Collection, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Final

import trio
from blake3 import blake3

from consensus.ids import Digest, NodeId
from consensus.replicas.deposits import replica_key
from consensus.replicas.terms import COPIES_MAX
from node.net.swarm import Swarm
from node.net.transfer import BATCH_REPLICAS, Replica, fetch_batch
from node.sessions.replicas.placement import Placement
from pipeline.sealing.replica import encode

SMALL_BYTES: Final = 64 << 10
BATCH_BYTES: Final = 512 << 10
BATCH_S: Final = 20.0
"""The time for one batch, including the dial. A node that needs longer loses its files to other nodes."""

OnBatch = Callable[[Sequence[tuple[Placement, bytes]]], Awaitable[None]]
"""Receives files whose hashes have been verified."""


@dataclass(frozen=True, slots=True, eq=False)
class SmallFile:
    """A file to fetch, with the secret of its replica keys."""

    placement: Placement
    secret: bytes
    holders: dict[NodeId, int]
    """The storage nodes that may still be asked, each with its replica. Empty once the file has arrived."""
    corrupt: list[NodeId] = field(default_factory=list)


@dataclass(frozen=True, slots=True, eq=False, repr=False)
class BatchDownload:
    """One download of a set of small files. `_reject` is called for a node that sent a corrupt replica."""

    _swarm: Swarm
    _slots: trio.Semaphore
    _connected: Callable[[], Collection[NodeId]]
    _reject: Callable[[Digest, NodeId], None]
    _on_batch: OnBatch
    _failed: set[NodeId] = field(default_factory=set)

    async def run(self, files: Sequence[SmallFile], at_once: int) -> None:
        """Ask each file's storage nodes in turn. Exceptions from `_on_batch` propagate in a group."""
        for _ in range(COPIES_MAX):
            batches = self._batches(files)
            async with trio.open_nursery() as nursery:
                for _ in range(at_once):
                    nursery.start_soon(self._work, batches)

    def _batches(self, files: Sequence[SmallFile]) -> Iterator[tuple[NodeId, list[SmallFile]]]:
        """Assign each file to one node: connected nodes first, and then those that hold the most."""
        held: dict[NodeId, list[SmallFile]] = {}
        for file in sorted(files, key=lambda file: file.placement.chunk):  # neighbours share a directory and its flush
            for node in file.holders:
                held.setdefault(node, []).append(file)
        connected = set(self._connected())
        assigned = set[SmallFile]()
        for node in sorted(held, key=lambda node: (node not in connected, -len(held[node]))):
            for batch in _split([file for file in held[node] if file not in assigned]):
                if node not in self._failed:
                    assigned.update(batch)
                    yield node, batch

    async def _work(self, batches: Iterator[tuple[NodeId, list[SmallFile]]]) -> None:
        for node, batch in batches:
            async with self._slots:
                intact = await self._fetch(node, batch)
            if intact:
                await self._on_batch(intact)

    async def _fetch(self, node: NodeId, batch: Sequence[SmallFile]) -> list[tuple[Placement, bytes]]:
        wanted = [
            Replica(file.placement.chunk, file.placement.roots[file.holders[node]], file.placement.size)
            for file in batch
        ]
        replicas = await fetch_batch(self._swarm, node, wanted, BATCH_S)
        if len(replicas) < len(batch):
            self._failed.add(node)
        intact = []
        for file, replica in zip(batch, replicas, strict=False):
            chunk = file.placement.chunk
            j = file.holders.pop(node)
            if replica is None:
                continue
            sealed = encode(replica, replica_key(file.secret, chunk, j))
            if blake3(sealed).digest() != chunk:
                file.corrupt.append(node)
                continue
            file.holders.clear()
            intact.append((file.placement, sealed))
            for other in file.corrupt:  # only an intact copy shows that the fault is not in our key
                self._reject(chunk, other)
        return intact


def _split(files: Sequence[SmallFile]) -> Iterator[list[SmallFile]]:
    batch = list[SmallFile]()
    size = 0
    for file in files:
        batch.append(file)
        size += file.placement.size
        if len(batch) == BATCH_REPLICAS or size >= BATCH_BYTES:
            yield batch
            batch, size = [], 0
    if batch:
        yield batch
