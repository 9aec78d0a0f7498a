"""Restoring a data directory from a snapshot. The restore test uses the same code.

The vault and the version file are written last, so the directory is not a valid data directory until the restore is
complete. Until then a marker file names the snapshot, and restoring into the same directory again resumes.
"""

import os
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cache, partial
from itertools import islice
from mmap import mmap
from pathlib import Path
from typing import Final

import trio

from consensus.encoding import MalformedError
from consensus.ids import Digest, SessionId
from consensus.records import unpack
from node.alerts import Alert, Severity, load_alerts, queue_alert
from node.alerts.state import HEALTH_STATE
from node.backup.deletions.restorable_rows import RestorableSnapshot, read_for_restore
from node.backup.restores.revived import describe_revived, end_logins, read_files
from node.backup.restores.target import check_vault, prepare_target
from node.backup.runs.recordings import FaultReport
from node.backup.storage.contents import FILE, RECORD, path_from_key, split_record_key
from node.backup.storage.inventory import END, WITH_RECORDINGS, read_origin
from node.backup.storage.listing import list_chunks
from node.backup.storage.locks import DestinationLocks
from node.backup.storage.snapshots import (
    RestoreChoice,
    SnapshotCatalog,
    StoredSnapshot,
    choose,
    read_catalog,
    snapshot_id,
)
from node.backup.storage.vaults import OpenedSeries
from node.backup.storage.workers import ProgressCallback, as_finished
from node.backup_destinations.cache import DAMAGED, DestinationCache
from node.backup_destinations.marker import DestinationKey, register
from node.backup_destinations.paths import BackupPaths
from node.backup_destinations.receipts import BackupReceipt
from node.backup_destinations.registry import write_receipt
from node.backup_destinations.repository import HomeCopy, ObjectChangedError, SnapshotSeries
from node.exits import UnavailableError, UsageError, reason
from node.home.data_directory import Home, default_path
from node.home.trial_restore import UnansweredRestore, answer_trial, begin_trial
from node.objectstore.backends import ObjectStore
from node.objectstore.errors import ObjectNotFoundError
from node.sessions.deletions.queries import DELETIONS
from node.sessions.keys.key_export import era_keys
from node.sessions.open_home import open_store
from node.sessions.records import Row, opened_at, sessions_in, sessions_missing_records
from node.sessions.storage.tiers import chunks_of
from node.store import Put
from node.store.chunks.files import ChunkFiles
from node.store.chunks.tiers import TieredChunks
from node.store.reading import Reader, has_store, read_only
from node.text.console import format_count, format_time
from node.wallet.eras import write
from node.wallet.vault import Secrets
from pipeline import durable
from pipeline.clock import wall_ms
from pipeline.sealing.seal import RecordKey
from pipeline.sealing.sealed_file import OVERHEAD, PLAIN_BYTES_MAX
from pipeline.stores import NoSpaceError

BATCH: Final = 1000
SEALED_BYTES_MAX: Final = PLAIN_BYTES_MAX + OVERHEAD


@dataclass(frozen=True, slots=True)
class BackupRestoreResult:
    """The result of a restore."""

    sessions: int
    chunks: int
    """The number of sealed chunks that are now in the data directory."""
    absent: int
    """Chunks that the destination does not have: other nodes may have them."""
    faults: tuple[str, ...]
    """Chunks that are damaged at the destination, or missing although the snapshot should include them."""
    warnings: tuple[str, ...] = ()
    """The reasons why deleted sessions may have come back."""
    deleted: int = 0
    """The number of `sessions` of which only the signed records remain."""
    revived: tuple[str, ...] = ()
    """What has come back and may have been revoked since, each with the way to revoke it again."""


@dataclass(frozen=True, slots=True)
class RestoredRecords:
    """The result of `restore_records`."""

    copy: HomeCopy
    version: bytes
    """The content of the data directory's version file, which is written last."""
    with_recordings: bool
    source: RestorableSnapshot


class ChunkLocator:
    """A lookup of chunks at a destination under any master key. A series is listed when it is first needed."""

    def __init__(self, backend: ObjectStore, secrets: Secrets) -> None:
        self._series = SnapshotSeries.all_of(secrets)
        self._table = cache(partial(list_chunks, store=backend))
        self.damaged = set[Digest]()
        """The chunks that a caller has failed to read."""

    def locate(self, file: Digest) -> Iterator[tuple[SnapshotSeries, int]]:
        """Yield each backup series (one per master key) that has this chunk, newest first, with its stored size."""
        for series in self._series:
            if (size := self._table(series).get(series.chunk_id(file))) is not None:
                yield series, size

    def is_intact(self, file: Digest, size: int) -> bool:
        """Return whether a chunk of this size is stored whole and is not known to be damaged."""
        return file not in self.damaged and any(stored == size + RecordKey.OVERHEAD for _, stored in self.locate(file))

    def complete_sessions(self, reader: Reader) -> frozenset[SessionId]:
        """Return the closed sessions that have all their records, and whose chunks are all intact."""
        chunks = ((key[0], unpack(Row, value).chunk) for key, value in reader.scan("chunks"))
        lacking = {session for session, chunk in chunks if not self.is_intact(chunk.file, chunk.size)}
        lacking.update(sessions_missing_records(reader))
        return frozenset(sessions_in(reader, "manifests")).difference(sessions_in(reader, DELETIONS), lacking)

    def size(self, file: Digest) -> int | None:
        """Return the size of a chunk's object, or None if no series has one."""
        return next((size for _, size in self.locate(file)), None)


