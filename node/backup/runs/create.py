"""A backup run: identify and lock the destination, upload the missing data, write the snapshot, then prune.

That order makes an interruption harmless: a snapshot that can be listed is complete, and nothing that it refers to is
removed.
"""

import os
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from tempfile import TemporaryFile
from typing import BinaryIO, Final

from consensus.ids import Digest, SessionId
from consensus.records import pack
from node.backup.deletions.eraser import DestinationEraser
from node.backup.deletions.freeing import erase_without_snapshot, prune_without_snapshot
from node.backup.deletions.old_versions import note_versioning
from node.backup.deletions.prune import Pruner, compare_all
from node.backup.last_run import describe_deleted_elsewhere
from node.backup.options import BackupOptions, includes_recordings
from node.backup.restores.trial import DeclaredTrialError, check_may_back_up
from node.backup.runs.recordings import RecordingBackup
from node.backup.runs.surveys import SurveyCache
from node.backup.runs.tables import TableWriter, listing_writer
from node.backup.source import BackupSource
from node.backup.storage.contents import PieceWriter, file_key, snapshot_tables, write_files
from node.backup.storage.digests import DigestTable
from node.backup.storage.inventory import Coverage, SessionInventory
from node.backup.storage.listing import cache_chunks, cached_chunks, digest_of, list_chunks
from node.backup.storage.locks import DestinationLocks, LockedError
from node.backup.storage.origin import write_origin
from node.backup.storage.reserve import keep_reserve
from node.backup.storage.snapshots import StoredSnapshot
from node.backup.storage.vaults import store_vault
from node.backup.storage.workers import ProgressCallback, as_finished
from node.backup_destinations.cache import DAMAGED, DestinationCache, mark_old_passphrase
from node.backup_destinations.connection import refuse_empty_mount_point
from node.backup_destinations.destination import Destination
from node.backup_destinations.local_lock import BackupRunningError, backup_lock
from node.backup_destinations.marker import DestinationKey, identify
from node.backup_destinations.outcomes import save_check, update_backup_status
from node.backup_destinations.paths import BackupPaths
from node.backup_destinations.receipts import BackupReceipt
from node.backup_destinations.registry import (
    destination_files,
    expect_sessions,
    key_at,
    load_receipt,
    write_receipt,
)
from node.backup_destinations.repository import (
    OVERHEAD,
    HomeCopy,
    ObjectChangedError,
    SnapshotSeries,
    fetch_piece,
    select_retained,
)
from node.exits import CommandError, UnavailableError, reason
from node.home.trial_restore import TRIAL_NOTICE, is_trial, may_erase_elsewhere
from node.objectstore.backends import DirectoryObjectStore, ObjectStore
from node.objectstore.errors import DeleteRefusedError, DestinationFullError, ObjectNotFoundError
from node.objectstore.versions import UNTIL_EXPIRED
from node.sessions.deletions.queries import DELETIONS
from node.sessions.read_home import is_outdated, open_for_reading
from node.sessions.records import sessions_in, sessions_missing_records
from node.store.integrity import RECOVER_HINT
from node.store.reading import Reader, has_store
from node.text.console import format_count
from node.wallet.vault import Secrets
from pipeline.clock import wall_ms
from pipeline.stores import free_bytes

SPOOL_FREE_BYTES: Final = 256 << 20


