"""Gets every sealed chunk of this home onto R holders, and knows how far that has come.

    sealed chunk ── roots of its R replicas ──→ placement (kept) ── its lot is drawn (holder_draw) ── Place ──→ machine
                                                    ↑ a slot of now ── Untimely, nobody took it in time ──┘ └─→ serves each holder its encoding

A chunk waits for its commitment on the chain, but not for long: that it is stored comes before what is paid for it.

Source: docs/protocol.md §4.
"""

import errno
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import replace
from typing import Final

import trio

from consensus.calendar import Timeline
from consensus.encoding import MalformedError
from consensus.ids import Digest, SessionId
from consensus.records import pack, unpack
from consensus.replicas.deposits import replica_key
from consensus.replicas.placement import PLACING_HOURS, REPLICAS, REVEALED
from node.net.host import Host
from node.net.transfer import Readable
from node.overlay.replicas.custody import Untimely
from node.overlay.replicas.inventory import Inventory
from node.sessions.index.metadata_archive_parts import files_of
from node.sessions.records import Row
from node.sessions.replicas.placement import DOSSIERS, PLACEMENTS, UNDRAWN, Placement
from node.sessions.replicas.placement_seed import Lot, Lots
from node.store import ABSENT, CommitConflictError, Delete, Put, Store
from node.store.files import ChunkFiles
from node.store.tiers import ChunksUnavailableError
from node.wallet.vault import Secrets
from pipeline.proofs.manifest import Signed, open_opening
from pipeline.sealing.replica import BLOCK, encode, replica_secret, roots
from pipeline.stream import Stream

PATIENCE_SLOTS: Final = 10
"""How long a chunk waits for its commitment before it is placed without."""