@dataclass(frozen=True, slots=True)
class RestoreRequest:
    """What to restore. Without `snapshot` or `before`, it is the newest snapshot that has every session."""

    snapshot: str | None = None
    before: int | None = None
    chunks: bool = True
    all_here: bool = False
    """Whether to restore the recordings that were at `store.chunks_to` as well."""
    append_only: bool = False
    replaces_original: bool | None = None
    """The owner's answer. Unless it is True, the directory is a trial (node/home/trial_restore)."""
    beside: Path | None = None
    """The data directory of the command, which may be the original. Older snapshots do not name theirs."""


def restore_home(
    target: Home,
    opened: OpenedSeries,
    store: ObjectStore,
    request: RestoreRequest,
    warn: Callable[[str], None],
    progress: Callable[[int, int], None],
) -> tuple[RestoreChoice, BackupRestoreResult]:
    """Choose a snapshot and restore it. Doubts about the choice go to `warn` first. Raises CommandError."""
    locks = DestinationLocks(store, DestinationKey.of(opened.secrets), None, append_only=request.append_only)
    with locks.reading(target.path):
        try:
            catalog = read_catalog(store, opened.secrets, warn)
            choice = _choice(request, catalog, target)
            for warning in (*choice.warnings, *(f"incomplete: {fault}" for fault in choice.faults)):
                warn(warning)
            snapshot = choice.snapshot
            restored = restore(
                target,
                opened,
                store,
                snapshot.name,
                progress,
                chunks=request.chunks,
                all_here=request.all_here,
                unanswered=_describe_restore(catalog, snapshot, request),
                replaces_original=request.replaces_original,
                append_only=request.append_only,
            )
        except ObjectChangedError:
            warn("a snapshot is damaged: choose another from `lucid-node backup list` with --snapshot")
            raise
        newest = next(reversed(catalog.readable.values()))
        revived = describe_revived(target, None if newest.name == snapshot.name else read_files(store, newest))
    for warning in restored.warnings:
        warn(warning)
    # The alert has no names, because its webhook may be one of the things that were revoked.
    message = (
        f"this node was restored from its backup of {format_time(snapshot.copy.at)} at {store.title}: "
        f"repeat any later change to its {', '.join(revived)}"
    )
    queue_alert(target, Alert("HomeRestored", message, Severity.INFO))
    return choice, replace(restored, revived=tuple(revived.values()))


def _describe_restore(catalog: SnapshotCatalog, snapshot: StoredSnapshot, request: RestoreRequest) -> UnansweredRestore:
    """Return what is needed later to find out whether the original is still in use."""
    newest = next(reversed(catalog.readable.values()))
    originals = {read_origin(catalog.store, each.series, each.copy).path for each in (snapshot, newest)}
    originals.add(str(request.beside or ""))
    with suppress(UsageError):  # a service's user may have no home directory
        originals.add(str(default_path()))
    last_id = int(snapshot_id(catalog.names()[-1]), 16)
    return UnansweredRestore(wall_ms(), newest=last_id, originals=tuple(sorted(originals - {""})))


def _choice(request: RestoreRequest, catalog: SnapshotCatalog, target: Home) -> RestoreChoice:
    """Return the snapshot that was requested, the one that an interrupted restore started with, or the best."""
    title = catalog.store.title
    if request.snapshot is not None:
        if (name := catalog.find_by_id(request.snapshot)[-1]) in catalog.damaged:
            raise ObjectChangedError(name, title)
        return _requested(catalog, name)
    if request.before is not None:
        if earlier := [snapshot for snapshot in catalog.readable.values() if snapshot.copy.at < request.before]:
            return _requested(catalog, earlier[-1].name)
        raise UnavailableError(
            f"{title} has no snapshot from before that date: `lucid-node backup list` shows the available ones"
        )
    choice = choose(catalog)
    begun = target.restoring.read_text(encoding="utf-8", errors="replace") if target.restoring.exists() else ""
    started = catalog.readable.get(begun)
    if started is not None and started != choice.snapshot:
        return RestoreChoice(
            started, choice.faults, [f"resuming {started.title}, although {choice.snapshot.title} exists"]
        )
    return choice


