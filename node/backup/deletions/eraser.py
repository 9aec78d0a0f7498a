"""Removing deleted sessions from one destination. The caller holds its write lock.

    store the tombstones → remove the chunks → upload new pieces → replace each snapshot → remove the old pieces

From the first step on, a restore applies the deletions. Every snapshot is complete at every moment and keeps its ID,
and the next run finishes an interrupted one. A full disk first gives up its reserve. If that is not enough, the chunks
go before the tombstones are stored, and the old pieces after each snapshot.
"""

import os
from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

from blake3 import blake3

from consensus.encoding import MalformedError
from consensus.ids import Digest, SessionId
from consensus.records import pack, unpack
from node.backup.deletions.old_versions import find_in_old_versions
from node.backup.deletions.provisional import add_provisional, list_provisional, read_provisional
from node.backup.deletions.rewriting import SnapshotRewriter
from node.backup.deletions.tombstones import StoredTombstones, Tombstone, local_tombstones, with_records
from node.backup.storage.digests import DigestTable
from node.backup.storage.inventory import manifest_digest
from node.backup.storage.listing import list_chunks
from node.backup.storage.locks import DestinationLocks
from node.backup.storage.snapshots import COMPARED_MAX, SnapshotCatalog, StoredSnapshot, snapshot_id
from node.backup.storage.workers import as_finished
from node.backup_destinations.cache import DestinationCache
from node.backup_destinations.registry import possibly_stored
from node.backup_destinations.repository import ObjectChangedError, SnapshotSeries, fetch_piece
from node.backup_destinations.strays import StraySearch
from node.home.trial_restore import is_assumed_replacement
from node.objectstore.backends import DirectoryObjectStore, ObjectStore
from node.objectstore.errors import DestinationFullError
from node.sessions.deletions.authority import deleted_by_decision, is_binding
from node.sessions.deletions.queries import kept_for_original
from node.sessions.received.rows import RECEIVED
from node.sessions.records import HOLDS, Row, sessions_in
from node.store.reading import Reader
from node.wallet.vault import Secrets
from pipeline.proofs.deletion import read_deletion

RESERVE: Final = ".lucid-reserve"
"""Space that is set aside on a backup disk, because an erasure writes new records before it removes the old."""
_RESERVE_MIN: Final = 128 << 10
_RESERVE_MAX: Final = 32 << 20


