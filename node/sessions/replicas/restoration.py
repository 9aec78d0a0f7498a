"""Restoring the owner's sessions from the network, with a report of everything that could not be restored.

    storage nodes list their replicas ─┐
    the index log, from peers ─────────┴→ index pages ─→ pointers ─→ metadata archives ─→ records ─→ chunks

The daemon restores records automatically whenever it learns of any; chunks are fetched on request. `restore` also
surveys every storage node in the peer directory. See docs/internals/architecture.md.
"""

from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from itertools import groupby
from typing import Final, TypeVar

import trio

from consensus.backoff import RetryDelays
from consensus.encoding import MalformedError
from consensus.flat_records import unpack_flat
from consensus.ids import Digest, NodeId, SessionId
from consensus.records import pack, unpack
from node.net.host import Host
from node.overlay.feeds.entries import LogName
from node.overlay.feeds.logs import Learned
from node.overlay.replica_protocol.index_pages import is_page
from node.overlay.replicas.inventory import Inventory
from node.runtime.log import EventLog
from node.sessions import summaries
from node.sessions.deletions.queries import DELETIONS, LEAVING
from node.sessions.index import metadata_archive
from node.sessions.index.annotations import Annotations
from node.sessions.index.catalog_format import FILE_PREFIX, HolderRecord, Holders
from node.sessions.index.catalog_reader import CatalogReader
from node.sessions.index.catalog_rows import CATALOG
from node.sessions.index.editions import edition_row
from node.sessions.library import SessionLibrary
from node.sessions.records import load_one
from node.sessions.replicas.placement import DOSSIERS, PLACEMENTS, Placement
from node.sessions.replicas.replication import Replication
from node.sessions.replicas.restore import AT_ONCE, ReplicaFetcher, ReplicaLostError, ReplicaNotFoundError
from node.sessions.replicas.survey import Survey
from node.store import CommitConflictError, Delete, Put
from pipeline.session import cause
from pipeline.stores import NoSpaceError

T = TypeVar("T")
RETRY_S: Final = 15.0
"""The initial delay before a failed fetch is retried; it doubles up to an hour."""
PROBED: Final = 8
"""The number of peers that a node without chunks surveys automatically. If any holds replicas, all are surveyed."""
WINDOW_FILES: Final = 16_384
"""The files that are grouped by storage node at a time. More need fewer dials, and about 1.5 kB of memory each."""
_NAMED: Final = 20
"""The sessions with lost chunks whose IDs a restore reports."""

Rows = list[Put | Delete]
SessionChunks = dict[Digest, Placement | None]
"""A session's chunks, each with its placement if it has one."""


@dataclass(slots=True)
class RestoreProgress:
    """The progress of one restore."""

    holders_asked: int = 0
    sessions: int = 0
    """Sessions whose records were restored."""
    checked: int = 0
    """Sessions whose chunks were checked."""
    chunks: int = 0
    fetched_bytes: int = 0
    chunks_missing: int = 0
    incomplete: int = 0
    """Sessions that still have a missing or damaged chunk."""
    deleted: int = 0
    reason: str = ""
    """Why the last chunk could not be fetched."""
    chunks_lost: int = 0
    """Missing chunks that no storage node has."""
    lost: int = 0
    """Incomplete sessions that have such a chunk."""
    lost_sessions: list[str] = field(default_factory=list)

    def count_chunk(self, size: int) -> None:
        """Count a chunk that has been fetched and stored."""
        self.chunks += 1
        self.fetched_bytes += size