class PieceUploader:
    """The uploader of a snapshot's pieces (batches of rows). `stored` lists the intact ones at the destination.

    New pieces wait in a temporary file, because the store grows for as long as its read transaction is open. If the
    data directory's disk is full or read-only they are uploaded at once: they contain keys, so they go to no other
    disk.
    """

    def __init__(
        self, paths: BackupPaths, series: SnapshotSeries, store: ObjectStore, stored: dict[str, int], stack: ExitStack
    ) -> None:
        self._root = paths.root
        self._series = series
        self._store = store
        self.stored = stored
        self._spool: BinaryIO | None = None
        with suppress(OSError):
            self._spool = stack.enter_context(TemporaryFile(buffering=0, dir=paths.state))  # noqa: SIM115 - the stack closes it
        self._waiting = dict[str, tuple[int, int]]()
        """The offset and length of each spooled piece."""
        self.uploaded = dict[str, int]()
        self.digests = list[Digest]()
        self.size = 0

    def add(self, piece: bytes) -> None:
        """Add a batch of rows to the snapshot, and queue it for upload unless the destination has it."""
        self.digests.append(digest := self._series.piece(piece))
        self.size += len(piece)
        name = self._series.object_of(digest)
        if self.stored.get(name) == len(piece) + OVERHEAD or name in self._waiting or name in self.uploaded:
            return
        with suppress(OSError):
            if self._spool is not None and free_bytes(self._root) >= SPOOL_FREE_BYTES + len(piece):
                offset = self._spool.tell()
                if self._spool.write(piece) == len(piece):
                    self._waiting[name] = offset, len(piece)
                    return
        self.uploaded[name] = self._series.put(self._store, name, piece)

    def reuse(self, pieces: dict[str, int]) -> bool:
        """Add pieces by their hexadecimal digests and sizes, and return True, if the destination has them all."""
        sizes = {Digest(bytes.fromhex(digest)): size for digest, size in pieces.items()}
        if any(self.stored.get(self._series.object_of(digest)) != size + OVERHEAD for digest, size in sizes.items()):
            return False
        self.digests += sizes
        self.size += sum(sizes.values())
        return True

    @property
    def pending_bytes(self) -> int:
        """The bytes that `upload` will send."""
        return sum(length + OVERHEAD for _, length in self._waiting.values())

    def upload(self) -> Iterator[int]:
        """Upload the spooled pieces and yield their sizes. Then check that the destination lists all new pieces."""
        for name, size in as_finished(self._upload, self._waiting):
            self.uploaded[name] = size
            yield size
        if self.uploaded:
            self.stored = self._series.objects(self._store, "pieces")
            if any(self.stored.get(name) != size for name, size in self.uploaded.items()):
                raise UnavailableError(f"{self._store.title} does not list the records that were just stored there")

    def _upload(self, name: str) -> tuple[str, int]:
        assert self._spool is not None
        offset, length = self._waiting[name]
        piece = os.pread(self._spool.fileno(), length, offset)
        if self._series.object_of(self._series.piece(piece)) != name:
            raise UnavailableError(f"the disk of {self._root} returns other data than was written: check `dmesg`")
        return name, self._series.put(self._store, name, piece)


@dataclass(frozen=True, slots=True)
class BackupResult:
    """The result of a backup."""

    copy: HomeCopy
    name: str
    sent: int
    """The number of bytes uploaded."""
    left_out: int
    """The size in bytes of the local sealed chunks that were not backed up."""
    removed: int
    """The number of objects removed from the destination."""
    faults: tuple[str, ...]
    """One message for each item that should be in the snapshot but is missing."""
    warnings: tuple[str, ...]
    """Problems that do not make the snapshot incomplete."""
    closed: int
    """The number of sessions in the snapshot that have ended and are not deleted."""
    unfinished: int
    """The number of those that have not ended."""
    destination: Destination


def back_up(
    source: BackupSource, secrets: Secrets, store: ObjectStore, options: BackupOptions, progress: ProgressCallback
) -> BackupResult:
    """Back up a data directory, whether or not its node is running.

    Raises UnavailableError, UsageError, CheckFailedError, OSError.
    """
    paths = source.paths
    stored = source.sessions.records
    known = DestinationCache(paths, store)
    locks = DestinationLocks(store, DestinationKey.of(secrets), known, append_only=options.append_only)
    with backup_lock(paths), ExitStack() as stack:
        # `open_for_reading` refuses a data directory whose store is gone while its redo log can still restore it.
        has_records = has_store(stored.store) or stored.redo.exists()
        reader = stack.enter_context(open_for_reading(stored)) if has_records else None
        if options.init:
            refuse_empty_mount_point(paths, store)
        warnings = identify(known, secrets, init=options.init)
        stack.enter_context(locks.writing())
        new_eraser = partial(DestinationEraser, store, secrets, reader, known, locks)
        may_free = not options.append_only and may_erase_elsewhere(paths.state)

        def attempt() -> BackupResult:
            """Back up. On a full destination, free what can be freed before raising the error."""
            run = _BackupRun(source, new_eraser(), known, locks, options)
            try:
                return run.run(reader, stack, progress)
            except DestinationFullError:
                if not may_free:
                    raise
                with suppress(DeleteRefusedError, LockedError):  # the full disk is the failure to report
                    prune_without_snapshot(new_eraser().catalog, locks, run.expendable(), reader)
                    erase_without_snapshot(paths.state, new_eraser(), known)
                raise

        try:
            made = attempt()
        except DestinationFullError:
            if not may_free:
                raise
            made = attempt()
    note_versioning(store, known)  # the answer to the lock's removal may be the only sign
    return replace(made, warnings=(*warnings, *made.warnings))


