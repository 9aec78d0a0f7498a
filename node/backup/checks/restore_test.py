"""A restore test: the newest snapshot is restored into a scratch directory, opened, and compared record by record.

The chunks that have gone unchecked longest are read back. The test deletes nothing at the destination. It notes damaged
objects, and the next backup checks and uploads them again.
"""

import threading
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, replace
from itertools import islice
from typing import Final

from consensus.ids import Digest, Millis, SessionId
from node.backup.checks.read_back import BackedUpChunk, ReadBack, cache_check
from node.backup.checks.results import CheckScope
from node.backup.deletions.tombstones import StoredTombstones
from node.backup.options import BackupOptions
from node.backup.restores.restore import (
    ChunkLocator,
    RestoredRecords,
    chunks_in,
    report_missing_chunks,
    restore_records,
)
from node.backup.runs.create import back_up_and_record
from node.backup.runs.recordings import FaultReport
from node.backup.source import BackupSource
from node.backup.storage.locks import DestinationLocks
from node.backup.storage.snapshots import SnapshotCatalog, choose, no_snapshot
from node.backup.storage.vaults import OpenedSeries, has_vault
from node.backup.storage.workers import ProgressCallback, as_finished
from node.backup_destinations.cache import DAMAGED
from node.backup_destinations.local_lock import backup_lock
from node.backup_destinations.marker import DestinationKey, recognize
from node.backup_destinations.outcomes import save_check, update_backup_status
from node.backup_destinations.registry import confirm_sessions, limit_receipt
from node.backup_destinations.repository import ObjectChangedError, SnapshotSeries, fetch_piece
from node.exits import UnavailableError
from node.files.failures import reporting_failure
from node.home.data_directory import Home
from node.home.layout import remove_tree
from node.objectstore.backends import DirectoryObjectStore, ObjectStore
from node.sessions.deletions.queries import DELETIONS
from node.sessions.keys.key_restore_test import check_exported_keys
from node.sessions.read_home import open_for_reading
from node.sessions.records import load, sessions, sessions_in
from node.store.reading import Reader, has_store, read_only
from node.text.console import format_count, format_time
from node.wallet.vault import Secrets, needs_passphrase, seal_vault
from pipeline.clock import wall_ms
from pipeline.proofs.manifest import Chunk
from pipeline.stores import NoSpaceError

FIXED: Final = ("sessions", "chunks", "heads", "manifests")
"""Tables whose rows never change."""
_REPAIRS: Final = 2
"""Damaged records hide damaged chunks, so those may need a repair of their own."""
_LISTING_ENTRY: Final = 400
"""The approximate size in bytes of one object in an S3 listing."""


class MeteredStore:
    """An object store that counts the bytes received from another, to keep a bucket within its budget."""

    def __init__(self, store: ObjectStore) -> None:
        self._store = store
        self._mutex = threading.Lock()
        self.title = store.title
        self.received = 0

    def names(self, prefix: str) -> dict[str, int]:
        names = self._store.names(prefix)
        with self._mutex:
            self.received += len(names) * _LISTING_ENTRY
        return names

    def get(self, name: str) -> bytes:
        data = self._store.get(name)
        with self._mutex:
            self.received += len(data)
        return data

    def put(self, name: str, data: bytes) -> None:
        self._store.put(name, data)

    def remove(self, name: str) -> None:
        self._store.remove(name)

    def close(self) -> None:
        self._store.close()


@dataclass(frozen=True, slots=True)
class RestoreTestResult:
    """The result of a restore test."""

    at: Millis
    """The time of the tested snapshot."""
    sessions: int
    since: int
    """The number of sessions that were opened after the snapshot."""
    chunks: int
    """The number of sealed chunks that were fetched and decrypted."""
    absent: int
    """The number of chunks that are not at the destination."""
    faults: tuple[str, ...]
    deleted: int = 0
    """The number of `sessions` of which only the signed records remain."""
    stored: int = 0
    """The number of chunks that are at the destination."""
    cached: int = 0
    """The number of `chunks` that may have come from the cache of a FUSE driver instead of the disk."""