class Restoration:
    """The task that restores the sessions of one data directory. `on_restored` is called for each."""

    def __init__(
        self,
        library: SessionLibrary,
        host: Host,
        inventory: Inventory,
        survey: Survey,
        restore: ReplicaFetcher,
        reader: CatalogReader,
        annotations: Annotations,
        replication: Replication,
        connected: Callable[[], tuple[NodeId, ...]],
        log: EventLog,
        look_s: float = RETRY_S,
    ) -> None:
        self._library = library
        self._store = library.store
        self._inventory = inventory
        self.survey = survey
        self._restore = restore
        self.reader = reader
        self._annotations = annotations
        self._replication = replication
        self._connected = connected
        self._log = log
        self._look_s = look_s
        self.on_restored: Callable[[SessionId], None] = lambda _session: None
        self.unrestored = 0
        """Sessions in the index whose records are not on this disk."""
        self.lost_records = set[SessionId]()
        """Those of them whose metadata archive no storage node had at the last attempt."""
        self._learned = trio.Event()
        self._lock = trio.Lock()
        self._is_log_unread = True
        host.on_fact(Learned, self._on_learned)
        replication.on_forgotten = self.wake

    def _on_learned(self, fact: Learned) -> None:
        if fact.item.log is LogName.INDEX and fact.item.author == self._restore.me:
            self._is_log_unread = True
            self.wake()

    def wake(self) -> None:
        """Have the task look for work now."""
        self._learned.set()

    async def run(self) -> None:
        """Restore records until cancelled; the host is running."""
        await self.reader.retry_unreadable()
        probes = 0 if self._inventory.totals.owned else PROBED
        delays = RetryDelays(self._look_s, 3600)
        retry_at = 0.0
        known = (0, 0, 0, 0)
        tried = set[NodeId]()
        while True:
            self._learned = trio.Event()
            if probes > 0:
                peers = [node for node in self._connected() if self.survey.is_pending(node)][:probes]
                await self.survey.ask(peers)
                probes -= sum(map(self.survey.has_listed_recently, peers))
            await self._read_log()
            if self._is_work_left() or self.survey.adopted > known[0]:
                state = self._state()
                has_new_peer = not tried.issuperset(self._connected())
                if state != known or has_new_peer or trio.current_time() >= retry_at:
                    tried = {*(tried if has_new_peer else ()), *self._connected()}
                    pause_s = delays.next(restart=state != known)
                    with suppress(NoSpaceError):  # `restore` and the disk's own alert report it
                        await self.restore_records(RestoreProgress())
                    retry_at = trio.current_time() + pause_s
                    known = self._state()
            with trio.move_on_after(self._look_s):
                await self._learned.wait()

    def _state(self) -> tuple[int, int, int, int]:
        """Return a state whose change justifies an immediate retry."""
        return self.survey.adopted, self.unrestored, len(self.reader.wanted_pages()), len(self.survey.pending())

    def _is_work_left(self) -> bool:
        return bool(self.unrestored or self._replication.awaits_survey or self.reader.wanted_pages())

    async def _read_log(self) -> None:
        if self._is_log_unread:
            self._is_log_unread = False
            await self.reader.read_own_log()
            self.unrestored = await self._count_unrestored()

    # Records

    async def restore_records(self, progress: RestoreProgress, *, resurvey: bool = False) -> None:
        """Ask the storage nodes, read the index, and restore the records of every session in it that can be fetched.

        With `resurvey`, storage nodes that were asked long ago are asked again. Raises NoSpaceError, OSError.
        """

        def count_holder() -> None:
            progress.holders_asked += 1

        await self.survey.ask(self.survey.stale() if resurvey else self.survey.pending(), count_holder)
        async with self._lock:
            self._replication.mark_surveyed()
            await self._read_log()
            await self.reader.read_own_pages()
            self.unrestored = await self._count_unrestored()
            with _disk_errors():
                await self._restore_small_archives(progress)
            await _in_parallel(self._pointers(), lambda pointers: self._restore_session(pointers, progress))
            self.unrestored = await self._count_unrestored()

    async def _count_unrestored(self) -> int:
        return len({key[1] async for key, _ in self._store.scan(CATALOG, ("unrestored",))})

    async def _pointers(self) -> AsyncIterator[list[Placement]]:
        """Iterate over the unrestored sessions, each as the pointers to its metadata archives, the newest first."""
        after = None
        carried = list[Placement]()
        while True:
            rows = self._store.peek_rows(CATALOG, ("unrestored",), after, 256)
            pointers = [*carried, *(unpack_flat(Placement, row) for _, row in rows)]
            groups = [[*group] for _, group in groupby(pointers, key=lambda placement: placement.session)]
            carried = groups.pop() if rows else []  # its other pointers may be on the next page
            for group in groups:
                yield sorted(group, key=lambda placement: -placement.opened)
            if not rows:
                return
            after = rows[-1][0]
            await trio.lowlevel.checkpoint()

    async def _restore_small_archives(self, progress: RestoreProgress) -> None:
        """Restore in batches the sessions whose newest metadata archive is one small file."""
        window: dict[Placement, list[Placement]] = {}
        on_batch = partial(self._store_archives, window, progress)
        async for pointers in self._pointers():
            window[pointers[0]] = pointers
            if len(window) == WINDOW_FILES:
                await self._restore.fetch_small(window, on_batch)
                window.clear()
        await self._restore.fetch_small(window, on_batch)

    async def _store_archives(
        self,
        pointers: Mapping[Placement, Sequence[Placement]],
        progress: RestoreProgress,
        files: Sequence[tuple[Placement, bytes]],
    ) -> None:
        """Store metadata archives and commit their records together. `_restore_session` handles any that is skipped."""
        sessions: dict[SessionId, Rows] = {}
        for pointer, sealed in files:
            await trio.lowlevel.checkpoint()
            session = pointer.session
            if await self._is_deleted(session) or self._store.peek("sessions", (session,)) is not None:
                continue
            secret = self._library.secrets.session_secret(pointer.generation, session)
            with suppress(MalformedError):
                if not metadata_archive.open_index(sealed, session, secret):
                    archive = metadata_archive.unseal(sealed, session, secret)
                    sessions[session] = [*_archive_rows(archive, pointer, ()), *_pointer_rows(pointers[pointer])]
        if sessions:
            await self._restore.save_absent(file for file in files if file[0].session in sessions)
            await self._commit_sessions(sessions, progress)

    async def _is_deleted(self, session: SessionId) -> bool:
        entry = await self._annotations.entry(session)
        return entry is not None and entry.deletion is not None and not entry.legal_hold

    async def _commit_sessions(self, sessions: Mapping[SessionId, Rows], progress: RestoreProgress) -> None:
        with suppress(CommitConflictError):  # `recover` was quicker; the pointers stay for the next pass
            await self._store.commit([row for rows in sessions.values() for row in rows])
            self.unrestored = max(0, self.unrestored - len(sessions))
            for session, rows in sessions.items():
                self.lost_records.discard(session)
                progress.sessions += 1
                self.on_restored(session)
                self._log.info("session.restored", session=session, chunks=sum(row.table == "chunks" for row in rows))
            for session in sessions:
                await self._library.note_returned(session)

    async def _restore_session(self, pointers: Sequence[Placement], progress: RestoreProgress) -> None:
        session = pointers[0].session
        is_deleted = await self._is_deleted(session)
        is_here = self._store.peek("sessions", (session,)) is not None
        if is_here or is_deleted:
            self.lost_records.discard(session)
            await self._store.commit(_pointer_rows(pointers, keep_editions=is_here))
            self.unrestored = max(0, self.unrestored - 1)
        elif (fetched := await self._fetch_archive(pointers)) is not None:
            await self._commit_sessions({session: [*fetched, *_pointer_rows(pointers)]}, progress)

    async def _fetch_archive(self, pointers: Sequence[Placement]) -> list[Put] | None:
        """Fetch and store the first available metadata archive, and return its session's rows.

        Archives with known storage nodes are tried first.
        """
        session = pointers[0].session
        hints = await self._restore.hints(session)
        is_lost = True
        for pointer in sorted(pointers, key=lambda placement: not self._inventory.copies(placement.chunk)):
            secret = self._library.secrets.session_secret(pointer.generation, session)
            try:
                data = [await self._file(pointer, hints)]
                parts = metadata_archive.open_index(data[0], session, secret)
                data += [await self._file(part, hints) for part in parts]
                archive = metadata_archive.unseal(
                    metadata_archive.join(data[1:]) if parts else data[0], session, secret
                )
            except (ReplicaNotFoundError, MalformedError) as problem:
                self._log.debug("session.missing", session=session, reason=problem)
                is_lost &= isinstance(problem, ReplicaLostError)
                continue
            for file, sealed in zip((pointer, *parts), data, strict=True):
                await self._restore.save(file.chunk, sealed)
            return _archive_rows(archive, pointer, parts)
        if is_lost:
            self.lost_records.add(session)
        else:
            self.lost_records.discard(session)
        return None

    async def _file(self, placement: Placement, hints: Mapping[bytes, Holders]) -> bytes:
        """Return a sealed file from this disk, or else from its storage nodes; raises ReplicaNotFoundError."""
        if await self._restore.is_here(placement.chunk, read_moved=True):
            return await trio.to_thread.run_sync(self._library.chunks.read, placement.chunk)
        return await self._restore.chunk(placement, hints.get(placement.chunk[:FILE_PREFIX], ()))

    # Chunks

    async def restore_chunks(self, session: SessionId, progress: RestoreProgress, *, read_moved: bool = False) -> None:
        """Fetch a session's missing or damaged chunks. Raises KeyError (unknown session), NoSpaceError, OSError."""
        await self._fetch_chunks(session, await self._chunks_of(session), progress, read_moved=read_moved)

    async def _chunks_of(self, session: SessionId) -> SessionChunks:
        kept = await load_one(self._store, session)
        if kept is None:
            raise KeyError(session)
        return {chunk.file: self._replication.fetchable_placement(chunk.file) for chunk in kept.chunks}

    def _has_deletion(self, session: SessionId) -> bool:
        return self._store.peek(DELETIONS, (session,)) is not None

    async def _fetch_chunks(
        self, session: SessionId, placements: SessionChunks, progress: RestoreProgress, *, read_moved: bool = False
    ) -> None:
        progress.checked += 1
        if self._has_deletion(session):
            progress.deleted += 1
            return
        drawn = [placement for placement in placements.values() if placement is not None]
        failures = await self._restore.fetch_missing(drawn, progress.count_chunk, read_moved=read_moved)
        lost = [failure for failure in failures if isinstance(failure, ReplicaLostError)]
        reasons = [str(failure) for failure in failures if not isinstance(failure, ReplicaLostError)]
        reasons += [
            f"chunk {file.hex()[:12]} was never placed on a storage node, so only a backup can restore it"
            for file, placement in placements.items()
            if placement is None and not await self._restore.is_here(file, read_moved=read_moved)
        ]
        if reasons or lost:
            progress.chunks_missing += len(reasons) + len(lost)
            progress.incomplete += 1
            progress.reason = reasons[-1] if reasons else progress.reason or str(lost[-1])
        if lost:
            progress.chunks_lost += len(lost)
            progress.lost += 1
            progress.lost_sessions = [*progress.lost_sessions, session.hex()][:_NAMED]
        # The metadata archive is needed only to encode it for a new storage node: its records are here already.
        await self._restore.fetch_missing(self._replication.archive_placements(session), lambda _size: None)

    async def restore_all_chunks(self, progress: RestoreProgress) -> None:
        """Fetch the missing and damaged chunks of all sessions, the newest first. Raises NoSpaceError, OSError."""
        window: dict[SessionId, SessionChunks] = {}
        files = 0
        async for key, _ in self._store.scan(summaries.TABLE, reverse=True):
            session = SessionId(bytes(key[1]))  # type: ignore[arg-type]
            with _reporting_damage(session, progress):
                window[session] = await self._chunks_of(session)
                files += 1 + len(window[session])
            if files >= WINDOW_FILES:
                await self._restore_window(window, progress)
                window, files = {}, 0
        await self._restore_window(window, progress)

    async def _restore_window(self, window: Mapping[SessionId, SessionChunks], progress: RestoreProgress) -> None:
        """Fetch the small chunks of some sessions in batches, and then check and fetch the rest session by session."""

        async def store(files: Sequence[tuple[Placement, bytes]]) -> None:
            wanted = [file for file in files if not self._has_deletion(file[0].session)]
            await self._restore.save_absent(wanted)
            for placement, _ in wanted:
                progress.count_chunk(placement.size)
                window.get(placement.session, {}).pop(placement.chunk, None)

        async def finish(remaining: Iterator[SessionId]) -> None:
            for session in remaining:
                with _reporting_damage(session, progress):
                    await self._fetch_chunks(session, window[session], progress)

        kept = [chunks for session, chunks in window.items() if not self._has_deletion(session)]
        sessions = iter(window)
        with _disk_errors():
            await self._restore.fetch_small([one for chunks in kept for one in filter(None, chunks.values())], store)
            async with trio.open_nursery() as nursery:
                for _ in range(AT_ONCE):
                    nursery.start_soon(finish, sessions)

    async def count_unindexed(self) -> int:
        """Count the chunks that storage nodes keep for this owner and that belong to no session in the index."""
        totals = self._inventory.totals
        me = self._restore.me
        if not totals.owned:
            return 0
        orphans = set[bytes]()
        after = None
        while True:
            chunks, after = self._inventory.owned_after(after, 512)
            orphans.update(chunk[:FILE_PREFIX] for chunk in chunks if self._is_orphan(chunk) and not is_page(me, chunk))
            if after is None:
                break
            await trio.lowlevel.checkpoint()
        if orphans:
            async for key, _ in self._store.scan(CATALOG, ("edition",)):
                orphans.discard(bytes(key[2])[:FILE_PREFIX])  # type: ignore[arg-type]
            # Storage nodes may still have files of deleted sessions and of superseded metadata archives.
            async for _, row in self._store.scan(CATALOG, ("holders",)):
                orphans.difference_update(unpack(HolderRecord, row).by_file())
        return len(orphans)

    def _is_orphan(self, chunk: Digest) -> bool:
        is_known = any(self._store.peek(table, (chunk,)) is not None for table in (PLACEMENTS, LEAVING))
        return not is_known and bool(self._inventory.copies(chunk))


