"""A restore test: the newest snapshot is restored into a scratch directory, opened, and compared record by record.

The test deletes nothing at the destination. It notes damaged objects, and the next backup checks and uploads them
again.
"""

from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Final

from consensus.ids import Digest, Millis, SessionId
from node.backup.deletions.tombstones import StoredTombstones
from node.backup.destinations.cache import DAMAGED, DestinationCache
from node.backup.destinations.destination import DestinationKey
from node.backup.destinations.inventory import fetch_piece
from node.backup.destinations.locks import DestinationLocks
from node.backup.destinations.repository import ObjectChangedError, SnapshotSeries
from node.backup.destinations.snapshots import SnapshotCatalog, choose, no_snapshot
from node.backup.destinations.vaults import OpenedSeries, has_vault
from node.backup.destinations.workers import ProgressCallback, as_finished
from node.backup.last_run import load_backup_status, save_backup_status, save_check
from node.backup.local_lock import backup_lock
from node.backup.paths import BackupSource
from node.backup.receipts import complete_sessions, limit_receipt
from node.backup.recordings import FaultReport
from node.backup.restore import ChunkLocator, RestoredRecords, chunks_in, report_missing_chunks, restore_records
from node.console import format_count, format_time
from node.exits import UnavailableError
from node.files.failures import reporting_failure
from node.home.data_directory import Home
from node.home.layout import remove_tree
from node.objectstore.backends import ObjectStore
from node.objectstore.errors import ObjectNotFoundError
from node.sessions.backup_receipts import load_receipt, save_receipt
from node.sessions.deletions.queries import DELETIONS
from node.sessions.keys.key_restore_test import check_exported_keys
from node.sessions.read_home import open_for_reading
from node.sessions.records import load, sessions, sessions_in
from node.store.reading import Reader, has_store, read_only
from node.wallet.vault import Secrets, needs_passphrase
from pipeline.clock import wall_ms
from pipeline.proofs.manifest import Chunk
from pipeline.stores import NoSpaceError

