"""The daemon's review of the owner's sessions, one at a time: it recounts each and resumes unfinished work.

    a record, replica or deletion changes a session ──→ it is recounted, and its storage nodes go into the catalog
    the number of copies wanted changes ──────────────→ all sessions are recounted
    at startup: sessions without a row, or unsettled ─┐
    always, a few per epoch: all sessions in turn ────┴→ the same, and unfinished work goes to the task responsible

Memory and idle CPU time therefore do not grow with the number of sessions, and a count that a crash left wrong is
corrected.
"""

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import Final

import trio

from consensus.encoding import MalformedError, encode
from consensus.ids import Digest, Millis, NodeId, SessionId
from consensus.records import unpack
from node.net.host import Host
from node.overlay.replicas.custody_table import CopiesChanged
from node.overlay.replicas.inventory import Inventory
from node.sessions import summaries
from node.sessions.calls import ReplicationSummary
from node.sessions.deletions.queries import DELETIONS, LEAVING
from node.sessions.index.catalog import Catalog
from node.sessions.index.catalog_format import HolderRecord, write_holder_record
from node.sessions.index.catalog_rows import CATALOG, is_known
from node.sessions.index.editions import editions_of
from node.sessions.index.metadata_archive import files_of
from node.sessions.index.pointer import write_pointer
from node.sessions.library import SessionLibrary
from node.sessions.received.rows import RECEIVED
from node.sessions.records import load_one, opened_at
from node.sessions.replicas import replication_status
from node.sessions.replicas.placement import (
    DOSSIERS,
    PLACEMENTS,
    STANDING,
    WANTED,
    CopiesWanted,
    Placement,
    read_copies_wanted,
)
from node.sessions.replicas.replication import Replication
from node.store import CommitConflictError, Delete, Key, Put

BATCH: Final = 64
"""Sessions in one commit."""
ROUTINE_BATCHES: Final = 8
"""The number of batches reviewed routinely in each epoch: 100,000 sessions take about eight days."""
REST_EPOCHS: Final = 24
"""The pause between two routine passes."""
GATHER_S: Final = 1.0
"""The time for which changes accumulate before they are counted; a chunk gets its replicas one by one."""
FRESH: Final = 256
"""Up to this many changed sessions are counted before `totals` returns."""
LONG_HEADS = 1000
LONG_S = 600.0
"""An open session with more heads, eight hours' worth, is counted only this often."""
CURSOR: Final[Key] = ("cursor",)