class _BackupRun:
    """One backup, under the destination's write lock."""

    def __init__(
        self,
        source: BackupSource,
        eraser: DestinationEraser,
        known: DestinationCache,
        locks: DestinationLocks,
        options: BackupOptions,
    ) -> None:
        self._source = source
        self._paths = source.paths
        self._eraser = eraser
        self._catalog = catalog = eraser.catalog
        self._has_network = source.sessions.network_file.exists()
        self._known = known
        self._locks = locks
        self._options = options
        self._store = catalog.store
        self._series = catalog.series[0]
        self._deleted = eraser.deleted()
        self._deleted_elsewhere = frozenset[SessionId]()
        self._at = wall_ms()
        self._may_erase = may_erase_elsewhere(self._paths.state)
        self._broken = set[SessionId]()
        self._file_problems = list[str]()
        """The reasons why an older snapshot may have the only intact copy of a small file."""
        self._surveys = SurveyCache(known)
        self._archives = dict[str, int]()
        self._is_listing_cached = False
        self._has_collected = False
        self._faults = list[str]()
        self._warnings = list[str]()
        self._retired = set(known.read_note("retired"))
        """The series of former master keys that have been removed completely and are no longer listed."""

    def run(self, reader: Reader | None, stack: ExitStack, progress: ProgressCallback) -> BackupResult:
        series = self._series
        store = self._store
        catalog = self._catalog
        check_may_back_up(self._paths.state, self._eraser, self._known)
        listed, chunks = cached_chunks(series, store, self._known, self._listing_key(), self._at)
        self._is_listing_cached = listed != self._at
        pieces = series.objects(store, "pieces")
        formers = [former for former in catalog.series[1:] if former.name not in self._retired or catalog.names(former)]
        stored = {series: chunks} | {former: list_chunks(former, store) for former in formers}
        receipt = load_receipt(self._paths.state, self._known.key)
        if self._options.chunks is None:
            wanted = includes_recordings(receipt, has_network=self._has_network, has_chunks=any(stored.values()))
            self._options = replace(self._options, chunks=wanted)
        damaged = self._recheck_damaged(pieces, stored)
        uploader = PieceUploader(self._paths, series, store, pieces, stack)
        inventory, recordings, inventory_pieces = self._collect(reader, uploader, stored)
        self._has_collected = True
        present = self._note_upload(receipt, inventory)
        if not self._options.append_only:
            keep_reserve(store, uploader.size)
        sent = self._upload(uploader, recordings, progress)
        for replaced in uploader.uploaded.keys() & damaged:  # a repair counts only if it can be read back
            fetch_piece(series, store, replaced)
        has_vault = store_vault(series, store, self._source.vault.read_bytes())
        mark_old_passphrase(self._paths.state, self._known.key, is_old=False)
        copy = HomeCopy(self._at, len(inventory.sessions), recordings.present, uploader.size, tuple(uploader.digests))
        # Applying a deletion to a snapshot subtracts the session's chunks, so the stored count includes them.
        omitted = recordings.count_chunks(self._deleted_elsewhere)
        name = self._write_snapshot(replace(copy, chunks=copy.chunks + omitted), formers)
        if self._may_erase:
            self._eraser.announce(append_only=self._options.append_only, fresh=name)
        elif is_trial(self._paths.state):
            self._warnings.append(TRIAL_NOTICE)
        pruner = Pruner(catalog, Coverage(store, inventory, series, copy, inventory_pieces), self._locks)
        self._prune(pruner, name, uploader.stored, recordings, has_vault=has_vault)
        for object_name in pruner.damaged:
            chunks.discard(digest_of(object_name))
            self._faults.append(f"{object_name} cannot be read back from {store.title}: run the backup again")
        self._write_receipt(inventory, recordings, present)
        still = [
            object_name
            for object_name in damaged
            if object_name not in uploader.uploaded and not chunks.get(digest_of(object_name))
        ]
        self._known.save_note(DAMAGED, sorted({*still, *pruner.damaged}))
        self._known.forget_others(catalog.readable)
        cache_chunks(series, store, self._known, self._listing_key(), listed, chunks)
        if not pruner.damaged and (survey := recordings.reusable(self._archives, wanted=bool(self._options.chunks))):
            self._surveys.save(stored, survey)
        left_out = 0 if self._options.chunks else recordings.pending_bytes
        faults = (*self._faults, *recordings.faults.messages())
        warnings = (*self._warnings, *pruner.warnings)
        removed = pruner.removed + self._eraser.removed
        closed = len(inventory.closed() - self._deleted)
        unfinished = len(inventory.sessions.keys() - self._deleted - self._broken) - closed
        if not faults and (self._options.chunks or not still):
            save_check(self._paths.state, self._known.key, None)
        return BackupResult(
            copy, name, sent, left_out, removed, faults, warnings, closed, unfinished, self._known.destination
        )

    def _listing_key(self) -> list[str]:
        """Return the names that change whenever another machine adds or removes chunks."""
        return [*self._catalog.names(), *self._eraser.stored.names]

    def _note_upload(self, receipt: BackupReceipt | None, inventory: SessionInventory) -> frozenset[SessionId]:
        """Record and return the sessions that may be at the destination, even if this run is interrupted."""
        present = frozenset(map(SessionId, inventory.sessions))
        if receipt is None:
            return present if self._catalog.names() else present - self._deleted
        return expect_sessions(self._paths.state, receipt, present - self._deleted)

    def _write_receipt(
        self, inventory: SessionInventory, recordings: RecordingBackup, present: frozenset[SessionId]
    ) -> None:
        receipt = BackupReceipt(
            self._known.key,
            self._at,
            append_only=self._options.append_only,
            with_recordings=bool(self._options.chunks),
            complete=inventory.closed().difference(recordings.incomplete, self._eraser.deleted()),
            present=present - self._eraser.erased,
            deleted_elsewhere=self._deleted_elsewhere,
        )
        write_receipt(self._paths, self._store, receipt)

    def _recheck_damaged(self, pieces: dict[str, int], stored: dict[SnapshotSeries, DigestTable]) -> list[str]:
        """Read the objects that a restore test reported. Unlist and return those that are still damaged."""
        damaged = []
        for name in self._known.read_note(DAMAGED):
            series = next((series for series in stored if name.startswith(f"{series.name}/")), None)
            if series is None:
                continue
            is_chunk = name.startswith(series.prefix("chunks"))
            with suppress(ObjectNotFoundError, ObjectChangedError):
                if self._options.chunks or not is_chunk:
                    series.get(self._store, name)
                    continue
            if name in self._catalog.readable:  # from the cache
                series.put(self._store, name, pack(self._catalog.readable[name].copy))
            elif name in self._eraser.stored.names and name not in self._eraser.stored.damaged:
                series.put(self._store, name, self._known.read_immutable(series, name))
            elif name in pieces:
                damaged.append(name)
                del pieces[name]
            elif is_chunk and digest_of(name) in stored[series]:
                damaged.append(name)
                stored[series].put(digest_of(name), 0)  # no chunk has this size, and a deletion still finds it
        return damaged

    def _check_redo_log(self, reader: Reader) -> None:
        paths = self._source.sessions.records
        try:
            if is_outdated(paths, reader):
                self._faults.append(
                    f"the newest records, because {paths.store} is older than its redo log: {RECOVER_HINT}"
                )
        except OSError as error:  # a failing disk is when the rest is needed most
            self._faults.append(f"any newer records in {paths.redo}, which cannot be read: {reason(error)}")

    def _write_files(self, pieces: PieceWriter, excluded: set[Path]) -> None:
        """Damaged files are stored too: a restored node must refuse what they guard, which their absence may permit."""
        root, checks = self._paths.root, self._source.checks
        faults = write_files(root, pieces, excluded)
        faults += (f"an intact copy of {file}: `lucid-node doctor` has the remedy" for file in checks.damaged(root))
        losses = [*checks.lost(root)]
        self._faults += faults
        self._warnings += losses
        self._file_problems = [*faults, *losses]
        if self._file_problems and self._catalog.names():
            self._warnings.append(
                "all earlier snapshots are kept while files are damaged or missing: choose one from "
                "`lucid-node backup list`, and copy them from `lucid-node backup restore DIR --snapshot ID`"
            )

    def _collect(
        self, reader: Reader | None, uploader: PieceUploader, stored: dict[SnapshotSeries, DigestTable]
    ) -> tuple[SessionInventory, RecordingBackup, int]:
        """Split the records and small files into batches for upload, and find the recordings that need uploading.

        The last result is the number of pieces in the inventory.
        """
        local = self._source.sessions
        options = self._options
        pieces = PieceWriter(uploader.add)
        inventory = SessionInventory()
        excluded = {*self._source.excluded, Path(self._store.title)}  # the destination may be in the data directory
        for file, data in destination_files(self._paths.state):
            pieces.add(file_key(self._paths.root, file), data)
        # Read journals before records, so that a chunk sealed in between appears in at least one of them.
        self._write_files(pieces, excluded)
        if reader is not None:
            self._check_redo_log(reader)
            tables = TableWriter(self._known, local.records.redo, uploader, self._at)
            tables.write(reader, snapshot_tables(chain=options.chain), inventory, self._surveys)
        files = local.open_chunks()
        recordings = RecordingBackup(self._paths, files, local.journals, reader, self._store, stored, self._deleted)
        self._surveys.add_files(files.directories)
        self._surveys.add_selection(self._deleted, wanted=bool(options.chunks))
        if (saved := self._surveys.load(stored)) and uploader.reuse(saved.archives):
            recordings.reuse(saved)
        else:
            self._survey(reader, uploader, recordings, inventory)
        if elsewhere := self._deleted.intersection(inventory.sessions) - sessions_in(reader, DELETIONS):
            self._deleted_elsewhere = frozenset(elsewhere)
            self._warnings.append(describe_deleted_elsewhere(self._store.title, elsewhere))
        if options.chunks:
            self._faults += recordings.storage_faults()
        if recordings.only_there:
            count = format_count(recordings.only_there, "chunk is", "chunks are")
            self._warnings.append(f"{count} in the backup but missing from this node: `lucid-node scrub` shows which")
        count_before = len(uploader.digests)
        write_origin(pieces, is_trial=is_trial(self._paths.state))
        inventory.write(pieces, with_recordings=bool(options.chunks))
        uploader.digests[:] = uploader.digests[count_before:] + uploader.digests[:count_before]
        return inventory, recordings, len(uploader.digests) - count_before

    def _survey(
        self, reader: Reader | None, uploader: PieceUploader, recordings: RecordingBackup, inventory: SessionInventory
    ) -> None:
        """Compare every chunk with the destination, look for lost records, and add the metadata archives."""
        recordings.survey(inventory.sessions, wanted=bool(self._options.chunks), has_network=self._has_network)
        self._broken = set() if reader is None else sessions_missing_records(reader).intersection(inventory.sessions)
        for session in sorted(self._broken):
            inventory.sessions[session] = b""  # as if open, so that no snapshot with all its records is pruned
            recordings.faults.add(f"records of session {session.hex()} are lost: restore an earlier snapshot")
        recordings.write_metadata_archives(listing_writer(uploader, self._archives))

    def _upload(self, uploader: PieceUploader, recordings: RecordingBackup, progress: ProgressCallback) -> int:
        """Upload the missing records and recordings, and return the number of bytes stored."""
        total = uploader.pending_bytes + (recordings.pending_bytes if self._options.chunks else 0)
        done = sent = 0
        for size in uploader.upload():
            progress(done := done + size, total)
        for size, is_stored in recordings.upload() if self._options.chunks else ():
            sent += size if is_stored else 0
            progress(done := done + size, total)
        return sent + sum(uploader.uploaded.values())

    def _write_snapshot(self, copy: HomeCopy, formers: list[SnapshotSeries]) -> str:
        series = self._series
        store = self._store
        catalog = self._catalog
        previous = self._known.read_note("covered")[:1]
        if previous and previous[0] not in catalog.names():
            self._warnings.append(f"the last snapshot that this node wrote is gone from {store.title}")
        for former in formers:
            if catalog.names(former) and not store.names(former.rotated):
                former.put(store, former.rotated, b"")
        self._locks.confirm()
        name = series.write(store, copy, "".join(catalog.names()[-1:]))
        self._known.claim([name])
        self._known.save_snapshot(name, copy)
        catalog.readable[name] = StoredSnapshot(series, name, copy)
        return name

    def _prune(
        self, pruner: Pruner, newest: str, pieces: dict[str, int], recordings: RecordingBackup, *, has_vault: bool
    ) -> None:
        """Compare the older snapshots with the new one, and remove what is provably not needed."""
        covered, faults, warnings = compare_all(self._catalog, pruner.coverage, self._known.read_note("covered"))
        self._known.save_note("covered", [newest, *sorted(covered - {newest})])
        self._faults += faults
        self._warnings += warnings
        try:
            if self._may_erase and not self._options.append_only:
                self._locks.confirm()
                self._remove(pruner, covered, pieces, recordings, has_vault=has_vault)
        except DeleteRefusedError as error:
            self._warnings.append(
                f"the snapshot is complete, but old data was kept: {error}. If that is intended, use --append-only or "
                "set append_only = true under [backup]"
            )
        except LockedError as error:
            self._warnings.append(f"old data stays at {self._store.title} until the next backup, because {error}")
        if self._eraser.obstacle:
            self._warnings.append(
                f"damaged or unknown data at {self._store.title} may hold deleted sessions: "
                f"{self._eraser.obstacle} removes it"
            )
        if versioned := self._eraser.in_old_versions:
            self._warnings.append(
                f"{format_count(len(versioned), 'deleted session')} may stay at {self._store.title} "
                f"until {UNTIL_EXPIRED}"
            )
        if held := self._eraser.held:
            self._warnings.append(
                f"{format_count(len(held), 'deleted session')} will stay at {self._store.title} while another machine "
                "has a legal hold"
            )
        elif count := recordings.count_deleted():
            self._warnings.append(
                f"{format_count(count, 'chunk')} of deleted sessions will stay at {self._store.title} until a backup "
                "may delete"
            )

    def _with_same_file_problems(self) -> set[str]:
        """Record and return the snapshots that lack the same files as the newest. They can repair nothing."""
        problems = self._series.piece(ascii(self._file_problems).encode()).hex()
        note = self._known.read_note("file-problems")
        *older, newest = self._catalog.names()
        names = {newest, *set(older).intersection(note if note[:1] == [problems] else ())}
        self._known.save_note("file-problems", [problems, *sorted(names)])
        return names

    def _expired(self) -> set[str]:
        written = self._known.written_snapshots()
        ours = {
            name: snapshot.copy
            for name, snapshot in self._catalog.readable.items()
            if name in written and snapshot.series == self._series
        }
        return ours.keys() - select_retained(ours, self._options.days, self._options.weeks, self._options.months)

    def expendable(self) -> set[str]:
        """Return the snapshots that may go although this run has failed."""
        return self._expired() if self._has_collected and not self._file_problems else set()

    def _remove(
        self, pruner: Pruner, covered: set[str], pieces: dict[str, int], recordings: RecordingBackup, *, has_vault: bool
    ) -> None:
        catalog = self._catalog
        series = self._series
        written = self._known.written_snapshots()
        expired = self._expired()
        if self._file_problems:
            expired &= self._with_same_file_problems()
        pruner.remove_snapshots(sorted(expired & covered))
        pruner.sweep(series, pieces)
        self._eraser.erase(recordings.stored if recordings.may_hold_deleted or self._eraser.is_pending else {})
        # An interrupted run leaves no cached listing.
        if isinstance(self._store, DirectoryObjectStore) and not self._is_listing_cached:
            self._store.remove_leftovers(series.name)
        for former in list(recordings.stored)[1:]:
            names = {name for name in catalog.names(former) if name in catalog.readable}
            self._retired.discard(former.name)
            if self._eraser.held or self._file_problems:  # their only copies may be under this key
                continue
            if names <= covered & written and pruner.retire(former, recordings, with_vault=has_vault):
                self._retired.add(former.name)
            elif names <= covered and not names <= written:
                self._warnings.append(
                    "the backup under a former master key was kept, because another machine wrote some of its "
                    "snapshots: "
                    "if that machine is gone, run `lucid-node backup forget --before now`"
                )
        self._known.save_note("retired", sorted(self._retired))


def back_up_and_record(
    source: BackupSource, secrets: Secrets, store: ObjectStore, options: BackupOptions, progress: ProgressCallback
) -> BackupResult:
    """Run `back_up` and record the outcome for `status` and `doctor`. Raises the same errors."""
    state, tried = source.paths.state, wall_ms()
    try:
        made = back_up(source, secrets, store, options, progress)
    except (BackupRunningError, DeclaredTrialError):
        raise
    except (CommandError, OSError) as error:
        why = reason(error) if isinstance(error, OSError) else str(error)
        update_backup_status(state, key_at(state, store.title), tried=tried, trouble=why[:2000])
        raise
    at = made.copy.at
    trouble = "; ".join(made.faults[:3])[:2000]
    update_backup_status(state, made.destination.key, made=at, tried=at, place=store.title[:4096], trouble=trouble)
    return made