class Replication:
    """The owner's side of replication, for one home."""

    def __init__(
        self,
        host: Host,
        inventory: Inventory,
        store: Store,
        chunks: ChunkFiles,
        secrets: Secrets,
        calendar: Timeline,
        lots: Lots,
    ) -> None:
        self._host, self._inventory, self._store, self._chunks = host, inventory, store, chunks
        self._secrets, self._calendar, self._lots = secrets, calendar, lots
        self._undrawn: dict[Digest, int] = {}
        """How many slots the lot of each may wait for a commitment."""
        self._sealed: dict[SessionId, None] = {}
        """Sessions of which there may be chunks without a placement."""
        self._next: dict[tuple[SessionId, Stream], int] = {}
        """Of those that are open, the chunk of each stream that was not looked at yet."""
        self._drawn_in = -1
        """The slot in which the lots that wait were looked at last."""
        self._wanted = trio.Event()
        self.on_placed: Callable[[SessionId], None] = lambda _session: None
        """Called when the lot of a file of a session was drawn."""
        self.on_rooted: Callable[[SessionId], None] = lambda _session: None
        """Called when the roots of a chunk's replicas are known, so that they can be committed to."""
        self.on_forgotten: Callable[[], None] = lambda: None
        """Called when the machine does not know a placement, so that holders should be asked before it is placed again."""
        self.awaits_survey: dict[SessionId, None] = {}
        """Sessions with such placements."""
        self._is_surveyed = False
        self._resumed: dict[SessionId, None] = {}
        self._untimely: dict[Digest, None] = {}
        host.on_fact(Untimely, self._hear)

    def resume(self, session: SessionId, files: Iterable[Digest]) -> None:
        """Take up files of a session that the machine does not know: not placed yet, or placed before a crash or a loss."""
        for file in files:
            placement = self.placement(file)
            if placement is None:
                if self._chunks.has(file):
                    self.sealed(session)
            elif not placement.is_drawn:
                self._undrawn.setdefault(file, PATIENCE_SLOTS)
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
        """Return whether offering a chunk again finds its holders: they still stand first in its order."""
        return self._slot() - placement.opened < PLACING_HOURS * self._calendar.hour_slots

    def surveyed(self) -> None:
        """Note that the holders have been asked what they keep; what they did not list is placed again."""
        self._is_surveyed = True
        self._resumed |= self.awaits_survey
        self.awaits_survey.clear()
        self._wanted.set()

    async def _place_again(self, session: SessionId) -> None:
        """Tell the machine of those placements of a session that it does not know."""
        files = [unpack(Row, value).chunk.file async for _, value in self._store.scan("chunks", (session,))]
        placements = [self.drawn(file) for file in files] + self.dossier_placements(session)
        for placement in placements:
            if placement is not None and self._inventory.copies(placement.chunk) is None:
                self._host.tell(placement.order())
                await self._host.caught_up()

    def dossier_placements(self, session: SessionId) -> list[Placement]:
        """Return the placements of a session's filed dossier and of its parts."""
        if (row := self._store.peek(DOSSIERS, (session,))) is None:
            return []
        filed = unpack(Placement, row)
        return [filed, *filter(None, map(self.drawn, files_of(self._store, filed.chunk)[1:]))]

    def sealed(self, session: SessionId) -> None:
        """Take note that a chunk of a session was sealed, or that it was closed."""
        self._sealed[session] = None
        self._wanted.set()

    def forget(self, chunk: Digest) -> None:
        """Have nothing more to do with a chunk that was deleted."""
        self._undrawn.pop(chunk, None)

    def placement(self, chunk: Digest) -> Placement | None:
        """The replicas of a chunk, whether its lot is drawn or not."""
        value = self._store.peek(PLACEMENTS, (chunk,))
        return None if value is None else unpack(Placement, value)

    def drawn(self, chunk: Digest) -> Placement | None:
        """The placement of a chunk whose lot is drawn."""
        placement = self.placement(chunk)
        return None if placement is None or not placement.is_drawn else placement

    def copies(self, chunk: Digest) -> int:
        """Holders of a chunk that count, at most R."""
        return min(REPLICAS, self._inventory.copies(chunk) or 0)

    def _hear(self, fact: Untimely) -> None:
        self._untimely[fact.chunk] = None
        self._wanted.set()

    async def run(self) -> None:
        """Place what is sealed, and anew what nobody took in time, until cancelled; the host runs already."""
        while True:
            self._wanted = trio.Event()
            while self._untimely:
                await self._reopen(self._untimely.popitem()[0])
            if self._sealed:
                with suppress(
                    MalformedError
                ):  # `verify` tells of damaged records; the other sessions are placed all the same
                    await self._place_session(self._sealed.popitem()[0])  # of many the youngest, which nobody else has
            elif self._resumed:
                with suppress(MalformedError):
                    await self._place_again(self._resumed.popitem()[0])
            if self._drawn_in != (slot := self._slot()):
                self._drawn_in = slot
                for chunk in [*self._undrawn]:
                    await self._draw(chunk)
            if not self._sealed and not self._resumed:
                with trio.move_on_after(self._calendar.slot_ms / 1000 if self._undrawn else float("inf")):
                    await self._wanted.wait()

    async def _place_session(self, session: SessionId) -> None:
        """Place those chunks of a session that came since this was done last."""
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
                    await self.place(session, generation, file, PATIENCE_SLOTS)
                self._next[session, stream] = int(key[2]) + 1
            if is_closed:
                self._next.pop((session, stream), None)

    async def place(self, session: SessionId, generation: int, file: Digest, patience: int = 0) -> None:
        """Keep the roots of the replicas of a sealed file of a session, and have them placed; nothing if it is not here.

        Its lot waits so many slots for a commitment.
        """
        secret = self._secret(generation, session)

        def read() -> tuple[int, tuple[Digest, ...]]:
            sealed = self._chunks.read(file)
            return len(sealed), roots(sealed, secret, file)

        try:
            size, found = await trio.to_thread.run_sync(read)
        except (KeyError, ChunksUnavailableError):
            return
        placement = Placement(session, generation, file, size, self._slot(), UNDRAWN, found)
        await self._store.commit([Put(PLACEMENTS, (file,), pack(placement), ABSENT)])
        self._undrawn[file] = patience
        self.on_rooted(session)
        await self._draw(file)
        self._wanted.set()

    def _slot(self) -> int:
        return self._calendar.slot(self._host.clock.now())

    async def _draw(self, chunk: Digest) -> None:
        """Draw a chunk's lot if that can be done, and have it placed."""
        placement = self.placement(chunk)
        if placement is None or placement.is_drawn:
            self._undrawn.pop(chunk, None)
            return
        if (lot := self._lot(placement)) is None:
            return
        later = replace(placement, opened=lot.opened, seed=lot.seed)
        try:
            await self._store.commit([Put(PLACEMENTS, (chunk,), pack(later), pack(placement))])
        except CommitConflictError:  # deleted meanwhile, or drawn by another task
            return
        if later.is_drawn:
            self._undrawn.pop(chunk, None)
            self._host.tell(later.order())
            self.on_placed(later.session)

    def _lot(self, placement: Placement) -> Lot | None:
        """The slot and seed by which holders are drawn; without a seed for one that begins to wait anew; None to wait on."""
        chunk, now = placement.chunk, self._slot()
        known = self._lots.committed(placement.session, chunk)
        if known is not None and known.slot >= placement.opened:
            return Lot(known.slot, Digest(known.seed)) if known.seed and now > known.slot + REVEALED else None
        patience = self._undrawn.get(chunk, 0) if self._lots.follows_us else 0
        if now < placement.opened + patience:
            return None
        seed = self._lots.seed_at(placement.opened + REVEALED)
        if seed is not None:
            return Lot(placement.opened, seed)
        is_forgotten = now > placement.opened + REVEALED + patience
        return Lot(now, UNDRAWN) if is_forgotten else None

    async def _reopen(self, chunk: Digest) -> None:
        """Have the lot of a chunk that nobody holds drawn anew, from now on; one that is not here may be held after all."""
        placement, slot = self.placement(chunk), self._slot()
        if placement is None or slot <= placement.opened or not self._chunks.has(chunk):
            return
        later = replace(placement, opened=slot, seed=UNDRAWN)
        stale = Delete(DOSSIERS, (placement.session,))
        await self._store.commit([Put(PLACEMENTS, (chunk,), pack(later)), stale])
        self._undrawn[chunk] = 0

    def _secret(self, generation: int, session: SessionId) -> bytes:
        return replica_secret(self._secrets.session_secret(generation, session), session)

    def encoded(self, chunk: Digest, j: int) -> Readable | None:
        """Replica j of a chunk of ours, encoded as it is read."""
        placement = self.placement(chunk)
        if placement is None or not self._chunks.has(chunk):
            return None
        key = replica_key(self._secret(placement.generation, placement.session), chunk, j)

        def part(offset: int, most: int) -> bytes:
            start = offset - offset % BLOCK
            with self._chunks.opened(chunk) as file:
                file.seek(start)
                return encode(file.read(most + offset - start), key, start)[offset - start :]

        async def read(offset: int, most: int) -> bytes:
            try:
                return await trio.to_thread.run_sync(part, offset, most)
            except ChunksUnavailableError as error:
                raise OSError(errno.EHOSTUNREACH, str(error)) from error

        return Readable(placement.size, read)