def _archive_rows(archive: metadata_archive.Dossier, pointer: Placement, parts: Sequence[Placement]) -> list[Put]:
    """Return the rows of a session and of the files of its metadata archive."""
    session = pointer.session
    rows = [*metadata_archive.rows(archive, session), *metadata_archive.parts_rows(pointer.chunk, tuple(parts))]
    for file in (pointer, *parts):
        rows += [Put("files", (file.chunk,), b""), Put(PLACEMENTS, (file.chunk,), pack(file))]
    rows += [edition_row(session, part.chunk) for part in parts]
    return [*rows, Put(DOSSIERS, (session,), pack(pointer))]


def _pointer_rows(pointers: Sequence[Placement], *, keep_editions: bool = True) -> Rows:
    """Return the changes that take a session off the list of unrestored ones."""
    rows: Rows = [Delete(CATALOG, ("unrestored", pointer.session, pointer.chunk)) for pointer in pointers]
    if keep_editions:
        rows += [edition_row(pointer.session, pointer.chunk) for pointer in pointers]
    return rows


@contextmanager
def _reporting_damage(session: SessionId, progress: RestoreProgress) -> Iterator[None]:
    try:
        yield
    except (MalformedError, KeyError):
        progress.incomplete += 1
        progress.reason = (
            f"the records of session {session.hex()[:12]} are damaged: `lucid-node verify SESSION` shows details"
        )


async def _in_parallel(items: AsyncIterator[T], work: Callable[[T], Awaitable[None]]) -> None:
    """Work on AT_ONCE items at a time. A full or failing disk ends it with that error."""
    slots = trio.Semaphore(AT_ONCE)

    async def run(item: T) -> None:
        try:
            await work(item)
        finally:
            slots.release()

    with _disk_errors():
        async with trio.open_nursery() as nursery:
            async for item in items:
                await slots.acquire()
                nursery.start_soon(run, item)


@contextmanager
def _disk_errors() -> Iterator[None]:
    """Raise the error of a full or failing disk by itself, however many tasks have met it."""
    try:
        yield
    except* (NoSpaceError, OSError) as group:
        failure = cause(group)
    else:
        return
    raise failure