class DestinationEraser:
    """One application of all deletions that this node or the destination knows of: `announce`, then `erase`.

    The methods raise DeleteRefusedError, LockedError, LockLostError, ObjectChangedError and UnavailableError.
    """

    def __init__(
        self,
        store: ObjectStore,
        secrets: Secrets,
        reader: Reader | None,
        known: DestinationCache,
        locks: DestinationLocks,
    ) -> None:
        self._store = store
        self._secrets = secrets
        self._reader = reader
        self._known = known
        self._locks = locks
        series = SnapshotSeries.all_of(secrets)
        self.stored = StoredTombstones(store, series, known, self._binds_library)
        self.catalog = SnapshotCatalog(store, series, known)
        known.forget_others(self.catalog.readable)
        known.trust_snapshots(self.stored.names)
        self._rewriter = SnapshotRewriter(store, secrets, {})
        self._unchecked = list[StoredSnapshot]()
        self._announced = set[SnapshotSeries]()
        self._uploaded = set[str]()
        self._released = set[str]()
        """The former pieces of the snapshots that were rewritten."""
        self._not_binding = set[SessionId]()
        """The sessions that only a snapshot shows to be received, and whose tombstones are their recorders'."""
        self._fresh = ""
        self._state = ""
        self.is_pending = False
        """Whether there are deletions or snapshots that no complete run has dealt with."""
        self.held = set[SessionId]()
        """Deleted sessions that stay, because another machine has them on legal hold."""
        self.erased = frozenset[SessionId]()
        """The sessions of which nothing but the signed records is left."""
        self.in_old_versions = frozenset[SessionId]()
        """The sessions that would be erased, but of which a bucket may have noncurrent versions."""
        self.obstacle = ""
        """The command that removes the data that could not be rewritten, if there is any."""
        self.unsearched = list[Path]()
        """The places on the disk that may have recovered files, and cannot be read."""
        self.removed = 0

    def _binds_library(self, session: SessionId, tombstone: Tombstone) -> bool:
        return self._reader is None or is_binding(tombstone.deletion, self._reader.get(RECEIVED, (session,)))

    def deleted(self) -> set[SessionId]:
        """Return the sessions that were deleted here or on another machine, and that this node has no hold on."""
        deleted = deleted_by_decision(self._reader) | (self.stored.tombstones.keys() - self._not_binding)
        return deleted - sessions_in(self._reader, HOLDS)

    def withheld(self) -> set[SessionId]:
        """Return the deleted sessions that stay until the owner confirms that this directory replaces its original."""
        return kept_for_original(self._known.state, self._reader, self.deleted() - self.stored.tombstones.keys())

    def kept(self) -> frozenset[SessionId]:
        """Return the withheld sessions that this destination may have."""
        withheld = self.withheld()
        return possibly_stored(self._known.state, self._known.key, withheld) if withheld else frozenset()

    def needed_snapshots(self, going: Collection[str]) -> set[str]:
        """Return those snapshots without which a withheld session could not be restored."""
        return last_snapshots_with(self.catalog, self._secrets, going, self.kept())

    def announce(self, *, append_only: bool, fresh: str = "") -> None:
        """Store the tombstones that the destination lacks. `fresh` names a snapshot that has just been written."""
        is_provisional = is_assumed_replacement(self._known.state)
        deleted = self.deleted() - self.withheld()
        if not deleted:
            return
        self._fresh = fresh
        self._state = blake3(b"".join(sorted(deleted)) + b"provisional" * is_provisional).hexdigest()
        checked = self._checked()
        self._unchecked = [snapshot for name, snapshot in self.catalog.readable.items() if name not in checked]
        self.is_pending = bool(self._unchecked) or not checked
        if append_only:
            self._unchecked = self._unchecked[-COMPARED_MAX:] if deleted - self.stored.tombstones.keys() else []
        needs_local = self._unchecked or deleted - self.stored.tombstones.keys()
        local = local_tombstones(self._reader) if self._reader is not None and needs_local else {}
        tombstones = self._rewriter.tombstones
        tombstones.update({session: self.stored.tombstones.get(session) or local[session] for session in deleted})
        self._survey(local)
        self._store_tombstones(append_only=append_only, is_provisional=is_provisional)

    def _store_tombstones(self, *, append_only: bool, is_provisional: bool) -> None:
        for generation, series in enumerate(reversed(self.catalog.series)):
            lists = list_provisional(self._store, series) if is_provisional else []
            listed = read_provisional(self._store, series, self._known.lineage().intersection(lists))
            missing = [
                (session, tombstone)
                for session, tombstone in sorted(self._rewriter.tombstones.items())
                if tombstone.generation <= generation and not self.stored.has(series, session) and session not in listed
            ]
            if missing and self.catalog.names(series):
                add = partial(self.stored.add, series, missing)
                if is_provisional:
                    add = partial(add_provisional, self._known, self.stored, series, self.catalog.names()[-1], missing)
                if append_only:
                    add()
                else:
                    self._write(add, self._remove_listed_chunks)
                self._announced.add(series)

    def _write(self, write: Callable[[], object], make_room: Callable[[], None]) -> None:
        """Call `write`, and again after each way of freeing a full disk."""
        for free in (partial(self._store.remove, RESERVE), make_room):
            try:
                write()
            except DestinationFullError:
                self._locks.confirm()
                free()
            else:
                return
        write()

    def _remove_listed_chunks(self) -> None:
        self._remove_chunks({series: list_chunks(series, self._store) for series in self.catalog.series})

    def _checked(self) -> set[str]:
        """Return the snapshots that are known to hold nothing of the deleted sessions."""
        note = self._known.read_note("erased")
        checked = set(note[1:] if note[:1] == [self._state] else ())
        # Once a new snapshot has needed no change, the data directory has nothing left of these sessions.
        return checked | {self._fresh} if self._known.read_note("settled") == [self._state] else checked

    def _survey(self, local: Mapping[SessionId, Tombstone]) -> None:
        """Complete the tombstones of the sessions that a snapshot has unfinished, and drop those that are on hold."""
        tombstones = self._rewriter.tombstones
        lineage = self._known.lineage()
        for snapshot in self._unchecked:
            survey = self._rewriter.survey(snapshot)
            for session in survey.unfinished & local.keys():
                tombstone = tombstones[session]
                if self._reader and not tombstone.records and tombstone.manifest == local[session].manifest:
                    tombstones[session] = with_records(tombstone, session, self._reader)
            if snapshot.name not in lineage:  # a hold in any other snapshot was released here
                self.held -= survey.opened
                self.held |= {
                    session
                    for session in survey.held
                    if session not in self.stored.tombstones or is_after_deletion(snapshot, tombstones[session])
                }
        reader = self._reader
        self._not_binding = {
            one for one in self._rewriter.not_binding() if not (reader and reader.get("sessions", (one,)))
        }
        self.held -= self._not_binding
        for session in self.held | self._not_binding:
            del tombstones[session]

    def erase(self, chunks: Mapping[SnapshotSeries, DigestTable]) -> None:
        """Remove the deleted sessions' chunks, also from the listings in `chunks`, and rewrite the snapshots."""
        if not self._rewriter.tombstones:
            return
        self._locks.confirm()
        if chunks:
            self._remove_chunks(chunks)
        if self.is_pending:  # credentials that may not delete are detected before anything is uploaded
            self._locks.remove_object(f"{self.catalog.series[0].name}/absent")
        is_settled = False
        for snapshot in self._unchecked:
            if snapshot.name not in self.catalog.readable:  # it has expired
                continue
            if self._replace(snapshot):
                self._released |= snapshot.pieces()
            else:
                is_settled |= snapshot.name == self._fresh
        self._known.trust_snapshots(self.stored.names)
        for series in chunks if self.is_pending else ():
            self._sweep(series)
        if isinstance(self._store, DirectoryObjectStore):
            search = StraySearch(self._store.root, self.catalog.series if self.is_pending else ())
            self.obstacle, self.unsearched = self.obstacle or search.remedy, search.unsearched
        if self.obstacle:
            return
        removed = possibly_stored(self._known.state, self._known.key, self._rewriter.tombstones)
        self.in_old_versions = find_in_old_versions(self._store, self.catalog.series, self._known, removed)
        self.erased = frozenset(self._rewriter.tombstones) - self.in_old_versions
        if not self.held and not self._not_binding:
            self._remove(self.stored.damaged)  # the snapshots themselves have the deletions now
            self._known.save_note("erased", [self._state, *self.catalog.readable])
            if is_settled:
                self._known.save_note("settled", [self._state])

    def _remove_chunks(self, chunks: Mapping[SnapshotSeries, DigestTable]) -> None:
        files = set(self._rewriter.deleted_files())
        for session in self._rewriter.tombstones:  # an interrupted backup leaves chunks that no snapshot names
            for _, value in () if self._reader is None else self._reader.scan("chunks", (session,)):
                with suppress(MalformedError):
                    files.add(unpack(Row, value).chunk.file)
        for series, table in chunks.items():
            stored = [file for file in files if series.chunk_id(file) in table]
            self._remove([series.chunk(file) for file in stored])
            for file in stored:
                table.discard(series.chunk_id(file))

    def _replace(self, snapshot: StoredSnapshot) -> bool:
        """Rewrite a snapshot, and return whether that changed it."""
        series = snapshot.series
        if self._rewriter.survey(snapshot).unreadable:
            self.obstacle = f"`lucid-node backup forget --snapshot {snapshot_id(snapshot.name)}`"
        copy = self._rewriter.rewrite(snapshot, partial(self._upload, series))
        if copy.pieces == snapshot.copy.pieces:
            return False
        if series not in self._announced:
            self._write(partial(self.stored.add, series, []), partial(self._sweep, series, self._uploaded))
            self._announced.add(series)
        self._locks.confirm()
        self._locks.check_before_delete()
        self._put(series, snapshot.name, pack(copy))
        self._known.save_snapshot(snapshot.name, copy)
        self.catalog.readable[snapshot.name] = StoredSnapshot(series, snapshot.name, copy)
        return True

    def _upload(self, series: SnapshotSeries, piece: bytes) -> Digest:
        digest = series.piece(piece)
        if (name := series.object_of(digest)) not in self._uploaded:
            self._put(series, name, piece)
            self._uploaded.add(name)
        return digest

    def _put(self, series: SnapshotSeries, name: str, content: bytes) -> None:
        """Store an object and read it back, because what it replaces is then removed."""
        self._write(partial(series.put, self._store, name, content), partial(self._sweep, series, self._uploaded))
        if fetch_piece(series, self._store, name) != content:
            raise ObjectChangedError(name, self._store.title)

    def _sweep(self, series: SnapshotSeries, spared: Iterable[str] = ()) -> None:
        """Remove the pieces that no snapshot refers to, unless a damaged or undelivered snapshot may need them."""
        unreferenced = self.catalog.unreferenced(series, series.objects(self._store, "pieces")).difference(spared)
        if damaged := [name for name in self.catalog.names(series) if name in self.catalog.damaged]:
            self.obstacle = f"`lucid-node backup forget --snapshot {snapshot_id(damaged[0])}`"
        elif all(self._is_redundant(series, name) for name in sorted(unreferenced - self._released)):
            self._remove(sorted(unreferenced))
        else:
            self.obstacle = "`lucid-node backup forget --force`"
        if isinstance(self._store, DirectoryObjectStore):
            self._store.remove_leftovers(series.name)

    def _is_redundant(self, series: SnapshotSeries, name: str) -> bool:
        """Return whether each session in a piece is deleted, in a snapshot or on this node."""
        try:
            piece = fetch_piece(series, self._store, name)
        except ObjectChangedError:
            return False
        inventory = self._rewriter.inventory
        for session in set(inventory.missing_sessions(piece)):
            if self._reader is not None and self._reader.get("sessions", (session,)) is not None:
                manifest = self._reader.get("manifests", (session,))
                inventory.sessions[session] = b"" if manifest is None else manifest_digest(manifest)
        return all(session in self._rewriter.tombstones for session in inventory.missing_sessions(piece))

    def _remove(self, names: list[str]) -> None:
        self.removed += sum(1 for _ in as_finished(self._locks.remove_object, names))


