"""The local copy of the session index: its encrypted updates ("bodies"), and the legal holds.

    table   key       value
    index   name      a body of the owner's index (node/store/index), or a part of one
    owed    name      a body from this device that is not in its log yet (node/sessions/index/sync)
    holds   session   empty; the session is on legal hold

Holds are also stored unencrypted, because code that frees space may not have the keys. They are written in the same
commit as the body, and the chunks of a held session are protected (`Chunks.hold`) before any sweep.

That commit also queues the body for the catalog and updates the view (entry_view). Reads use the view, so the bodies
are merged only when something changes.
"""

from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from contextlib import asynccontextmanager, suppress
from typing import Final

import trio

from consensus.ids import SessionId
from node.sessions.id_prefix import find_by_prefix
from node.sessions.index.body_parts import PART, WHOLE_BYTES, join, split
from node.sessions.index.catalog_rows import CATALOG, ERASE_BODIES, ERASE_FILES, OWED, is_known, known_row, spool_rows
from node.sessions.index.entry_rows import EntryRows
from node.sessions.index.entry_view import INDEX, STAMP, VIEW, names_digest
from node.sessions.index.erasure import SOURCES, BodyEraser
from node.sessions.records import HOLDS, held_files
from node.store import Chunks, Delete, Put, Store
from node.store.index import KIND, Body, Device, Index, body_name, read, try_merge
from node.store.index_entry import IndexEntry, key_id
from node.wallet.vault import Secrets
from pipeline.stores import NoSpaceError

TABLE: Final = INDEX
ROWS_MAX: Final = 256
"""The number of merged bodies that are stored separately; more are joined into one."""
FOLDED_BYTES: Final = 256 << 10
"""An index up to this size is one body in a snapshot of the log. A larger one is complete only in the catalog."""
BATCH: Final = 2048
"""Rows in one commit while the view is rebuilt."""
_ENTRIES_PER_TURN: Final = 256
"""A restore merges the entries of all sessions at once, and commands give up on a daemon that is silent for 10 s."""

Change = Callable[[Index], Body | None]
"""An edit of the index: a call of one of its mutating methods."""
EntryChanges = Sequence[tuple[IndexEntry | None, IndexEntry | None]]
"""Entries before and after a change."""
BeforeCommit = Callable[[EntryChanges], Awaitable[None]]


