"""Placement of every local sealed chunk on storage nodes, and tracking of its progress.

    sealed chunk ── roots of its R replicas ──→ stored placement ── seed (placement_seed) ── Place ──→ state machine
    Untimely (no node accepted it in time) ──→ the placement restarts from the current slot

The state machine serves each storage node its own encoding of the chunk. A chunk waits only briefly for its on-chain
commitment, because storing it matters more than the reward. See docs/internals/protocol.md §4.
"""

import errno
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import replace
from typing import Final

import trio

from consensus.calendar import Timeline
from consensus.encoding import MalformedError
from consensus.flat_records import unpack_flat
from consensus.ids import Digest, SessionId
from consensus.records import pack, unpack
from consensus.replicas.deposits import replica_key
from consensus.replicas.placement import PLACING_EPOCHS, REVEALED, SKEW_EPOCHS
from node.net.host import Host
from node.net.transfer import Readable
from node.overlay.replica_protocol.host_messages import Untimely
from node.overlay.replicas.inventory import Inventory
from node.sessions.index.metadata_archive import files_of
from node.sessions.records import Row
from node.sessions.replicas.placement import DOSSIERS, NO_SEED, PLACEMENTS, Placement, read_copies_wanted
from node.sessions.replicas.placement_seed import PlacementSeed, SeedSource
from node.store import ABSENT, CommitConflictError, Delete, Put, Store
from node.store.chunks.files import ChunkFiles
from node.store.chunks.tiers import ChunksUnavailableError
from node.wallet.vault import Secrets
from pipeline.proofs.manifest import Signed, open_opening
from pipeline.sealing.replica import BLOCK, encode, replica_secret, roots
from pipeline.stream import Stream

COMMIT_WAIT_SLOTS: Final = 10
"""The number of slots that a chunk waits for its commitment before it is placed without one."""


