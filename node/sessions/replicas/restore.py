"""Fetching sealed chunks and metadata archives from storage nodes after a disk loss.

    recorded nodes, then every node ── any replica j ── decode ──→ sealed bytes ── BLAKE3 check ──→ chunk

Every replica decodes to the same bytes, so several nodes can send stripes of one chunk in parallel, and the next node
takes over from one that fails. If the result does not match its hash, one node sent corrupt data, and each is then
asked for the whole chunk. See docs/internals/protocol.md §4 and docs/internals/architecture.md.
"""

from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import groupby
from typing import Final, NamedTuple

import trio
from blake3 import blake3

from consensus.errors import LucidError
from consensus.ids import Digest, NodeId, SessionId
from consensus.records import unpack
from consensus.replicas.deposits import replica_key
from consensus.replicas.placement import REPLICAS
from consensus.replicas.terms import COPIES_MAX
from node.net.host import Host
from node.net.striping import Source, gather
from node.net.swarm import Swarm
from node.net.transfer import BATCH_REPLICAS, Replica, fetch_batch
from node.overlay.replica_protocol.host_messages import Place, RejectReplica
from node.overlay.replicas.inventory import Inventory
from node.sessions.deletions.queries import DELETIONS
from node.sessions.index.catalog_format import FILE_PREFIX, HolderRecord, Holders
from node.sessions.index.catalog_rows import CATALOG
from node.sessions.replicas.placement import Placement
from node.sessions.replicas.survey import Survey
from node.store import LegalHoldError, Store
from node.store.chunks.files import ChunkFiles
from node.store.chunks.tiers import ChunksUnavailableError
from node.wallet.vault import Secrets
from pipeline.sealing.replica import encode, replica_secret

AT_ONCE: Final = 6
"""The number of chunks that are fetched in parallel."""
SMALL_BYTES: Final = 64 << 10
BATCH_BYTES: Final = 512 << 10
BATCH_S: Final = 20.0
"""The time for one batch, including the dial. A node that needs longer loses its files to other nodes."""

OnBatch = Callable[[Sequence[tuple[Placement, bytes]]], Awaitable[None]]
"""Receives files whose hashes have been verified."""


class ReplicaNotFoundError(LucidError):
    """No reachable storage node has the file. A later attempt may succeed, because nodes go offline and return."""


class ReplicaLostError(ReplicaNotFoundError):
    """Every storage node in the network has answered that it does not have the file."""


class FetchTarget(NamedTuple):
    """A file to fetch from storage nodes."""

    order: Place
    secret: bytes
    """The secret from which its replica keys are derived."""
    is_intact: Callable[[bytes | bytearray], bool]
    hints: Holders
    """Its storage nodes according to the index."""
    on_refusal: Callable[[tuple[NodeId, int]], None] = lambda _holder: None
    """Called with each node and replica for which the node answers that it does not have it."""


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
    """One download of a set of small files. `_reject` is called for a node that sent a corrupt replica.

    A file that is fetched alone costs two round trips, and in a large network often a new circuit. For a small file
    that is far more than its transfer. Files are therefore grouped under as few storage nodes as possible, and each
    batch is requested at once. The caller fetches whatever is left one by one, with more patience and a wider search.
    """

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