class Annotations:
    """The session index of one data directory, read and edited by the process that has the store open."""

    def __init__(self, store: Store, chunks: Chunks, secrets: Secrets) -> None:
        self._store = store
        self._chunks = chunks
        self._secrets = secrets
        self._view = EntryRows(secrets.masters)
        self.key_ids = frozenset(map(key_id, secrets.masters))
        """The ids by which bodies name the master keys of this vault."""
        self._interim_keys = tuple(KIND + key_id(master) for master in secrets.masters[1:-1])
        """The starts of bodies under the keys that another connected device may lack."""
        self._index: Index | None = None
        self._sizes: dict[bytes, int] | None = None
        """The size of each row of the index by its name; None until the view has been checked."""
        self._lock = trio.Lock()
        self.catalog_lock = trio.Lock()
        """Held while bodies move between the spool and the pages."""
        self.changes = 0
        """How often an entry with a deletion has changed."""
        self.stirred = trio.Event()
        """An event that is set and replaced when a body is queued for the log."""
        self.on_spooled: Callable[[], None] = lambda: None
        """Called when bodies have been queued for the catalog."""
        self.on_changed: Callable[[EntryChanges], None] = lambda _changes: None
        """Called when changes have been committed."""

    # Queries

    async def prepare(self) -> None:
        """Update the per-session rows and the replication queue with index updates that an earlier release wrote."""
        async with self._lock:
            await self._ensure_view()

    async def entry(self, session: SessionId) -> IndexEntry | None:
        """Return the index entry of a session, or None."""
        async with self._lock:
            await self._ensure_view()
            return self._read_entry(session)

    async def entries(self) -> dict[SessionId, IndexEntry]:
        """Return the index entries of all sessions; the cost grows with their number."""
        async with self._lock:
            await self._ensure_view()
            rows = [self._view.open(_session(key[1]), row) async for key, row in self._store.scan(VIEW, ("entry",))]
        return {entry.session: entry for entry in rows if entry is not None}

    async def find_by_prefix(self, digits: str) -> list[SessionId]:
        """Return the sessions, on this disk or in the index, whose ids start with the hex digits."""
        await self.prepare()
        here, from_index = (
            await find_by_prefix(self._store, "sessions", (), digits),
            await find_by_prefix(self._store, VIEW, ("entry",), digits),
        )
        return list(dict.fromkeys([*here, *from_index]))

    async def deleted_sessions(self) -> AsyncIterator[SessionId]:
        """Iterate over the sessions that any device has deleted."""
        await self.prepare()
        async for key, _ in self._store.scan(VIEW, ("deleted",)):
            yield _session(key[1])

    async def devices(self) -> list[Device]:
        """Return the owner's devices."""
        async with self._lock:
            return (await self._load_index()).devices() if await self._ensure_view() else []

    async def has_waiting(self, bodies: Iterable[bytes]) -> bool:
        """Return whether one of the bodies is stored, but has no effect until an earlier one arrives."""
        async with self._lock:
            await self._ensure_view()
            return any(map((await self._load_index()).is_waiting, bodies))

    def can_read(self, body: bytes) -> bool:
        """Return whether a message (`body`) is an index update encrypted under a master key of this vault."""
        return body[:1] == KIND and body[1:9] in self.key_ids

    def open_row(self, session: SessionId, row: bytes | None) -> IndexEntry | None:
        """Return the entry in a row of the view that was read after `prepare`. Raises MalformedError."""
        return self._view.open(session, row)

    def _read_entry(self, session: SessionId) -> IndexEntry | None:
        return self.open_row(session, self._store.peek(VIEW, ("entry", session)))

    async def _pieces(self) -> list[bytes]:
        return [piece async for _, piece in self._store.scan(TABLE)]

    async def _load_index(self) -> Index:
        """Return the merged index. It is reloaded after a failed commit, which leaves uncommitted edits in memory."""
        if self._index is None:
            self._index = read_index(self._secrets.masters, await self._pieces())
            self._index.take_changed()
        return self._index

    async def _ensure_view(self) -> dict[bytes, int]:
        if self._sizes is None:
            pieces = await self._pieces()
            sizes = {body_name(piece): len(piece) for piece in pieces}
            if self._store.peek(VIEW, STAMP) != self._stamp(sizes).value and (pieces or self._store.count(VIEW)):
                await self._rebuild(pieces, sizes)
            self._sizes = sizes
        return self._sizes

    def _stamp(self, names: Iterable[bytes]) -> Put:
        return Put(VIEW, STAMP, self._view.key_id + names_digest(names))

    async def _rebuild(self, pieces: list[bytes], sizes: dict[bytes, int]) -> None:
        """Rewrite the per-session rows of the index. They are marked valid last, so an interrupted rebuild restarts."""
        await self._store.commit([Delete(VIEW, STAMP)])
        while stale := self._store.peek_rows(VIEW, (), None, BATCH):
            await self._store.commit([Delete(VIEW, key) for key, _ in stale])
        unknown = [piece for piece in pieces if not is_known(self._store, piece)]
        rows: list[Put | Delete] = [row for body in unknown for part in split(body) for row in spool_rows(part)]
        rows += [known_row(body) for body in unknown if len(body) > WHOLE_BYTES]
        for entry in (await self._load_index()).entries().values():
            rows += self._view.changes(None, entry)
            if len(rows) >= BATCH:
                await self._store.commit(rows)
                rows = []
        await self._store.commit([*rows, self._stamp(sizes)])
        self._index = None  # an idle node does not need it in memory
        self.on_spooled()

    # Edits

    async def edit(self, *changes: Change) -> bool:
        """Apply local edits durably and queue them for the log. Return whether anything changed.

        Raises ValueError for a text that is too long, and the store's errors; nothing is changed in these cases.
        """
        async with self._lock, self._transaction() as (index, rows):
            bodies = [body for change in changes if (body := change(index)) is not None]
            rows.extend(body_rows(bodies))
        if bodies:
            self.wake_log()
        return bool(bodies)

    async def republish(self) -> None:
        """Queue the whole index under the newest key, for devices that lack one of the keys of its updates."""
        async with self._lock, self._transaction() as (index, rows):
            rows.extend(_whole_rows(index))
        self.wake_log()

    def wake_log(self) -> None:
        """Tell the task that writes this device's log that there is something to write."""
        self.stirred.set()
        self.stirred = trio.Event()

    async def merge(
        self,
        bodies: Iterable[bytes],
        *,
        with_parts: bool = False,
        from_page: bool = False,
        before_commit: BeforeCommit | None = None,
    ) -> int:
        """Merge and durably store index updates from the owner's devices. Return the number of new ones.

        Bodies of other kinds, bodies of other owners and tampered bodies are ignored. Set `with_parts` if the bodies
        come from an authenticated catalog page, and `from_page` if that page is this node's own, so that the catalog
        has them already.
        """
        async with self._lock:
            sizes = await self._ensure_view()
            unseen = [body for body in dict.fromkeys(bodies) if body_name(body) not in sizes]
            parts = [body for body in unseen if with_parts and body.startswith(PART)]
            parts = [part for part in parts if not is_known(self._store, part)]
            words = [body for body in unseen if self.can_read(body) and not is_known(self._store, body)]
            if not words and not parts:
                return 0
            return await self._store_updates(words, parts, before_commit, from_page=from_page)

    async def _store_updates(
        self, updates: list[bytes], parts: list[bytes], before_commit: BeforeCommit | None, *, from_page: bool
    ) -> int:
        """Merge and commit unknown updates and parts of updates. Return the number that changed the index."""
        async with self._transaction(before_commit) as (index, rows):
            new = [body for body in updates if not index.is_redundant(body) and try_merge(index, body)]
            added = set(new)
            rows.extend(_rows(TABLE, [*new, *parts]))
            for body in [*new, *parts]:
                rows.extend([known_row(body)] if from_page else spool_rows(body))
            rows.extend(known_row(body) for body in updates if body not in added and index.is_redundant(body))
            for body, _ in join([*await self._pieces(), *parts]) if parts else ():
                if not index.is_redundant(body):
                    try_merge(index, body)
            # Later edits build on these updates, so a device without their key would wait for them forever.
            is_republished = (
                not from_page and bool(index.devices()) and any(body.startswith(self._interim_keys) for body in new)
            )
            if is_republished:
                rows.extend(_whole_rows(index))
        if is_republished:
            self.wake_log()
        return len(new)

    @asynccontextmanager
    async def _transaction(self, before_commit: BeforeCommit | None = None) -> AsyncIterator[tuple[Index, list[Put]]]:
        """Yield the index and a list for new rows, then commit the rows with the changes to the view and the holds."""
        sizes = await self._ensure_view()
        index = await self._load_index()
        rows = list[Put]()
        opaque_merges = index.opaque_merges
        try:
            yield index, rows
            if not rows:
                return
            entries = await self._changed_entries(index)
            view = await self._view_changes(entries)
            holds = [row for old, new in entries for row in _hold_changes(old, new)]
            has_deletion = any(new is not None and new.deletion is not None for _, new in entries)
            if before_commit is not None:
                await before_commit(entries)
            sizes = sizes | {body_name(row.value): len(row.value) for row in rows if row.table == TABLE}
            is_opaque = index.opaque_merges != opaque_merges or any(row.value.startswith(PART) for row in rows)
            if has_deletion or (is_opaque and self.has_deletions()):
                rows.append(Put(CATALOG, ERASE_BODIES, b""))
            await self._store.commit([*rows, *view, *holds, self._stamp(sizes)])
            self._sizes = sizes
            self.changes += has_deletion
        except BaseException:
            self._index = self._sizes = None  # a cancelled commit may have been made
            raise
        self.on_spooled()
        self.on_changed(entries)
        if holds:
            await self.hold()
        with suppress(NoSpaceError):  # the change is made, and the next one tries again
            await self._compact(index, sizes)

    async def _changed_entries(self, index: Index) -> EntryChanges:
        """Return the entries that the transaction may have changed."""
        entries = []
        for count, session in enumerate(index.take_changed(), 1):
            entries.append((self._read_entry(session), index.entry(session)))
            if count % _ENTRIES_PER_TURN == 0:
                await trio.lowlevel.checkpoint()
        return entries

    async def _view_changes(self, entries: EntryChanges) -> list[Put | Delete]:
        rows = list[Put | Delete]()
        for count, (old, new) in enumerate(entries, 1):
            rows += self._view.changes(old, new) if old != new else ()
            if count % _ENTRIES_PER_TURN == 0:
                await trio.lowlevel.checkpoint()
        return rows

    async def _compact(self, index: Index, sizes: dict[bytes, int]) -> None:
        """Join the stored index updates when they are many; rarely for a large index, since each join rewrites it."""
        if len(sizes) - index.waiting <= max(ROWS_MAX, sum(sizes.values()) // 16_384):
            return
        merged = [piece for body, pieces in join(await self._pieces()) if index.covers(body) for piece in pieces]
        if len(merged) < len(sizes) // 2 and not index.waiting:
            return  # the rest is under keys that this vault does not have
        whole = split(index.whole(as_merged=True))
        gone = {body_name(piece) for piece in merged} - {body_name(piece) for piece in whole}
        left = {name: size for name, size in sizes.items() if name not in gone} | {
            body_name(body): len(body) for body in whole
        }
        self._sizes = None
        # The catalog has each of the joined bodies, so it does not need the whole.
        rows = [*_rows(TABLE, whole), *map(known_row, whole), self._stamp(left)]
        await self._store.commit([*(Delete(TABLE, (name,)) for name in gone), *rows])
        self._sizes = left

    async def hold(self) -> None:
        """Protect the chunks of sessions on legal hold. Call this when such a session gets new chunks."""
        self._chunks.hold(await held_files(self._store))

    # Erasure

    def has_deletions(self) -> bool:
        """Return whether any device has deleted a session, as of `prepare`."""
        return bool(self._store.peek_rows(VIEW, ("deleted",), None, 1))

    async def erase(self) -> None:
        """Remove the annotations of deleted sessions from all rows, if a change requires it. This reads every body."""
        if self._store.peek(CATALOG, ERASE_BODIES) is None:
            return
        async with self.catalog_lock, self._lock:
            async with self._transaction() as (index, rows):
                if (body := index.erase_deleted()) is not None:
                    rows.extend(body_rows([body]))
            eraser = BodyEraser(self._secrets.masters, index)
            for table, prefix in SOURCES if eraser.sessions else ():
                async for key, value in self._store.scan(table, prefix):
                    eraser.add(table, key, value)
            if changes := eraser.changes(FOLDED_BYTES):
                names = {(name,): name for name in await self._ensure_view()}
                gone = {row.key for row in changes if row.table == TABLE}
                added = [body_name(row.value) for row in changes if row.table == TABLE and isinstance(row, Put)]
                stamp = self._stamp([*(name for key, name in names.items() if key not in gone), *added])
                changes += [stamp, Put(CATALOG, ERASE_FILES, b"")]
                self._sizes = None
            await self._store.commit([*changes, Delete(CATALOG, ERASE_BODIES)])
            await self._ensure_view()
        self.on_spooled()
        self.wake_log()

    async def without_erased(self, bodies: Sequence[bytes], is_cataloged: bool) -> list[bytes] | None:
        """Return the messages of an index log without the annotations of deleted sessions.

        Return None if the index is too large for the log, and storage nodes do not have it yet.
        """
        async with self._lock:
            index = await self._load_index()
            whole = index.whole()
            fits = len(whole) <= FOLDED_BYTES
            if not (fits or is_cataloged):
                return None
            eraser = BodyEraser(self._secrets.masters, index)
            return [*(body for body in bodies if not eraser.is_obsolete(body)), *([whole] if fits else [])]

    # Bodies queued for the log

    async def pending_bodies(self, limit: int | None = None) -> list[Body]:
        """Return this device's index updates that are not yet in the log that it shares with peers."""
        return [Body(body) async for _, body in self._store.scan(OWED, limit=limit)]

    async def mark_logged(self, *bodies: Body) -> None:
        """Mark index updates as written to the shared log, and queue new ones for replication in index pages."""
        queued = [row for body in bodies if not is_known(self._store, body) for row in spool_rows(body)]
        await self._store.commit([*(Delete(OWED, (body_name(body),)) for body in bodies), *queued])

    def fold(self, bodies: Sequence[bytes]) -> list[bytes]:
        """Compact the messages of an index log: if the index is small, replace all merged updates with a final one."""
        index = self._index
        if index is None or sum((self._sizes or {}).values()) > FOLDED_BYTES or not any(map(index.is_merged, bodies)):
            return [*bodies]
        return [*(body for body in bodies if not index.covers(body)), index.whole(as_merged=True)]


def read_index(masters: Sequence[bytes], pieces: Iterable[bytes]) -> Index:
    """Merge the rows of the table "index"."""
    return read(masters, (body for body, _ in join(pieces)))


def body_rows(bodies: Sequence[bytes]) -> list[Put]:
    """Return the rows that store this device's new bodies, and queue them for the log and the catalog."""
    return [*_rows(TABLE, bodies), *_rows(OWED, bodies), *(row for body in bodies for row in spool_rows(body))]


def _whole_rows(index: Index) -> list[Put]:
    """Return the rows that store the whole index under the newest key, and queue it. A large one skips the log."""
    whole = index.whole(as_merged=True)
    if len(whole) <= FOLDED_BYTES:
        return body_rows([whole])
    return [*_rows(TABLE, split(whole)), *(row for part in split(whole) for row in spool_rows(part))]


def _hold_changes(old: IndexEntry | None, new: IndexEntry | None) -> list[Put | Delete]:
    """Return the changes to the holds table.

    Only an observed release removes a hold, so a hold that these keys cannot read remains.
    """
    if new is not None and new.legal_hold:
        return [] if old is not None and old.legal_hold else [Put(HOLDS, (new.session,), b"")]
    return [Delete(HOLDS, (old.session,))] if old is not None and old.legal_hold else []


def _session(part: int | str | bytes) -> SessionId:
    assert isinstance(part, bytes)
    return SessionId(part)


def _rows(table: str, bodies: Sequence[bytes]) -> list[Put]:
    return [Put(table, (body_name(body),), body) for body in bodies]