def _requested(catalog: SnapshotCatalog, name: str) -> RestoreChoice:
    warning = "this is not the newest snapshot: later legal holds apply, but not later sessions, labels and notes"
    return RestoreChoice(catalog.readable[name], warnings=[] if name == catalog.names()[-1] else [warning])


def restore(
    home: Home,
    opened: OpenedSeries,
    backend: ObjectStore,
    copy: str,
    progress: ProgressCallback,
    *,
    chunks: bool = True,
    all_here: bool = False,
    unanswered: UnansweredRestore | None = None,
    replaces_original: bool | None = None,
    append_only: bool = False,
) -> BackupRestoreResult:
    """Restore a snapshot into a data directory, or resume an interrupted restore.

    With `all_here`, chunks that had been offloaded are also restored to the local disk. Raises UsageError,
    UnavailableError, and ObjectChangedError if the snapshot is damaged.
    """
    try:
        check_vault(home, opened)
        imported = (
            era_keys(home, opened.secrets.identity).secrets if home.version.exists() and home.eras.exists() else None
        )
        records = restore_records(home, opened.secrets, backend, copy)
        locator = ChunkLocator(backend, opened.secrets)
        receipt = BackupReceipt(
            backend.title, records.copy.at, append_only=append_only, with_recordings=records.with_recordings
        )
        result = BackupRestoreResult(0, 0, 0, ())
        last_started = 0
        if has_store(home.store):
            with read_only(home.store) as reader:
                if chunks:
                    result = _fetch_chunks(
                        chunks_of(home), reader, locator, backend, records, progress, all_here=all_here
                    )
                present = frozenset(sessions_in(reader, "sessions") - sessions_in(reader, DELETIONS))
                count = reader.count("sessions")
                last_started = max((opened_at(opening) for _, opening in reader.scan("sessions")), default=0)
                lost = sorted(f"records of session {one.hex()} are lost" for one in sessions_missing_records(reader))
                result = replace(result, sessions=count, deleted=count - len(present), faults=(*result.faults, *lost))
                receipt = replace(receipt, complete=locator.complete_sessions(reader), present=present)
        known = DestinationCache(BackupPaths.of(home), backend)
        # The settings may name this destination, and its first automatic backup must not fill an empty mount point.
        register(known, opened.secrets)
        write_receipt(BackupPaths.of(home), backend, replace(receipt, key=known.key))
        damaged = (series.chunk(file) for file in locator.damaged for series, _ in locator.locate(file))
        known.save_note(DAMAGED, sorted(damaged))
        known.inherit(records.source.earlier)
        _drop_old_problems(home)
        end_logins(home)
        _sync_small_files(home.path)
        # The node may have signed since the snapshot, even if that has no era keys, so it listens before it votes.
        eras = era_keys(home, opened.secrets.identity).secrets
        if imported is not None and imported.era > eras.era:
            eras = imported
        write(home.eras, opened.secrets.identity, replace(eras, has_signed=True))
        begin_trial(
            home.backups, replace(unanswered or UnansweredRestore(), destination=known.key, last_started=last_started)
        )
        # A usable directory cannot be restored again, so it must have the answer by then.
        answer_trial(home.backups, replaces_original=replaces_original)
        durable.replace(home.vault, opened.vault)
        if opened.is_stored:  # a vault that is newer than every backup counts as not backed up
            os.utime(home.vault, ns=(receipt.made * 1_000_000,) * 2)
        durable.replace(home.version, records.version, 0o644)
        durable.remove(home.restoring)
    except NoSpaceError as error:
        raise UnavailableError(str(error)) from error
    except OSError as error:
        raise UnavailableError(f"{error.filename or home.path} cannot be written: {reason(error)}") from error
    warnings = [*records.source.warnings]
    if count := len(records.source.unconfirmed):
        warnings.append(
            f"{format_count(count, 'session was', 'sessions were')} deleted only in a restored copy: the original, or "
            "one of its snapshots in `lucid-node backup list`, may have what is missing"
        )
    return replace(result, warnings=tuple(warnings))


def _drop_old_problems(home: Home) -> None:
    """Remove the last health check and the undelivered alerts, which are about the computer that made the backup."""
    (home.path / HEALTH_STATE.pattern).unlink(missing_ok=True)
    for pending in load_alerts(home, "json"):
        pending.file.unlink(missing_ok=True)


def restore_records(home: Home, secrets: Secrets, backend: ObjectStore, name: str) -> RestoredRecords:
    """Write a snapshot's records and small files into an empty directory. Raises as `restore` does, and OSError."""
    prepare_target(home, name)
    try:
        source = read_for_restore(backend, secrets, name)
        if home.chunks.exists():  # from an earlier attempt
            files = ChunkFiles(home.chunks)
            for file in source.deleted_files:
                files.delete(file)
        return RestoredRecords(source.copy, *_fill(home, source.rows), source)
    except (MalformedError, ValueError) as error:
        raise UnavailableError(
            f"this snapshot was written by a newer lucid-node ({error}): update this program"
        ) from error


