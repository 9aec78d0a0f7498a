"""What the daemon does for its owner's sessions while they go on, and to bring back those that were lost.

    a record kept ──→ chunks placed ──→ closed: dossier sealed and placed ──→ pointer into the owner's index log
    a chunk sealed ──→ held, if its session is on legal hold
    recorder gone, no manifest ──→ closed from its journals, as incomplete
    index log brought by peers ──→ pointers to sessions that this disk does not know ──→ dossiers ──→ their records

Source: docs/architecture.md.
"""

from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from functools import lru_cache
from typing import Any, Final

import trio

from consensus.encoding import Malformed
from consensus.ids import Digest, Millis, SessionId
from consensus.records import pack, unpack
from node.exits import Unavailable
from node.log import EventLog
from node.net.host import Host
from node.overlay.feeds.entries import LogName
from node.overlay.feeds.logs import Learned
from node.sessions import summaries
from node.sessions.deletions.deleted import DELETIONS, settled
from node.sessions.index import dossier
from node.sessions.index.annotations import Annotations
from node.sessions.index.index_log import IndexLog
from node.sessions.index.pointer import read_pointer, write_pointer
from node.sessions.open_home import OpenHome, close_one, is_recording, take_waiting
from node.sessions.records import HOLDS, load_one, opened_at
from node.sessions.replicas.placement import DOSSIERS, Placement, owed, safety
from node.sessions.replicas.replication import Replication
from node.sessions.replicas.restore import NotFound, Restore
from node.sessions.summaries import Summary, read_row
from node.store import ABSENT, Key, Put
from node.store.index import named
from pipeline.proofs.deletion import read_deletion

MOURNING_S: Final = 10
"""How often recorders that died are looked for."""
LOOK_S: Final = 15.0
"""How often, at the least, the owner's index log is looked through for sessions that this disk does not know."""
COUNT_REST: Final = 9
COUNT_S_MAX: Final = 10.0
"""What all sessions come to is counted anew after so many times as long as it took, and after so long at the latest."""
FILED_MAX: Final = 1 << 14
"""Sessions whose dossier's name stays in memory."""