def last_snapshots_with(
    catalog: SnapshotCatalog, secrets: Secrets, going: Collection[str], sessions: Collection[SessionId]
) -> set[str]:
    """Return the snapshots among `going` that must stay, so that each session is still undeleted in one."""
    if not sessions:
        return set()
    rewriter = SnapshotRewriter(catalog.store, secrets, dict.fromkeys(sessions, Tombstone(b"", b"", 0)))
    last = dict[SessionId, str]()
    for name, snapshot in catalog.readable.items():
        if name in going:
            survey = rewriter.survey(snapshot)
            undeleted = survey.opened - survey.deleted
            last |= dict.fromkeys(undeleted - last.keys() if survey.unreadable else undeleted, name)
    for name, snapshot in catalog.readable.items():
        if last and name not in going and not (survey := rewriter.survey(snapshot)).unreadable:
            for session in survey.opened - survey.deleted:
                last.pop(session, None)
    return set(last.values())


def is_after_deletion(snapshot: StoredSnapshot, tombstone: Tombstone) -> bool:
    """Return whether a snapshot is newer than a deletion, so that a legal hold in it takes precedence."""
    return snapshot.copy.at > read_deletion(tombstone.deletion).at


def keep_reserve(store: ObjectStore, record_bytes: int) -> None:
    """Set aside enough space to rewrite a snapshot's records, if the disk has it."""
    size = min(_RESERVE_MAX, max(_RESERVE_MIN, 1 << record_bytes.bit_length()))
    if isinstance(store, DirectoryObjectStore) and store.names(RESERVE).get(RESERVE, 0) < size:
        with suppress(DestinationFullError):  # an erasure then starts with the session's chunks
            store.put(RESERVE, os.urandom(size))  # zeros take no space on a file system that compresses