class SessionReview:
    """The task that reviews the sessions of one data directory."""

    def __init__(
        self,
        library: SessionLibrary,
        host: Host,
        inventory: Inventory,
        replication: Replication,
        catalog: Catalog,
        epoch_s: float,
    ) -> None:
        self._library = library
        self._store = library.store
        self._inventory = inventory
        self._replication = replication
        self._catalog = catalog
        self._epoch_s = epoch_s
        self.on_unfinished: Callable[[SessionId], None] = lambda _session: None
        """Called for a session that is open or has no published metadata archive."""
        self.on_retired: Callable[[], None] = lambda: None
        """Called when replicas are to be withdrawn."""
        self.is_stale = False
        """Whether an older release has run since the rows were written, so that all sessions need a review."""
        self._totals = replication_status.read_standing(library.store.peek(STANDING, replication_status.TOTALS))
        self._wanted = read_copies_wanted(library.store.peek)
        self._changed: dict[SessionId, bool] = {}
        """The sessions to review, each with whether to resume its unfinished work."""
        self._long: dict[SessionId, float] = {}
        """When each long open session may be counted again."""
        self._retiring = set[SessionId]()
        """Sessions with superseded metadata archives that wait for the catalog."""
        self._stirred = trio.Event()
        self._stock_taken = trio.Event()
        self._lock = trio.Lock()
        host.on_fact(CopiesChanged, self._on_copies)
        catalog.on_safe = self._on_catalog_safe

    def note(self, session: SessionId, *, resume: bool = False) -> None:
        """Queue a session for review."""
        self._changed[session] = resume or self._changed.get(session, False)
        self._stirred.set()

    def _on_copies(self, fact: CopiesChanged) -> None:
        if (placement := self._replication.placement(fact.chunk)) is not None:
            self.note(placement.session)

    def _on_catalog_safe(self) -> None:
        while self._retiring:
            self.note(self._retiring.pop())

    async def totals(self) -> ReplicationSummary:
        """Return the counts of `status`. While thousands of sessions wait for review, only `sessions` is exact."""
        await self._stock_taken.wait()
        await self._follow_copies_wanted()
        for key, _ in self._store.peek_rows(STANDING, ("stale",), None, FRESH):
            self.note(SessionId(bytes(key[2])))  # type: ignore[arg-type]
        if len(self._changed) <= FRESH and (self._changed or self._lock.locked()):
            for _ in range(FRESH // BATCH):
                await self._review_batch()
        owed = self._store.peek_rows(STANDING, ("owed",), None, replication_status.RECENT)
        since = replication_status.oldest_start(
            (replication_status.owed_session(key) for key, _ in owed), self._store.peek
        )
        counts = self._totals.to_json(since, self._wanted.copies)
        return {**counts, "sessions": self._store.count(summaries.TABLE)} if self._changed else counts

    async def run(self) -> None:
        """Review until cancelled; the host is running."""
        try:
            await self._load_totals()
        finally:
            self._stock_taken.set()
        pause_s = max(GATHER_S, self._epoch_s / ROUTINE_BATCHES)
        rest_s = REST_EPOCHS * self._epoch_s
        routine_at = trio.current_time() + (pause_s if self._totals.sessions > BATCH else rest_s)
        while True:
            self._stirred = trio.Event()
            async for key, _ in self._store.scan(STANDING, ("stale",)):
                self.note(SessionId(bytes(key[2])))  # type: ignore[arg-type]
            await self._follow_copies_wanted()
            while self._changed:
                await self._review_batch()
            await self._finish_recount()
            with trio.move_on_at(routine_at):
                await self._stirred.wait()
                await trio.sleep(GATHER_S)
            if trio.current_time() >= routine_at:
                has_more = await self._note_next_in_turn()
                routine_at = trio.current_time() + (pause_s if has_more else rest_s)

    async def _follow_copies_wanted(self) -> None:
        """Queue all sessions for a recount if storage nodes have joined or left a small network."""
        if self._replication.copies_wanted() == self._wanted.copies:
            return
        async with self._lock:
            with trio.CancelScope(shield=True):  # a cancelled call must not leave the queue incomplete
                await self._store_wanted(CopiesWanted(self._replication.copies_wanted(), is_counted=False))
                async for key, _ in self._store.scan(summaries.TABLE):
                    self.note(SessionId(bytes(key[1])))  # type: ignore[arg-type]
                self._stirred.set()

    async def _finish_recount(self) -> None:
        """Record the end of a recount, which a restart would otherwise repeat."""
        async with self._lock:
            if not self._wanted.is_counted and not self._changed:
                await self._store_wanted(self._wanted._replace(is_counted=True))

    async def _store_wanted(self, wanted: CopiesWanted) -> None:
        await self._store.commit([Put(STANDING, WANTED, encode(wanted))])
        self._wanted = wanted

    async def _load_totals(self) -> None:
        """Add up the rows, and note the sessions that have none or are unsettled. Reads two rows per session."""
        totals = replication_status.ReplicationTally()
        async for key, _ in self._store.scan(summaries.TABLE):
            standing = replication_status.read_standing(self._store.peek(STANDING, ("session", *key)))
            totals = totals.replacing(replication_status.ReplicationTally(), standing)
            if not standing.sessions or standing.unsettled or self.is_stale or not self._wanted.is_counted:
                self.note(SessionId(bytes(key[1])), resume=True)  # type: ignore[arg-type]
        async for key, _ in self._store.scan(summaries.TABLE, reverse=True, limit=BATCH):  # a crash may have hit these
            self.note(SessionId(bytes(key[1])), resume=True)  # type: ignore[arg-type]
        if totals != self._totals:
            await self._store.commit([Put(STANDING, replication_status.TOTALS, encode(totals))])
            self._totals = totals

    async def _note_next_in_turn(self) -> bool:
        """Queue the next batch of sessions for the routine recount; return whether more remain."""
        position = self._store.peek(STANDING, CURSOR)
        after = (int.from_bytes(position[:8], "big"), position[8:]) if position else None
        rows = self._store.peek_rows(summaries.TABLE, (), after, BATCH)
        for key, _ in rows:
            self.note(SessionId(bytes(key[1])), resume=True)  # type: ignore[arg-type]
        last = rows[-1][0] if len(rows) == BATCH else None
        if last is not None or position:
            value = b"" if last is None else int(last[0]).to_bytes(8, "big") + bytes(last[1])  # type: ignore[arg-type]
            await self._store.commit([Put(STANDING, CURSOR, value)])
        return last is not None

    async def _review_batch(self) -> None:
        """Recount the replicas of the most recently queued sessions, which are the newest."""
        async with self._lock:
            batch = [self._changed.popitem() for _ in range(min(BATCH, len(self._changed)))]
            rows = list[Put | Delete]()
            totals = self._totals
            # A call that is cancelled must neither lose the batch nor leave the totals behind the rows.
            with trio.CancelScope(shield=True):
                for session, resume in batch:
                    if (opening := self._store.peek("sessions", (session,))) is None:
                        continue
                    if not resume and self._is_postponed(session):
                        continue
                    started = opened_at(opening)
                    is_stale = self._store.peek(STANDING, ("stale", started, session)) is not None
                    old = replication_status.read_standing(self._store.peek(STANDING, ("session", started, session)))
                    new = replication_status.ReplicationTally(sessions=1)
                    with suppress(MalformedError):  # `verify` reports damaged records
                        new = await self._review(started, session, rows, resume=resume)
                    if new != old or is_stale:
                        rows += replication_status.standing_rows(started, session, new)
                        totals = totals.replacing(old, new)
                if rows:
                    await self._store.commit([*rows, Put(STANDING, replication_status.TOTALS, encode(totals))])
                    self._totals = totals
        await trio.lowlevel.checkpoint()

    def _is_postponed(self, session: SessionId) -> bool:
        """Return whether a long, still running recording was counted recently.

        Otherwise each of its heads would cause the whole session to be read.
        """
        if self._store.peek("manifests", (session,)) is not None:
            self._long.pop(session, None)
        return trio.current_time() < self._long.get(session, -float("inf"))

    async def _review(
        self, started: Millis, session: SessionId, rows: list[Put | Delete], *, resume: bool
    ) -> replication_status.ReplicationTally:
        """Count one session, and add to `rows` its bodies that are missing from the catalog."""
        if any(self._store.peek(table, (session,)) is not None for table in (DELETIONS, RECEIVED)):
            return replication_status.ReplicationTally(sessions=1)
        summary = await self._summary(started, session)
        filed = self._store.peek(DOSSIERS, (session,))
        dossier = None if filed is None else unpack(Placement, filed)
        dossier_files = [] if dossier is None else files_of(self._store, dossier.chunk)
        copies = {file: self._inventory.copies(file) for file in (*summary.files, *dossier_files)}
        weakest = min(dossier_files, key=lambda file: copies[file] or 0, default=None)
        unknown = [file for file, count in copies.items() if count is None]
        if resume:  # a reopened placement has no seed and no archive, although the inventory knows its old deposit
            self._replication.resume(session, copies if dossier is None else unknown)
        if resume and dossier is None:
            self.on_unfinished(session)
        is_settled = dossier is not None and not any(map(self._library.chunks.has, unknown))
        if dossier is not None and weakest is not None:
            older = await editions_of(self._store, session, copies.keys())
            rows += self._catalog.queue(self._index_bodies(dossier, copies, older))
            is_settled &= await self._retire(session, older, copies[weakest] or 0)
        standing = replication_status.standing_of(summary, weakest, lambda file: copies[file] or 0, self._wanted.copies)
        return standing._replace(unsettled=int(not is_settled))

    async def _summary(self, started: Millis, session: SessionId) -> summaries.Summary:
        summary = summaries.read_row((started, session), self._store.peek(summaries.TABLE, (started, session)) or b"")
        if summary is None:
            kept = await load_one(self._store, session)
            assert kept is not None, "an opening is never removed"
            summary = kept.summary()
            if len(kept.heads) > LONG_HEADS:
                self._long[session] = trio.current_time() + LONG_S
        return summary

    def _index_bodies(
        self, dossier: Placement, copies: Mapping[Digest, int | None], older: Sequence[Digest]
    ) -> list[bytes]:
        """Return the pointer to a session's metadata archive, and its holder record once placement has finished.

        A second record names the files of `older` archives, which a restore would otherwise take for a lost session.
        """
        secrets = self._library.secrets
        if dossier.generation >= len(secrets.masters):
            return []
        bodies = [write_pointer(dossier, secrets)]
        held = [file for file, count in copies.items() if count]
        if held and not any(map(self._inventory.is_placing, copies)):
            record = HolderRecord.of(dossier.session, {file: self._inventory.recorded_holders(file) for file in held})
            bodies.append(write_holder_record(record, dossier.generation, secrets))
        if older:
            owner = NodeId(secrets.identity.public)  # their storage nodes may not have sent a receipt yet
            record = HolderRecord.of(dossier.session, {file: [(owner, 0)] for file in older})
            bodies.append(write_holder_record(record, dossier.generation, secrets))
        return bodies

    async def _retire(self, session: SessionId, older: Sequence[Digest], copies: int) -> bool:
        """Withdraw superseded metadata archives if the current one is as safe; return whether none is left."""
        if not older:
            return True
        if await self._delete_archives(session, older, copies):
            self.on_retired()
            return True
        self._retiring.add(session)
        return False

    async def _delete_archives(self, session: SessionId, older: Sequence[Digest], copies: int) -> bool:
        """Delete older metadata archives if the current one, with `copies` replicas, makes them unnecessary.

        It must have as many replicas as any of them, and storage nodes must hold the page that points to it. Return
        whether they were deleted.
        """
        filed = self._store.peek(DOSSIERS, (session,))
        needed = max(1, *(min(self._inventory.terms.copies, self._inventory.copies(file) or 0) for file in older))
        if filed is None or copies < needed or not self._catalog.is_safe():
            return False
        current = unpack(Placement, filed)
        is_among_older = any(file in older for file in files_of(self._store, current.chunk))
        if is_among_older or current.generation >= len(self._library.secrets.masters):
            return False
        if not is_known(self._store, write_pointer(current, self._library.secrets)):
            return False
        rows: list[Put | Delete] = [Put(DOSSIERS, (session,), filed, filed)]  # it must still be the current one
        for file in older:
            rows += [Delete(CATALOG, ("edition", session, file)), Delete(PLACEMENTS, (file,)), Delete("files", (file,))]
            rows += [Delete(CATALOG, ("parts", file)), Put(LEAVING, (file,), b"")]
        try:
            await self._store.commit(rows)
        except CommitConflictError:
            return False
        for file in older:
            await trio.to_thread.run_sync(self._library.chunks.delete, file)
        return True