class Sessions:
    """The life of all sessions of one home."""

    def __init__(
        self,
        desk: OpenHome,
        host: Host,
        replication: Replication,
        restore: Restore,
        index: IndexLog,
        annotations: Annotations,
        log: EventLog,
        look_s: float = LOOK_S,
    ) -> None:
        self._look_s = look_s
        self.on_sealed: Callable[[SessionId], None] = lambda _session: None
        """Told of new records, whether a recorder gave them, they had waited, or they close a session whose recorder died."""
        self._desk, self._host, self._replication, self._restore = desk, host, replication, restore
        self._index, self._annotations, self._log = index, annotations, log
        self._stirred, self._learned = trio.Event(), trio.Event()
        self._open: dict[SessionId, None] = {}
        """Those that were not closed when they were looked at last."""
        self._due: dict[SessionId, None] = {}
        """Those of which something changed that their dossier may have waited for."""
        self._heard = True
        """Whether the owner's index log may have pointers that were not read."""
        self._read = set[bytes]()
        self._lost: dict[SessionId, list[Placement]] = {}
        """Where the dossiers of sessions lie that this disk does not know; the last one is the newest."""
        replication.on_placed = self._stir
        host.on_fact(Learned, self._hear)
        self._closed: dict[SessionId, Summary] = {}
        self._counted, self._count_until = dict[str, int](), -float("inf")

    @property
    def unknown(self) -> int:
        """Sessions in the owner's index that could not be brought back yet."""
        return len(self._lost)

    def sealed(self, session: SessionId) -> None:
        """Take note that a chunk of a session was sealed, or that it was closed."""
        self._open[session] = None
        self._replication.sealed(session)
        self.on_sealed(session)
        self._stir(session)

    def _stir(self, session: SessionId) -> None:
        self._due[session] = None
        self._stirred.set()

    def _hear(self, fact: Learned) -> None:
        if fact.item.log is LogName.INDEX and fact.item.author == self._restore.me:
            self._heard = True
            self._learned.set()

    async def run(self) -> None:
        """Do it until cancelled; the host runs already."""
        await self._take_stock()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._mourn)
            nursery.start_soon(self._file_dossiers)
            nursery.start_soon(self._bring_back)

    # Going on

    async def _take_stock(self) -> None:
        """Look once at every session: from here on at those that change."""
        await self._annotations.hold()
        async for key, _ in self._desk.store.scan("sessions"):
            session = SessionId(bytes(key[0]))  # type: ignore[arg-type]
            if await self._desk.store.get("manifests", (session,)) is None:
                self._open[session] = None
            elif await self._is_unfiled(session):
                self._stir(session)

    async def _mourn(self) -> None:
        while True:
            for session in await take_waiting(self._desk.home, self._desk.store):
                self.sealed(session)
            for session in [*self._open]:
                if await self._desk.store.get("manifests", (session,)) is not None:
                    del self._open[session]
                elif not is_recording(self._desk.home.journals(session)):
                    async with self._telling(session):
                        await self._close(session)
            await trio.sleep(MOURNING_S)

    @asynccontextmanager
    async def _telling(self, session: SessionId) -> AsyncIterator[None]:
        """Damaged records of one session are told, and keep no other from being looked after."""
        try:
            yield
        except Malformed as problem:
            self._open.pop(session, None)
            self._log.warning("session.damaged", session=session, reason=problem, mend="`lucid-node verify` tells more")

    async def _close(self, session: SessionId) -> None:
        kept = await load_one(self._desk.store, session)
        assert kept is not None
        try:
            manifest = await close_one(self._desk, kept, self._host.clock.now)
        except Unavailable as problem:
            self._log.warning("session.unclosed", session=session, reason=problem)
            del self._open[session]  # until the next start: it takes its owner
            return
        self._log.warning("session.interrupted", session=session, chunks=manifest.chunk_count)
        self.sealed(session)

    async def _file_dossiers(self) -> None:
        while True:
            self._stirred = trio.Event()
            due, self._due = self._due, {}
            if any([await self._desk.store.get(HOLDS, (session,)) is not None for session in due]):
                await self._annotations.hold()  # it may have got more chunks
            for session in due:
                async with self._telling(session):
                    if await self._is_unfiled(session):
                        await self._file(session)
            await self._stirred.wait()

    async def _is_unfiled(self, session: SessionId) -> bool:
        """Whether a session is closed, and not pointed to as it is."""
        store = self._desk.store
        return (
            await store.get("manifests", (session,)) is not None
            and await store.get(DOSSIERS, (session,)) is None
            and await store.get(DELETIONS, (session,)) is None
        )

    async def _file(self, session: SessionId) -> None:
        """Seal and place a session's dossier once the lots of all its chunks are drawn, and point to it once its own is."""
        if None in map(self._replication.drawn, (await self._summary(session)).files):
            return  # they are being placed, or a chunk is not on this disk
        kept = await load_one(self._desk.store, session)
        assert kept is not None
        placements = [self._replication.drawn(chunk.file) for chunk in kept.chunks]
        whole = tuple([one for one in placements if one is not None])
        if len(whole) < len(placements):
            return
        generation = kept.opening.key_generation
        secret = self._desk.secrets.session_secret(generation, session)
        data = await trio.to_thread.run_sync(dossier.seal, kept, whole, session, secret)
        name = dossier.name(data)
        await trio.to_thread.run_sync(self._desk.chunks.put, name, memoryview(data))
        await self._desk.store.commit([Put("files", (name,), b"")])
        if self._replication.placement(name) is None:
            await self._replication.place(session, generation, name)
        pointer = self._replication.drawn(name)
        if pointer is None:
            return
        await self._annotations.edit(lambda index: index.start(session, kept.opening.started))
        await self._index.append(write_pointer(pointer, self._desk.secrets))
        if [self._replication.drawn(chunk.file) for chunk in kept.chunks] != placements:
            return  # one was placed anew meanwhile
        await self._desk.store.commit([Put(DOSSIERS, (session,), pack(pointer), ABSENT)])
        self._log.info("session.filed", session=session, chunks=len(whole))

    # Coming back

    async def _bring_back(self) -> None:
        while True:
            self._learned = trio.Event()
            await self.look()
            with trio.move_on_after(self._look_s):
                await self._learned.wait()

    async def look(self) -> int:
        """Bring back the records of sessions that the owner's index knows and this disk does not; how many came."""
        if self._heard:
            self._heard = False
            await self._read_index()
        said = await self._annotations.entries() if self._lost else {}
        came = 0
        for session, pointers in [*self._lost.items()][::-1]:
            is_deleted = session in said and said[session].deletion is not None
            if is_deleted or await self._desk.store.get("sessions", (session,)) is not None:
                self._lost.pop(session, None)
            elif await self._bring_records(session, pointers[::-1]):
                self._lost.pop(session, None)
                came += 1
        return came

    async def _bring_records(self, session: SessionId, pointers: Sequence[Placement]) -> bool:
        """Bring back the records of a session by the first pointer that still leads to them."""
        for pointer in pointers:
            try:
                chunks = await self._restore.records(pointer)
            except (NotFound, Malformed) as problem:
                self._log.debug("session.missing", session=session, reason=problem)
                continue
            await self._replication.restored(await self._summary(session))
            await self._desk.store.commit([Put(DOSSIERS, (session,), pack(pointer))])
            self._log.info("session.restored", session=session, chunks=chunks)
            return True
        return False

    async def _read_index(self) -> None:
        """Find the sessions that are pointed to and not on this disk, by what was not read before."""
        for body in await self._index.bodies():
            if (name := named(body)) in self._read:
                continue
            self._read.add(name)
            try:
                pointer = read_pointer(body, self._desk.secrets)
            except Malformed as problem:
                self._log.warning("index.unreadable", reason=problem)
                continue
            if pointer is not None and await self._desk.store.get("sessions", (pointer.session,)) is None:
                self._lost.setdefault(pointer.session, []).append(pointer)  # whose chunks were placed anew has several

    async def bring_chunks(self, session: SessionId) -> int:
        """Fetch what this disk lacks of a session's chunks; how many. Raises NotFound, NoRoom, OSError, KeyError."""
        kept = await load_one(self._desk.store, session)
        if kept is None:
            raise KeyError(session)
        if await self._desk.store.get(DELETIONS, (session,)) is not None:
            return 0
        placements = [await self._replication.found(chunk.file) for chunk in kept.chunks]
        came = await self._restore.missing([one for one in placements if one is not None])
        filed = await self._desk.store.get(DOSSIERS, (session,))
        if (
            filed is not None
        ):  # so that it can be encoded for new holders, as its chunks can; its records are here already
            with suppress(NotFound):
                await self._restore.missing([unpack(Placement, filed)])
        return came

    async def progress(self, before: SessionId | None = None, most: int | None = None) -> list[dict[str, Any]]:
        """How safe each session is (node/sessions/replicas/placement.safety), the youngest last; raises KeyError.

        `before` asks for those that began before a session, `most` for so many of the youngest: no others are read.
        """
        start, store = None, self._desk.store
        if before is not None:
            opening = await store.get("sessions", (before,))
            if opening is None:
                raise KeyError(before)
            start = opened_at(opening), before
        limit = None if most is None else most + (start is not None)
        scan = store.scan(summaries.TABLE, start=start, reverse=True, limit=limit)
        return [await self._progress_of(key, value) async for key, value in scan if key != start][:most][::-1]

    async def _progress_of(self, key: Key, value: bytes) -> dict[str, Any]:
        session = SessionId(bytes(key[1]))  # type: ignore[arg-type]
        try:
            of = self._closed.get(session) or await self._summary(session, read_row(key, value))
        except Malformed:  # `verify` tells of damaged records
            of = Summary(session, Millis(int(key[0])), None, ())
        filed = await self._desk.store.get(DOSSIERS, (session,))
        deletion = await self._desk.store.get(DELETIONS, (session,))
        dossier = None if filed is None else _dossier_of(filed)
        row = safety(of, dossier, self._replication.copies, self._desk.chunks.has)
        return settled(row, None if deletion is None else read_deletion(deletion))

    async def totals(self) -> Mapping[str, int]:
        """What all sessions come to, as `status` tells it; of thousands it is some seconds old."""
        began = trio.current_time()
        if began >= self._count_until:
            rows = await self.progress()
            safe = sum(row["state"] == "replicated" for row in rows)
            self._counted = {"sessions": len(rows), "sessions_replicated": safe, **owed(rows)}
            ended = trio.current_time()
            self._count_until = ended + min(COUNT_S_MAX, COUNT_REST * (ended - began))
        return self._counted

    async def _summary(self, session: SessionId, found: Summary | None = None) -> Summary:
        found = found or self._closed.get(session)
        if found is None:
            kept = await load_one(self._desk.store, session)
            assert kept is not None
            found = kept.summary()
        if found.complete is not None:
            self._closed[session] = found
        return found


@lru_cache(FILED_MAX)
def _dossier_of(filed: bytes) -> Digest:
    """The dossier that a session's pointer leads to."""
    return unpack(Placement, filed).chunk