class ReplicaFetcher:
    """The client that fetches the owner's missing files from storage nodes."""

    def __init__(
        self,
        me: NodeId,
        host: Host,
        inventory: Inventory,
        survey: Survey,
        swarm: Swarm,
        store: Store,
        chunks: ChunkFiles,
        secrets: Secrets,
        connected: Callable[[], tuple[NodeId, ...]],
        stripes: int = REPLICAS,
    ) -> None:
        self.me = me
        self._inventory = inventory
        self._swarm = swarm
        self._store = store
        self._stripes = stripes
        self._host = host
        self._survey = survey
        self._chunks = chunks
        self._secrets = secrets
        self._connected = connected
        self._slots = trio.Semaphore(AT_ONCE)
        self._served = set[NodeId]()
        """The nodes that have sent any data. A node with one chunk from a period is likely to have others."""

    async def fetch(self, sought: FetchTarget, *, search: bool = True) -> bytes:
        """Fetch and verify a file from its storage nodes, or with `search` any. Raises ReplicaNotFoundError."""
        refused = set[tuple[NodeId, int]]()
        sought = sought._replace(on_refusal=refused.add)
        order = sought.order
        asked = list(dict.fromkeys([*self._inventory.recorded_holders(order.chunk), *sought.hints]))
        holders = await self._gather(sought, asked)
        if holders is None and search:
            listed = self._survey.has_listed_recently
            rejected = self._inventory.rejected_holders(order.chunk)  # the survey ignores the replica in their lists
            others = [
                candidate
                for candidate in self._inventory.candidates(order)
                if candidate not in asked and (candidate[0] in rejected or not listed(candidate[0]))
            ]
            holders = await self._gather(sought, sorted(others, key=lambda candidate: candidate[0] not in self._served))
            asked += others
        if holders is not None:
            return holders
        chunk = order.chunk.hex()[:12]
        if search and self._has_everyone_answered({node for node, j in asked if (node, j) not in refused}):
            raise ReplicaLostError(
                f"every storage node has answered, and none has {chunk}: "
                "only a backup can restore it, with `lucid-node backup restore DIR`"
            )
        nodes = len({node for node, _ in asked} - {self.me})
        raise ReplicaNotFoundError(f"none of {nodes} possible storage nodes sent {chunk}: try again later")

    def _has_everyone_answered(self, undecided: set[NodeId]) -> bool:
        """Return whether a search has ruled out all of today's storage nodes. Those that have left do not count."""
        members = self._inventory.storage_nodes() - {self.me}
        return bool(members) and members.isdisjoint(undecided)

    async def _gather(self, sought: FetchTarget, holders: Holders) -> bytes | None:
        up = set(self._connected())
        usable = [(node, j) for node, j in holders if node != self.me]
        sources = [
            self._source(sought, node, j) for node, j in sorted(usable, key=lambda candidate: candidate[0] not in up)
        ]
        data = await gather(self._swarm, sought.order.size, sources, self._stripes)
        if data is None or sought.is_intact(data):
            return None if data is None else bytes(data)
        corrupt: list[NodeId] = []
        for source in sources:
            alone = await gather(self._swarm, sought.order.size, [source], 1)
            if alone is not None and sought.is_intact(alone):
                for node in corrupt:
                    self._reject(sought.order.chunk, node)
                return bytes(alone)
            corrupt += [] if alone is None else [source.node]
        return None

    def _reject(self, chunk: Digest, node: NodeId) -> None:
        self._host.submit(RejectReplica(chunk, node))

    def _source(self, sought: FetchTarget, node: NodeId, j: int) -> Source:
        order = sought.order

        def decode(data: bytes, at: int) -> bytes:
            self._served.add(node)
            return encode(data, replica_key(sought.secret, order.chunk, j), at)

        return Source(
            node, Replica(order.chunk, order.roots[j], order.size), decode, lambda: sought.on_refusal((node, j))
        )

    # Files of sessions

    async def hints(self, session: SessionId) -> dict[bytes, list[tuple[NodeId, int]]]:
        """Return the storage nodes of a restored session's files according to the index, keyed by digest prefix."""
        hints: dict[bytes, list[tuple[NodeId, int]]] = {}
        async for _, row in self._store.scan(CATALOG, ("holders", session)):
            for prefix, holders in unpack(HolderRecord, row).by_file().items():
                hints.setdefault(prefix, []).extend(holders)
        return hints

    async def chunk(self, placement: Placement, hints: Holders = ()) -> bytes:
        """Fetch the sealed file that `placement` describes from its storage nodes; raises ReplicaNotFoundError."""
        secret = self._secret(placement.generation, placement.session)
        return await self.fetch(
            FetchTarget(placement.order(), secret, lambda data: _digest(data) == placement.chunk, hints)
        )

    def _secret(self, generation: int, session: SessionId) -> bytes:
        return replica_secret(self._secrets.session_secret(generation, session), session)

    async def fetch_small(self, placements: Iterable[Placement], on_batch: OnBatch) -> None:
        """Fetch in batches those files that are small, absent, and readily available from a recorded storage node."""
        files = list[SmallFile]()
        for key, group in groupby(placements, key=lambda placement: (placement.generation, placement.session)):
            if absent := [one for one in group if one.size <= SMALL_BYTES and not self._chunks.has(one.chunk)]:
                secret = self._secret(*key)
                files += [SmallFile(one, secret, self._inventory.live_replicas(one.chunk)) for one in absent]
            await trio.lowlevel.checkpoint()
        await BatchDownload(self._swarm, self._slots, self._connected, self._reject, on_batch).run(files, AT_ONCE)

    async def save_absent(self, files: Iterable[tuple[Placement, bytes]]) -> None:
        """Store verified files that were not on this disk. Raises NoSpaceError, OSError."""
        fetched = dict(files)
        chunks = [(placement.chunk, memoryview(sealed)) for placement, sealed in fetched.items()]
        await trio.to_thread.run_sync(self._chunks.put_all, chunks)
        self._discard_deleted(fetched)

    def _discard_deleted(self, stored: Iterable[Placement]) -> None:
        """Remove the files whose session was deleted while they were fetched, since its clean-up may be over."""
        for one in stored:
            if self._store.peek(DELETIONS, (one.session,)) is not None:
                with suppress(LegalHoldError):
                    self._chunks.delete(one.chunk)

    async def is_here(self, file: Digest, *, read_moved: bool = False) -> bool:
        """Return whether a file is on this disk and intact. One that was moved to `chunks_to` is read only if asked."""
        if not self._chunks.has(file):
            return False
        if not read_moved and not self._chunks.path(file).exists():
            return True
        try:
            return await trio.to_thread.run_sync(lambda: _digest(self._chunks.read(file)) == file)
        except (KeyError, OSError, ChunksUnavailableError):
            return False

    async def save(self, file: Digest, sealed: bytes) -> None:
        """Store a verified file, in the place of a damaged one if there is one. Raises NoSpaceError, OSError."""
        await trio.to_thread.run_sync(self._chunks.repair, file, memoryview(sealed))

    async def fetch_missing(
        self, placements: Sequence[Placement], on_fetched: Callable[[int], None], *, read_moved: bool = False
    ) -> list[ReplicaNotFoundError]:
        """Fetch a session's missing or damaged files; return why any failed. Raises NoSpaceError, OSError."""
        hints: dict[bytes, list[tuple[NodeId, int]]] = {}
        failures: list[ReplicaNotFoundError] = []
        queue = iter(placements)

        async def work(remaining: Iterable[Placement]) -> None:
            for one in remaining:
                async with self._slots:
                    if await self.is_here(one.chunk, read_moved=read_moved):
                        continue
                    if not hints:
                        hints.update(await self.hints(one.session))
                    try:
                        sealed = await self.chunk(one, hints.get(one.chunk[:FILE_PREFIX], ()))
                    except ReplicaNotFoundError as failure:
                        failures.append(failure)
                        continue
                    await self.save(one.chunk, sealed)
                    self._discard_deleted([one])
                on_fetched(one.size)

        async with trio.open_nursery() as nursery:
            for _ in range(min(AT_ONCE, len(placements))):
                nursery.start_soon(work, queue)
        return failures


def _digest(sealed: bytes | bytearray) -> Digest:
    return Digest(blake3(sealed).digest())