FIXED: Final = ("sessions", "chunks", "heads", "manifests")
"""Tables whose rows never change."""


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
        *,
        append_only: bool = False,
    ) -> None:
        self._source = source
        self._held = held
        self._opened = opened
        self._store = store
        self._locks = DestinationLocks(store, DestinationKey.of(held), None, append_only=append_only)
        self._locator = ChunkLocator(store, opened.secrets)
        self._faults = FaultReport()
        self._damaged = set[str]()

    def run(self, *, whole: bool, progress: ProgressCallback) -> RestoreTestResult:
        """Restore this machine's newest snapshot, with all chunks or one per master key. Raises CommandError.

        Any damage, found now or earlier, extends the test to all chunks: a backup repairs only what was reported.
        """
        paths = self._source.paths
        known = DestinationCache(paths, self._store)
        made = RestoreTestResult(Millis(0), 0, 0, 0, 0, ())
        with backup_lock(paths), self._locks.reading():
            known.take_listing()
            whole = whole or bool(known.read_note(DAMAGED))
            catalog = SnapshotCatalog(self._store, SnapshotSeries.all_of(self._opened.secrets))
            written = known.written_snapshots()
            if not (names := [name for name in catalog.names() if name in written] or catalog.names()):
                limit_receipt(paths.state, self._store.title, ())
                if known.marker_id() is not None:  # else the name may be mistyped
                    self._record_failure("no snapshot was found")
                raise UnavailableError(f"{no_snapshot(catalog)}; `lucid-node backup` creates one")
            self._check_keys()
            for name in StoredTombstones(self._store, catalog.series).damaged:
                self._report(ObjectChangedError(name, self._store.title), "a list of deletions")
            restorable = frozenset[SessionId]()
            self._check_choice(catalog)
            scratch = Home(paths.state / "drill")
            remove_tree(scratch.path)
            try:
                records = restore_records(scratch, self._opened.secrets, self._store, names[-1])
                made = replace(made, at=records.copy.at)
                scratch.config()
                for file in self._source.checks.damaged(scratch.path):
                    self._faults.add(f"{paths.root / file.relative_to(scratch.path)} was damaged when it was backed up")
                if has_store(scratch.store):
                    with read_only(scratch.store) as copied:
                        made = self._compare(copied, records, whole=whole, progress=progress)
                        restorable = self._restorable(copied, records)
            except ObjectChangedError as error:
                self._report(error, "the records")
                self._read_listed_objects(catalog)
            except NoSpaceError as error:
                raise UnavailableError(str(error)) from error
            finally:
                with reporting_failure(paths.root, "backup-check", f"the test copy {scratch.path} cannot be removed"):
                    remove_tree(scratch.path)
                known.save_note(DAMAGED, sorted({*known.read_note(DAMAGED), *self._damaged}))
            limit_receipt(paths.state, self._store.title, restorable)
            if self._faults.count:
                self._record_failure(next(iter(self._faults.messages())))
            else:
                self._record_success(restorable)
                save_backup_status(paths.state, replace(load_backup_status(paths.state), drilled=made.at))
        return replace(made, faults=tuple(self._faults.messages()))

    def _read_listed_objects(self, catalog: SnapshotCatalog) -> None:
        """Check all pieces and chunks, because reading the records stops at the first damage."""

        def read(name: str) -> None:
            try:
                fetch_piece(catalog.series_of(name), self._store, name)
            except ObjectChangedError as error:
                self._report(error, "stored data")

        for series in catalog.series:
            listed = series.objects(self._store, "pieces") | series.objects(self._store, "chunks")
            for _ in as_finished(read, sorted(listed.keys() - self._damaged)):
                pass

    def _record_failure(self, fault: str) -> None:
        title = self._store.title
        warning = f"{title} failed its check of {format_time(wall_ms())} ({fault}): back up there again"
        save_check(self._source.paths.state, title, warning)

    def _record_success(self, restorable: frozenset[SessionId]) -> None:
        """Also count the sessions that were withdrawn while the destination's disk was not mounted."""
        state = self._source.paths.state
        save_check(state, self._store.title, None)
        if (receipt := load_receipt(state, self._store.title)) is not None:
            save_receipt(state, replace(receipt, complete=restorable & receipt.present))

    def _restorable(self, copied: Reader, records: RestoredRecords) -> frozenset[SessionId]:
        """Return the complete sessions. Report the others, unless a fault explains them."""
        if not self._faults.count and (lacking := self._lacking(copied, records)):
            count = format_count(len(lacking), "session has", "sessions have")
            self._faults.add(f"{count} lost records or a chunk of the wrong size")
        return complete_sessions(copied, self._locator.is_intact)

    def _lacking(self, copied: Reader, records: RestoredRecords) -> set[SessionId]:
        """Return the sessions that should be complete and are not."""
        if not records.with_recordings:
            return set()
        closed = sessions_in(copied, "manifests") - sessions_in(copied, DELETIONS)
        return closed - complete_sessions(copied, self._locator.is_intact)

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

    def _compare(
        self, copied: Reader, records: RestoredRecords, *, whole: bool, progress: ProgressCallback
    ) -> RestoreTestResult:
        at = records.copy.at
        locator = self._locator
        count = copied.count("sessions")
        stored = absent = done = total = 0
        for file, _ in chunks_in(copied):
            size = locator.size(file)
            stored = stored + (size is not None)
            absent = absent + (size is None)
            total = total + (size or 0)
        kept = (loaded for session in sessions(copied) if (loaded := load(copied, session)) is not None)

        def read(chunk: Chunk) -> bytes | None:
            return self._read(chunk.file, chunk.name, is_reported=False)  # the full pass reports it

        def has(chunk: Chunk) -> bool:
            return locator.size(chunk.file) is not None

        tried = check_exported_keys(at, self._store.title, self._opened.secrets, self._held, kept, read, has)
        faults = (*tried.faults, *report_missing_chunks(records, stored, absent))
        whole = whole or bool(faults or locator.damaged or self._damaged or self._lacking(copied, records))
        for fault in faults:
            self._faults.add(fault)
        if absent and not records.with_recordings and self._source.needs_recordings:
            self._faults.add(
                f"{format_count(absent, 'chunk')} of recordings left out of this backup: "
                "include them with --chunks, or with chunks = true under [backup]"
            )
        opened = 0 if whole else tried.opened
        for data in as_finished(lambda chunk: self._read(*chunk), chunks_in(copied) if whole else ()):
            opened += data is not None
            progress(done := done + len(data or b""), total)
        since = self._compare_with_local(copied)
        deleted = sessions_in(copied, DELETIONS) & sessions_in(copied, "sessions")
        return RestoreTestResult(at, count, since, opened, absent, (), len(deleted), stored)

    def _compare_with_local(self, copied: Reader) -> int:
        """Report records that differ from this node's, and return the number of sessions that only this node has."""
        local = self._source.sessions.records
        if not has_store(local.store):
            return 0
        with open_for_reading(local) as ours:
            if any(ours.get(table, key) != value for table in FIXED for key, value in copied.scan(table)):
                self._faults.add("the snapshot's session records differ from those of this node")
            return max(0, ours.count("sessions") - copied.count("sessions"))

    def _read(self, file: Digest, title: str, *, is_reported: bool = True) -> bytes | None:
        """Fetch a sealed chunk; return None if it is absent or damaged."""
        for series, _ in self._locator.locate(file):
            name = series.chunk(file)
            try:
                return series.get(self._store, name)
            except (ObjectNotFoundError, ObjectChangedError) as error:
                self._locator.damaged.add(file)
                if is_reported:
                    self._report(
                        error
                        if isinstance(error, ObjectChangedError)
                        else ObjectChangedError(name, self._store.title, "is gone"),
                        title,
                    )
                break
        return None

    def _report(self, error: ObjectChangedError, title: str) -> None:
        self._faults.add(f"{title}: {error}")
        self._damaged.add(error.name)