def lacks_vault(source: BackupSource, held: Secrets, store: ObjectStore) -> bool:
    """Return whether a destination should have an intact copy of the node's vault, and has none."""
    vault = source.vault.read_bytes()
    return needs_passphrase(vault) and not has_vault(SnapshotSeries.of(held), store, vault)


class RestoreTest:
    """One restore test of a destination. `held` contains the keys that are in use."""

    def __init__(
        self,
        source: BackupSource,
        held: Secrets,
        opened: OpenedSeries,
        store: ObjectStore,
        options: BackupOptions,
        scope: CheckScope,
    ) -> None:
        self._source = source
        self._held = held
        self._opened = opened
        self._store = MeteredStore(store)
        self._known = recognize(source.paths, held, store)
        self.key = self._known.key
        self._is_daily = scope is CheckScope.DAILY
        self._locks = DestinationLocks(store, DestinationKey.of(held), None, append_only=options.append_only)
        if isinstance(store, DirectoryObjectStore):
            self._read_back = ReadBack(self._known.folder, scope, None, cache_check(store.root))
        else:
            self._read_back = ReadBack(self._known.folder, scope, options.check_bytes or BackupOptions().check_bytes)
        self._found_before: set[str] | None = None
        """The damaged and missing objects of this test's earlier runs."""

    def run(self, progress: ProgressCallback) -> RestoreTestResult:
        """Restore this machine's newest snapshot, and store the result. Raises CommandError.

        A second run, after a repair, leaves out the chunks that the first found intact.
        """
        paths = self._source.paths
        known = self._known
        self._locator = ChunkLocator(self._store, self._opened.secrets)
        self._faults = FaultReport()
        self._damaged = set[str]()
        self._missing = set[str]()
        with backup_lock(paths), self._locks.reading(paths.root):
            listing = known.take_listing()
            self._noted = set(known.read_note(DAMAGED))
            catalog = SnapshotCatalog(self._store, SnapshotSeries.all_of(self._opened.secrets))
            written = known.written_snapshots()
            if not (names := [name for name in catalog.names() if name in written] or catalog.names()):
                limit_receipt(paths.state, self.key, ())
                if known.destination.marker:  # else the name may be mistyped
                    self._read_back.abandon()
                    self._record("no snapshot was found")
                raise UnavailableError(f"{no_snapshot(catalog)}; `lucid-node backup` creates one")
            self._check_keys()
            for name in StoredTombstones(self._store, catalog.series).damaged:
                self._report(ObjectChangedError(name, self._store.title), "a list of deletions")
            self._noted |= catalog.damaged.keys() & known.cached_snapshots()  # a backup repairs them from the cache
            self._check_choice(catalog)
            try:
                made, restorable = self._restore(catalog, names[-1], progress)
                if self._faults.count and not catalog.series_of(names[-1]).list_snapshots(self._store):
                    self._damaged.clear()
                    raise UnavailableError(f"{known.label} was disconnected during the check: connect it again")
            finally:
                known.save_note(DAMAGED, sorted(self._noted | self._damaged))
            limit_receipt(paths.state, self.key, restorable)
            self._record(next(iter(self._faults.messages()), ""))
            if not self._faults.count:
                update_backup_status(paths.state, self.key, drilled=made.at)
                confirm_sessions(paths.state, self.key, restorable)
                if listing and self._is_daily:
                    known.save_listing(listing)
        return replace(made, faults=tuple(self._faults.messages()))

    def _restore(
        self, catalog: SnapshotCatalog, name: str, progress: ProgressCallback
    ) -> tuple[RestoreTestResult, frozenset[SessionId]]:
        """Restore a snapshot into the scratch directory, and return the result and the sessions that are complete."""
        paths = self._source.paths
        made = RestoreTestResult(Millis(0), 0, 0, 0, 0, ())
        scratch = Home(paths.state / "drill")
        remove_tree(scratch.path)
        try:
            records = restore_records(scratch, self._opened.secrets, self._store, name)
            made = replace(made, at=records.copy.at)
            scratch.config()
            for file in self._source.checks.damaged(scratch.path):
                self._faults.add(f"{paths.root / file.relative_to(scratch.path)} was damaged when it was backed up")
            if has_store(scratch.store):
                with read_only(scratch.store) as copied:
                    return self._compare(copied, records, progress), self._restorable(copied, records)
        except ObjectChangedError as error:
            self._report(error, "the records")
            self._read_listed_objects(catalog)
        except NoSpaceError as error:
            raise UnavailableError(str(error)) from error
        finally:
            with reporting_failure(paths.root, "backup-check", f"the test copy {scratch.path} cannot be removed"):
                remove_tree(scratch.path)
        self._read_back.abandon()
        return made, frozenset()

    def _read_listed_objects(self, catalog: SnapshotCatalog) -> None:
        """Check all pieces and chunks, because reading the records stops at the first damage."""

        def read(name: str) -> None:
            try:
                fetch_piece(catalog.series_of(name), self._store, name)
            except ObjectChangedError as error:
                self._report(error, "stored data")

        for series in catalog.series:
            listed = series.objects(self._store, "pieces")
            if not self._is_daily:  # that one reads the chunks after its repair, within its limits
                listed |= series.objects(self._store, "chunks")
            for _ in as_finished(read, sorted(listed.keys() - self._damaged)):
                pass

    def _record(self, fault: str) -> None:
        paths = self._source.paths
        warning = f"{self._known.label} failed its check of {format_time(wall_ms())} ({fault}): back up there again"
        save_check(paths.state, self.key, warning if fault else None)
        broken = self._damaged | self._missing
        repaired = None if self._found_before is None else len(self._found_before - broken)
        self._found_before = broken.union(self._found_before or ())
        with reporting_failure(paths.root, "backup-coverage", "the progress of a backup check cannot be saved"):
            self._read_back.save(fault, repaired, self._store.received)

    def _restorable(self, copied: Reader, records: RestoredRecords) -> frozenset[SessionId]:
        """Return the complete sessions. Report the others, unless a fault explains them."""
        if not self._faults.count and (lacking := self._lacking(copied, records)):
            count = format_count(len(lacking), "session has", "sessions have")
            self._faults.add(f"{count} lost records or a chunk of the wrong size")
        return self._locator.complete_sessions(copied)

    def _lacking(self, copied: Reader, records: RestoredRecords) -> set[SessionId]:
        """Return the sessions that should be complete and are not."""
        if not records.with_recordings:
            return set()
        closed = sessions_in(copied, "manifests") - sessions_in(copied, DELETIONS)
        return closed - self._locator.complete_sessions(copied)

    def _check_keys(self) -> None:
        if lacks_vault(self._source, self._held, self._store):
            self._faults.add(
                "this node's current key vault is missing from the destination or damaged there, "
                "and a restore by passphrase needs it"
            )

    def _check_choice(self, catalog: SnapshotCatalog) -> None:
        """Report the faults that a restore would report, such as sessions of a second machine."""
        if catalog.readable:
            with suppress(ObjectChangedError):  # restoring this machine's snapshot reports the damage that concerns it
                for fault in choose(catalog).faults:
                    self._faults.add(fault)

    def _compare(self, copied: Reader, records: RestoredRecords, progress: ProgressCallback) -> RestoreTestResult:
        stored = absent = 0
        for file, _ in chunks_in(copied):
            if self._locator.size(file) is not None:
                stored += 1
            else:
                absent += 1
                if records.with_recordings:
                    self._missing.add(self._opened.series.chunk(file))
        self._read_back.keep_only(self._stored_chunks(copied), len(self._missing))
        self._check_noted_chunks(copied)
        for fault in (*self._check_session_keys(copied, records), *report_missing_chunks(records, stored, absent)):
            self._faults.add(fault)
        # A fault that cannot be repaired must not make every daily check read everything.
        is_old = self._is_daily and self._read_back.is_failure_explored
        if not is_old and (self._faults.count or self._lacking(copied, records)):
            self._read_back.widen()
        self._read_back.read(
            lambda: (chunk for chunk in self._stored_chunks(copied) if chunk.name not in self._damaged),
            self._is_intact,
            self._store.received,
            progress,
        )
        if absent and not records.with_recordings and self._source.needs_recordings:
            self._faults.add(
                f"{format_count(absent, 'chunk')} of recordings left out of this backup: "
                "include them with --chunks, or with chunks = true under [backup]"
            )
        since = self._compare_with_local(copied)
        deleted = sessions_in(copied, DELETIONS) & sessions_in(copied, "sessions")
        count, read = copied.count("sessions"), self._read_back.count_read()
        cached = len(self._read_back.uncounted)
        return RestoreTestResult(records.copy.at, count, since, read, absent, (), len(deleted), stored, cached)

    def _check_noted_chunks(self, copied: Reader) -> None:
        """Report the chunks that are known to be damaged. A daily check leaves reading them to its repair."""
        for chunk in self._stored_chunks(copied) if self._noted else ():
            if chunk.name in self._noted:
                self._read_back.mark_damaged(chunk.name)
                if self._is_daily:
                    self._locator.damaged.add(chunk.file)
                    self._report(ObjectChangedError(chunk.name, self._store.title), chunk.title)
                else:
                    self._read_back.widen()

    def _check_session_keys(self, copied: Reader, records: RestoredRecords) -> tuple[str, ...]:
        """Derive the keys of every session, and decrypt one recording for each master key. Return the faults."""

        def read(chunk: Chunk) -> bytes | None:
            for stored in self._locate(chunk.file, chunk.name):
                try:
                    sealed = fetch_piece(stored.series, self._store, stored.name)
                except ObjectChangedError:  # the read-back reports it, with its session
                    self._read_back.mark_damaged(stored.name)
                    self._read_back.widen()
                else:
                    self._read_back.mark_read(stored.name)
                    self._noted.discard(stored.name)
                    return sealed
            return None

        def has(chunk: Chunk) -> bool:
            return chunk.file not in self._locator.damaged and self._locator.size(chunk.file) is not None

        deleted = sessions_in(copied, DELETIONS)
        kept = filter(None, (load(copied, session) for session in sessions(copied) if session not in deleted))
        title = self._store.title
        return check_exported_keys(records.copy.at, title, self._opened.secrets, self._held, kept, read, has).faults

    def _stored_chunks(self, copied: Reader) -> Iterator[BackedUpChunk]:
        for file, title in chunks_in(copied):
            yield from self._locate(file, title)

    def _locate(self, file: Digest, title: str) -> Iterator[BackedUpChunk]:
        """Yield a chunk's object under the newest master key that has one."""
        for series, size in islice(self._locator.locate(file), 1):
            yield BackedUpChunk(file, title, series, series.chunk(file), max(size, 1))  # an emptied object is read too

    def _compare_with_local(self, copied: Reader) -> int:
        """Report records that differ from this node's, and return the number of sessions that only this node has."""
        local = self._source.sessions.records
        if not has_store(local.store):
            return 0
        with open_for_reading(local) as ours:
            if any(ours.get(table, key) != value for table in FIXED for key, value in copied.scan(table)):
                self._faults.add("the snapshot's session records differ from those of this node")
            return max(0, ours.count("sessions") - copied.count("sessions"))

    def _is_intact(self, chunk: BackedUpChunk) -> bool:
        try:
            fetch_piece(chunk.series, self._store, chunk.name)
        except ObjectChangedError as error:
            self._locator.damaged.add(chunk.file)
            self._report(error, chunk.title)
            return False
        self._noted.discard(chunk.name)
        return True

    def _report(self, error: ObjectChangedError, title: str) -> None:
        self._faults.add(f"{title}: {error}")
        self._damaged.add(error.name)
        if error.name not in self._noted:
            self._read_back.widen()


def check_and_repair(
    source: BackupSource,
    secrets: Secrets,
    store: ObjectStore,
    options: BackupOptions,
    scope: CheckScope,
    progress: ProgressCallback,
) -> RestoreTestResult:
    """Check a destination with the keys in use, and store the result. Its faults are those that remain.

    Raises CommandError or OSError if the check or the repair cannot run. Damage that was found stays reported.
    """
    opened = OpenedSeries(SnapshotSeries.of(secrets), secrets, seal_vault(secrets, None))
    test = RestoreTest(source, secrets, opened, store, options, scope)
    result = test.run(progress)
    for _ in range(_REPAIRS if result.faults else 0):
        before = result.faults
        back_up_and_record(source, secrets, store, options, progress)
        result = test.run(progress)
        if set(result.faults) <= set(before):
            break
    return result