class Replication:
    """The owner's side of replication, for one data directory."""

    def __init__(
        self,
        host: Host,
        inventory: Inventory,
        store: Store,
        chunks: ChunkFiles,
        secrets: Secrets,
        calendar: Timeline,
        lots: SeedSource,
    ) -> None:
        self._host = host
        self._inventory = inventory
        self._store = store
        self._chunks = chunks
        self._secrets = secrets
        self._calendar = calendar
        self._lots = lots
        self._undrawn: dict[Digest, int] = {}
        """The chunks without a seed, each with the number of slots that it may wait for a commitment."""
        self._sealed: dict[SessionId, None] = {}
        """The sessions that may have chunks without a placement."""
        self._next: dict[tuple[SessionId, Stream], int] = {}
        """For each stream of an open session, the index of the next chunk to examine."""
        self._drawn_in = -1
        """The slot in which the chunks without a seed were last checked."""
        self._wanted = trio.Event()
        self.on_placed: Callable[[SessionId], None] = lambda _session: None
        """Called when a file of a session has received its placement seed."""
        self.on_rooted: Callable[[SessionId], None] = lambda _session: None
        """Called when the roots of a chunk's replicas are known, so that they can be committed."""
        self.on_forgotten: Callable[[], None] = lambda: None
        """Called when the state machine does not know a placement: survey the storage nodes before placing it again."""
        self.awaits_survey: dict[SessionId, None] = {}
        """Sessions with such placements."""
        self._is_surveyed = False
        self._resumed: dict[SessionId, None] = {}
        self._untimely: dict[Digest, None] = {}
        self._copies_wanted = read_copies_wanted(store.peek).copies
        host.on_fact(Untimely, self._on_untimely)

    def resume(self, session: SessionId, files: Iterable[Digest]) -> None:
        """Resume files unknown to the state machine: not placed yet, or placed before a crash or a disk loss."""
        for file in files:
            placement = self.placement(file)
            if placement is None:
                if self._chunks.has(file):
                    self.notify_sealed(session)
            elif not placement.has_seed:
                self._undrawn.setdefault(file, COMMIT_WAIT_SLOTS)
                self._wanted.set()
            elif self._inventory.copies(file) is not None:
                continue
            elif self._is_surveyed or self._is_recent(placement):
                self._resumed[session] = None
                self._wanted.set()
            else:
                self.awaits_survey[session] = None
                self.on_forgotten()

    def _is_recent(self, placement: Placement) -> bool:
        """Return whether offering a chunk again would reach its storage nodes, because they still rank first for it."""
        return self._slot() - placement.opened < PLACING_EPOCHS * self._calendar.hour_slots

    def _is_postdated(self, placement: Placement) -> bool:
        """Return whether a placement began while the clock was so far ahead that no storage node accepts it."""
        return placement.opened > self._slot() + SKEW_EPOCHS * self._calendar.hour_slots

    def mark_surveyed(self) -> None:
        """Record that the storage nodes have listed our replicas; files that they did not list are replicated again."""
        self._is_surveyed = True
        self._resumed |= self.awaits_survey
        self.awaits_survey.clear()
        self._wanted.set()

    async def _place_again(self, session: SessionId) -> None:
        """Pass to the replication state machine those files of a session that it does not track."""
        files = [unpack(Row, value).chunk.file async for _, value in self._store.scan("chunks", (session,))]
        placements = [self.seeded_placement(file) for file in files] + self.archive_placements(session)
        for placement in placements:
            if placement is not None and self._inventory.copies(placement.chunk) is None:
                self._host.submit(placement.order())
                await self._host.wait_for_backlog()

    def archive_placements(self, session: SessionId) -> list[Placement]:
        """Return the placements of a session's published metadata archive and of its parts."""
        if (row := self._store.peek(DOSSIERS, (session,))) is None:
            return []
        filed = unpack_flat(Placement, row)
        return [filed, *filter(None, map(self.seeded_placement, files_of(self._store, filed.chunk)[1:]))]

    def notify_sealed(self, session: SessionId) -> None:
        """Handle a newly sealed chunk or the closing of a session."""
        self._sealed[session] = None
        self._wanted.set()

    def forget(self, chunk: Digest) -> None:
        """Stop placing a chunk that was deleted."""
        self._undrawn.pop(chunk, None)

    def awaits_commitment(self, chunk: Digest) -> bool:
        """Return whether a commitment would still select a chunk's storage nodes."""
        return self._undrawn.get(chunk, 0) > 0

    def place_uncommitted(self, chunk: Digest) -> None:
        """Stop waiting for the commitment of a chunk that gets none."""
        self._undrawn[chunk] = 0

    def placement(self, chunk: Digest) -> Placement | None:
        """Return a chunk's replication record, whether or not its storage nodes have been selected."""
        value = self._store.peek(PLACEMENTS, (chunk,))
        return None if value is None else unpack_flat(Placement, value)

    def seeded_placement(self, chunk: Digest) -> Placement | None:
        """Return a chunk's replication record if the seed that selects its storage nodes is known."""
        placement = self.placement(chunk)
        return None if placement is None or not placement.has_seed else placement

    def fetchable_placement(self, chunk: Digest) -> Placement | None:
        """Return a chunk's replication record if a storage node may hold it. A counted copy needs no seed."""
        return self.placement(chunk) if self.copies(chunk) else self.seeded_placement(chunk)

    def copies(self, chunk: Digest) -> int:
        """Return the number of storage nodes that count for a chunk, at most the network's number of copies."""
        return min(self._inventory.terms.copies, self._inventory.copies(chunk) or 0)

    def copies_wanted(self) -> int:
        """Return the number of copies that make a session replicated: the network's, or as many as members allow.

        While no other storage node is known, as at startup or after a long absence, the last number applies.
        """
        self._copies_wanted = self._inventory.copies_possible() or self._copies_wanted
        return self._copies_wanted

    def _on_untimely(self, fact: Untimely) -> None:
        self._untimely[fact.chunk] = None
        self._wanted.set()

    async def run(self) -> None:
        """Place sealed chunks, and retry those that no node accepted in time, until cancelled. The host is running."""
        while True:
            self._wanted = trio.Event()
            while self._untimely:
                await self._reopen(self._untimely.popitem()[0])
            if self._sealed:
                with suppress(MalformedError):  # `verify` reports damaged records; the other sessions are still placed
                    await self._place_session(self._sealed.popitem()[0])  # newest first, since it has no replica yet
            elif self._resumed:
                with suppress(MalformedError):
                    await self._place_again(self._resumed.popitem()[0])
            if self._drawn_in != (slot := self._slot()):
                self._drawn_in = slot
                for chunk in [*self._undrawn]:
                    await self._assign_seed(chunk)
            if not self._sealed and not self._resumed:
                with trio.move_on_after(self._calendar.slot_ms / 1000 if self._undrawn else float("inf")):
                    await self._wanted.wait()

    async def _place_session(self, session: SessionId) -> None:
        """Place the chunks of a session that were added since the last call."""
        opening = await self._store.get("sessions", (session,))
        if opening is None:
            return
        generation = open_opening(unpack(Signed, opening)).key_generation
        is_closed = await self._store.get("manifests", (session,)) is not None
        for stream in Stream:
            start = session, int(stream), self._next.get((session, stream), 0)
            async for key, value in self._store.scan("chunks", start[:2], start):
                file = unpack(Row, value).chunk.file
                if self.placement(file) is None:
                    await self.place(session, generation, file, COMMIT_WAIT_SLOTS)
                self._next[session, stream] = int(key[2]) + 1
            if is_closed:
                self._next.pop((session, stream), None)

    async def place(self, session: SessionId, generation: int, file: Digest, patience: int = 0) -> None:
        """Compute and store the replica roots of a sealed file, and start placing it. Do nothing if it is not here.

        The choice of its seed waits up to `patience` slots for a commitment.
        """
        secret = self._secret(generation, session)

        def read() -> tuple[int, tuple[Digest, ...]]:
            sealed = self._chunks.read(file)
            return len(sealed), roots(sealed, secret, file)

        try:
            size, replica = await trio.to_thread.run_sync(read)
        except (KeyError, ChunksUnavailableError):
            return
        placement = Placement(session, generation, file, size, self._slot(), NO_SEED, replica)
        await self._store.commit([Put(PLACEMENTS, (file,), pack(placement), ABSENT)])
        self._undrawn[file] = patience
        self.on_rooted(session)
        await self._assign_seed(file)
        self._wanted.set()

    def _slot(self) -> int:
        return self._calendar.slot(self._host.clock.now())

    async def _assign_seed(self, chunk: Digest) -> None:
        """Give a chunk the seed that selects its storage nodes, if one is available, and start replicating it."""
        placement = self.placement(chunk)
        if placement is None or placement.has_seed:
            self._undrawn.pop(chunk, None)
            return
        if (lot := self._choose_seed(placement)) is None:
            return
        later = replace(placement, opened=lot.opened, seed=lot.seed)
        try:
            await self._store.commit([Put(PLACEMENTS, (chunk,), pack(later), pack(placement))])
        except CommitConflictError:  # deleted in the meantime, or seeded by another task
            return
        if later.has_seed:
            self._undrawn.pop(chunk, None)
            self._host.submit(later.order())
            self.on_placed(later.session)

    def _choose_seed(self, placement: Placement) -> PlacementSeed | None:
        """Return a placement's slot and seed, a slot without a seed to restart the wait, or None to keep waiting."""
        chunk = placement.chunk
        now = self._slot()
        if self._inventory.copies(chunk) and (accepted := self._inventory.deposit(chunk)) is not None:
            return PlacementSeed(accepted.opened, accepted.seed)  # a node has taken the old deposit after all
        if self._is_postdated(placement):
            return PlacementSeed(now, NO_SEED)
        known = self._lots.committed(placement.session, chunk)
        if known is not None and known.slot >= placement.opened:
            return PlacementSeed(known.slot, Digest(known.seed)) if known.seed and now > known.slot + REVEALED else None
        patience = self._undrawn.get(chunk, 0) if self._lots.follows_us else 0
        if now < placement.opened + patience:
            return None
        seed = self._lots.seed_at(placement.opened + REVEALED)
        if seed is not None:
            return PlacementSeed(placement.opened, seed)
        is_forgotten = now > placement.opened + REVEALED + patience
        return PlacementSeed(now, NO_SEED) if is_forgotten else None

    async def _reopen(self, chunk: Digest) -> None:
        """Restart the placement of a chunk that no node accepted, from the current slot.

        A chunk that is not stored locally is left alone, since storage nodes may hold it after all.
        """
        placement = self.placement(chunk)
        slot = self._slot()
        if placement is None or not self._chunks.has(chunk):
            return
        if not placement.has_seed:  # further refusals of the old deposit must not restart the wait for a seed
            self._undrawn.setdefault(chunk, 0)
            return
        refused = self._inventory.deposit(chunk)
        if refused is not None and refused.opened < placement.opened:  # the new deposit has yet to replace it
            self._host.submit(placement.order())
            return
        if slot <= placement.opened and not self._is_postdated(placement):
            return
        later = replace(placement, opened=slot, seed=NO_SEED)
        stale = Delete(DOSSIERS, (placement.session,))
        await self._store.commit([Put(PLACEMENTS, (chunk,), pack(later)), stale])
        self._undrawn[chunk] = 0

    def _secret(self, generation: int, session: SessionId) -> bytes:
        return replica_secret(self._secrets.session_secret(generation, session), session)

    def encode_replica(self, chunk: Digest, j: int) -> Readable | None:
        """Return replica j of one of our chunks, encoded on the fly."""
        placement = self.placement(chunk)
        if placement is None or not self._chunks.has(chunk):
            return None
        key = replica_key(self._secret(placement.generation, placement.session), chunk, j)

        def part(offset: int, most: int) -> bytes:
            start = offset - offset % BLOCK
            with self._chunks.open_chunk_file(chunk) as file:
                file.seek(start)
                return encode(file.read(most + offset - start), key, start)[offset - start :]

        async def read(offset: int, most: int) -> bytes:
            try:
                return await trio.to_thread.run_sync(part, offset, most)
            except ChunksUnavailableError as error:
                raise OSError(errno.EHOSTUNREACH, str(error)) from error

        return Readable(placement.size, read)