def _fill(home: Home, contents: Iterable[tuple[bytes, bytes]]) -> tuple[bytes, bool]:
    """Write a snapshot's files and records. Return the layout version, and whether recordings were backed up."""
    version = b""
    with_recordings = False

    def rows() -> Iterator[Put]:
        nonlocal version, with_recordings
        for key, value in contents:
            if key.startswith(RECORD):
                yield Put(*split_record_key(key), value)
            elif key.startswith(FILE) and (path := path_from_key(home.path, key)) != home.version:
                _write_small_file(home.path, path, value)
            elif key.startswith(FILE):
                version = value
            elif key == END:
                with_recordings = value == WITH_RECORDINGS

    async def commit() -> None:
        values = rows()
        if not (batch := list(islice(values, BATCH))):
            return
        async with open_store(home) as store:
            while batch:
                await store.commit(batch)
                batch = await trio.to_thread.run_sync(lambda: list(islice(values, BATCH)))

    trio.run(commit)
    return version, with_recordings


def create_parents(root: Path, path: Path) -> None:
    """Create the private directories between a data directory and one of its files."""
    if not path.parent.is_dir():
        for folder in reversed(path.relative_to(root).parents):
            (root / folder).mkdir(mode=0o700, exist_ok=True)


def _write_small_file(root: Path, path: Path, data: bytes) -> None:
    """Write without waiting for the disk: a resumed restore writes all of these again, and there can be a million."""
    create_parents(root, path)
    with open(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o600), "wb") as file:
        file.write(data)


def _sync_small_files(root: Path) -> None:
    """Flush the data directory's filesystem once, instead of each file."""
    import ctypes  # Python has no syncfs

    folder = os.open(root, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        if ctypes.CDLL(None, use_errno=True).syncfs(folder) != 0:
            raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    finally:
        os.close(folder)


def _fetch_chunks(
    files: TieredChunks,
    reader: Reader,
    locator: ChunkLocator,
    backend: ObjectStore,
    records: RestoredRecords,
    progress: ProgressCallback,
    *,
    all_here: bool,
) -> BackupRestoreResult:
    """Fetch the sealed chunks that are not stored locally yet."""
    faults = FaultReport()
    idle = list[mmap]()  # page-aligned buffers, from which chunks are written to disk without another copy

    def is_here(file: Digest) -> bool:
        return files.path(file).exists() if all_here else files.has(file)

    def fetch(chunk: tuple[Digest, str]) -> tuple[int, str]:
        (file, title) = chunk
        fault = ""
        room = idle.pop() if idle else mmap(-1, SEALED_BYTES_MAX)
        try:
            for series, size in locator.locate(file):
                try:
                    with memoryview(room) as whole, series.get_into(backend, series.chunk(file), whole) as data:
                        files.put(file, data)
                        return size, ""
                except (ObjectNotFoundError, ObjectChangedError) as error:
                    fault = f"{title}: {error}"
        finally:
            idle.append(room)
        locator.damaged.add(file)
        return 0, fault

    count = stored = absent = done = total = 0
    for file, _ in chunks_in(reader):
        size = locator.size(file)
        has = is_here(file)
        count = count + 1
        stored = stored + (size is not None)
        absent = absent + (size is None and not has)
        total += 0 if has else size or 0
    todo = (chunk for chunk in chunks_in(reader) if locator.size(chunk[0]) is not None and not is_here(chunk[0]))
    for size, fault in as_finished(fetch, todo):
        if fault:
            faults.add(fault)
        progress(done := done + size, total)
    return BackupRestoreResult(
        0, count - absent - faults.count, absent, (*faults.messages(), *report_missing_chunks(records, stored, absent))
    )


def report_missing_chunks(records: RestoredRecords, stored: int, absent: int) -> list[str]:
    """Report chunks that the snapshot should include but that are missing at the destination."""
    missing = absent if records.with_recordings else min(absent, records.copy.chunks - stored)
    return [f"{format_count(missing, 'chunk')} of this snapshot missing at the destination"] if missing > 0 else []


def chunks_in(reader: Reader) -> Iterator[tuple[Digest, str]]:
    """Yield the file digest and display name of each chunk whose session is not deleted."""
    deleted = {key[0] for key, _ in reader.scan(DELETIONS)}
    for key, value in reader.scan("chunks"):
        if key[0] not in deleted:
            chunk = unpack(Row, value).chunk
            yield chunk.file, f"{chunk.name} of session {bytes(key[0]).hex()[:12]}"  # type: ignore[arg-type]
