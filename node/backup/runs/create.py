"""A backup run: identify and lock the destination, then go through five phases.

    list the destination → collect the local data → upload it and write the snapshot → prune → record the result

That order makes an interruption harmless: a snapshot that can be listed is complete, and nothing that it refers to is
removed.
"""

from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from consensus.ids import Millis, SessionId
from consensus.records import pack
from node.backup.deletions.eraser import DestinationEraser, keep_reserve
from node.backup.deletions.old_versions import note_versioning
from node.backup.deletions.prune import Pruner, compare_all, prune_without_snapshot, select_retained
from node.backup.deletions.replacement import ORIGINAL_IS_BACK, mark_replacement
from node.backup.last_run import describe_deleted_elsewhere
from node.backup.options import BackupOptions, includes_recordings
from node.backup.restores.findings import save_missing_sessions
from node.backup.restores.trial import DeclaredTrialError, check_may_back_up, notice_replacement, review_origin
from node.backup.runs.pieces import PieceUploader
from node.backup.runs.recordings import RecordingBackup
from node.backup.runs.surveys import SurveyCache
from node.backup.runs.tables import TableWriter
from node.backup.source import BackupSource
from node.backup.storage.contents import PieceWriter, file_key, snapshot_tables, write_files
from node.backup.storage.digests import DigestTable
from node.backup.storage.inventory import Coverage, Origin, SessionInventory, write_origin
from node.backup.storage.listing import cache_chunks, cached_chunks, digest_of, list_chunks
from node.backup.storage.locks import DestinationLocks, LockedError
from node.backup.storage.snapshots import SnapshotCatalog, StoredSnapshot, snapshot_id
from node.backup.storage.vaults import store_vault
from node.backup.storage.workers import ProgressCallback
from node.backup_destinations import registry
from node.backup_destinations.cache import DAMAGED, DestinationCache, mark_old_passphrase
from node.backup_destinations.connection import refuse_empty_mount_point
from node.backup_destinations.destination import Destination
from node.backup_destinations.local_lock import BackupRunningError, backup_lock
from node.backup_destinations.marker import DestinationKey, identify
from node.backup_destinations.outcomes import save_check, update_backup_status
from node.backup_destinations.receipts import BackupReceipt
from node.backup_destinations.repository import HomeCopy, ObjectChangedError, SnapshotSeries, fetch_piece
from node.exits import CommandError, reason
from node.home.layout import RecordPaths
from node.home.trial_restore import UNTIL_REPLACED, is_assumed_replacement, is_trial, may_erase_backups, trial_notice
from node.objectstore.backends import DirectoryObjectStore, ObjectStore
from node.objectstore.errors import DeleteRefusedError, DestinationFullError, ObjectNotFoundError
from node.objectstore.versions import UNTIL_EXPIRED
from node.sessions.deletions.queries import DELETIONS
from node.sessions.id_prefix import name_sessions
from node.sessions.read_home import is_outdated, open_for_reading
from node.sessions.records import sessions_in, sessions_missing_records
from node.store.integrity import RECOVER_HINT
from node.store.reading import Reader, has_store
from node.text.console import format_count, shell_word
from node.wallet.vault import Secrets
from pipeline.clock import wall_ms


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
    only_there: tuple[str, ...] = ()
    """Those of the `faults` that name sessions which the destination has and this node lacks."""


@dataclass(frozen=True, slots=True)
class _Run:
    """What all phases of one attempt share. They run under the destination's write lock."""

    source: BackupSource
    options: BackupOptions
    reader: Reader | None
    known: DestinationCache
    locks: DestinationLocks
    eraser: DestinationEraser
    deleted: set[SessionId]
    """The sessions that were deleted when the attempt began."""
    at: Millis
    may_erase: bool
    has_network: bool
    origin: Origin

    @property
    def catalog(self) -> SnapshotCatalog:
        return self.eraser.catalog

    @property
    def series(self) -> SnapshotSeries:
        return self.catalog.series[0]

    @property
    def store(self) -> ObjectStore:
        return self.catalog.store


@dataclass(frozen=True, slots=True)
class _Listed:
    """What the destination holds. Later phases keep `chunks` in step with what they upload and remove."""

    at: Millis
    """When the chunks were listed, which is before this run if the listing was cached."""
    pieces: dict[str, int]
    chunks: dict[SnapshotSeries, DigestTable]
    """By series, starting with the current one."""
    damaged: list[str]
    """The objects that have to be uploaded again."""
    retired: frozenset[str]
    """The series of former master keys that have been removed completely and are no longer listed."""
    receipt: BackupReceipt | None
    with_recordings: bool


@dataclass(frozen=True, slots=True)
class _Collected:
    """The local data for the snapshot, ready for upload."""

    uploader: PieceUploader
    recordings: RecordingBackup
    inventory: SessionInventory
    inventory_pieces: int
    surveys: SurveyCache
    archives: dict[str, int]
    """The pieces with the metadata archives."""
    broken: set[SessionId]
    """The sessions that have lost records."""
    deleted_elsewhere: frozenset[SessionId]
    file_problems: list[str]
    """The reasons why an older snapshot may have the only intact copy of a small file."""
    faults: list[str]
    warnings: list[str]


@dataclass(frozen=True, slots=True)
class _Stored:
    """The new snapshot, complete at the destination."""

    copy: HomeCopy
    name: str
    sent: int
    present: frozenset[SessionId]
    """The sessions that may be at the destination."""
    has_vault: bool
    warnings: list[str]


@dataclass(frozen=True, slots=True)
class _Pruned:
    """The result of comparing and removing older data."""

    removed: int
    damaged: list[str]
    """The chunks that could not be read back."""
    only_there: list[str]
    faults: list[str]
    warnings: list[str]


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
        update_backup_status(state, registry.key_at(state, store.title), tried=tried, trouble=why[:2000])
        raise
    at = made.copy.at
    # Sessions that only the destination has are a finding of their own: nothing is wrong with the backup.
    trouble = "; ".join([fault for fault in made.faults if fault not in made.only_there][:3])[:2000]
    update_backup_status(state, made.destination.key, made=at, tried=at, place=store.title[:4096], trouble=trouble)
    return made


def back_up(
    source: BackupSource, secrets: Secrets, store: ObjectStore, options: BackupOptions, progress: ProgressCallback
) -> BackupResult:
    """Back up a data directory, whether or not its node is running.

    Raises UnavailableError, UsageError, CheckFailedError, OSError.
    """
    paths = source.paths
    records = source.sessions.records
    known = DestinationCache(paths, store)
    locks = DestinationLocks(store, DestinationKey.of(secrets), known, append_only=options.append_only)
    with backup_lock(paths), ExitStack() as stack:
        # `open_for_reading` refuses a data directory whose store is gone while its redo log can still restore it.
        has_records = has_store(records.store) or records.redo.exists()
        reader = stack.enter_context(open_for_reading(records)) if has_records else None
        if options.init:
            refuse_empty_mount_point(paths, store)
        warnings = identify(known, secrets, init=options.init)
        warnings += known.drop_unreadable_claims()
        stack.enter_context(locks.writing())
        new_eraser = partial(DestinationEraser, store, secrets, reader, known, locks)

        def may_free() -> bool:
            return not options.append_only and may_erase_backups(paths.state)

        def attempt() -> BackupResult:
            """Back up. On a full destination, free what can be freed before raising the error."""
            eraser = new_eraser()
            check_may_back_up(eraser, known)
            was_replacement = is_assumed_replacement(paths.state)
            origin = review_origin(secrets, eraser, known)
            if was_replacement and is_trial(paths.state):
                warnings.append(ORIGINAL_IS_BACK)
            warnings.extend(notice for notice in notice_replacement(eraser, known) if notice not in warnings)
            may_erase, has_network = may_erase_backups(paths.state), source.sessions.network_file.exists()
            run = _Run(
                source,
                options,
                reader,
                known,
                locks,
                eraser,
                eraser.deleted(),
                wall_ms(),
                may_erase,
                has_network,
                origin,
            )
            collected = None
            try:
                listed = _list(run)
                collected = _collect(run, listed, stack)
                stored = _store(run, listed, collected, progress)
                pruned = _prune(run, listed, collected, stored)
                return _record(run, listed, collected, stored, pruned)
            except DestinationFullError:
                if may_free():
                    _make_room(run, collected, new_eraser)
                raise

        try:
            made = attempt()
        except DestinationFullError:
            if not may_free():
                raise
            made = attempt()
    note_versioning(store, known)  # the answer to the lock's removal may be the only sign
    return replace(made, warnings=(*warnings, *made.warnings))


def _make_room(run: _Run, collected: _Collected | None, new_eraser: Callable[[], DestinationEraser]) -> None:
    """Prune, and apply the pending deletions. Expired snapshots go only if the small files were found intact."""
    expendable = _expired(run) if collected is not None and not collected.file_problems else set()
    with suppress(DeleteRefusedError, LockedError):  # the full disk is the failure to report
        eraser = new_eraser()
        prune_without_snapshot(eraser.catalog, run.locks, expendable - eraser.needed_snapshots(expendable), run.reader)
        eraser = new_eraser()
        eraser.announce(append_only=False)
        if eraser.is_pending:
            eraser.erase({series: list_chunks(series, run.store) for series in eraser.catalog.series})
            registry.withdraw_sessions(run.known.state, run.known.key, eraser.erased, erased=True)


def _list(run: _Run) -> _Listed:
    """Find out what the destination holds, and whether it gets the recordings."""
    catalog = run.catalog
    retired = frozenset(run.known.read_note("retired"))
    at, current = cached_chunks(run.series, run.store, run.known, _listing_key(run), run.at)
    pieces = run.series.objects(run.store, "pieces")
    formers = [former for former in catalog.series[1:] if former.name not in retired or catalog.names(former)]
    chunks = {run.series: current} | {former: list_chunks(former, run.store) for former in formers}
    receipt = registry.load_receipt(run.known.state, run.known.key)
    if (wanted := run.options.chunks) is None:
        wanted = includes_recordings(receipt, has_network=run.has_network, has_chunks=any(chunks.values()))
    damaged = _recheck_damaged(run, pieces, chunks, with_recordings=wanted)
    return _Listed(at, pieces, chunks, damaged, retired, receipt, wanted)


def _listing_key(run: _Run) -> list[str]:
    """Return the names that change whenever another machine adds or removes chunks."""
    return [*run.catalog.names(), *run.eraser.stored.names]


def _recheck_damaged(
    run: _Run, pieces: dict[str, int], chunks: dict[SnapshotSeries, DigestTable], *, with_recordings: bool
) -> list[str]:
    """Read the objects that a restore test reported. Unlist and return those that are still damaged."""
    damaged = []
    for name in run.known.read_note(DAMAGED):
        series = next((series for series in chunks if name.startswith(f"{series.name}/")), None)
        if series is None:
            continue
        is_chunk = name.startswith(series.prefix("chunks"))
        with suppress(ObjectNotFoundError, ObjectChangedError):
            if with_recordings or not is_chunk:
                series.get(run.store, name)
                continue
        if name in run.catalog.readable:  # from the cache
            series.put(run.store, name, pack(run.catalog.readable[name].copy))
        elif name in run.eraser.stored.names and name not in run.eraser.stored.damaged:
            series.put(run.store, name, run.known.read_immutable(series, name))
        elif name in pieces:
            damaged.append(name)
            del pieces[name]
        elif is_chunk and digest_of(name) in chunks[series]:
            damaged.append(name)
            chunks[series].put(digest_of(name), 0)  # no chunk has this size, and a deletion still finds it
    return damaged


def _collect(run: _Run, listed: _Listed, stack: ExitStack) -> _Collected:
    """Split the records and small files into batches for upload, and find the recordings that need uploading."""
    paths, local, reader = run.source.paths, run.source.sessions, run.reader
    uploader = PieceUploader(paths, run.series, run.store, listed.pieces, stack)
    pieces = PieceWriter(uploader.add)
    inventory = SessionInventory()
    surveys = SurveyCache(run.known)
    # Read journals before records, so that a chunk sealed in between appears in at least one of them.
    faults, warnings = _write_files(run, pieces)
    file_problems = [*faults, *warnings]
    if file_problems and run.catalog.names():
        warnings.append(
            "all earlier snapshots are kept while files are damaged or missing: choose one from "
            "`lucid-node backup list`, and copy them from `lucid-node backup restore DIR --snapshot ID`"
        )
    if reader is not None:
        faults += _redo_log_faults(local.records, reader)
        tables = TableWriter(run.known, local.records.redo, uploader, run.at)
        tables.write(reader, snapshot_tables(chain=run.options.chain), inventory, surveys)
    files = local.open_chunks()
    recordings = RecordingBackup(paths, files, local.journals, reader, run.store, listed.chunks, run.deleted)
    surveys.add_files(files.directories)
    surveys.add_selection(run.deleted, wanted=listed.with_recordings)
    archives, broken = dict[str, int](), set[SessionId]()
    if (saved := surveys.load(listed.chunks)) and uploader.reuse(saved.archives):
        recordings.reuse(saved)
    else:
        recordings.survey(inventory.sessions, wanted=listed.with_recordings, has_network=run.has_network)
        broken = _reopen_broken(reader, inventory, recordings)
        recordings.write_metadata_archives(uploader.listing_writer(archives))
    if elsewhere := frozenset(run.deleted.intersection(inventory.sessions) - sessions_in(reader, DELETIONS)):
        warnings.append(describe_deleted_elsewhere(run.store.title, elsewhere))
    faults += _reopen_never_arrived(run, inventory, recordings)
    if listed.with_recordings:
        faults += recordings.storage_faults()
    if recordings.only_there:
        count = format_count(recordings.only_there, "chunk is", "chunks are")
        warnings.append(f"{count} in the backup but missing from this node: `lucid-node scrub` shows which")
    count_before = len(uploader.digests)
    write_origin(pieces, run.origin)
    inventory.write(pieces, with_recordings=listed.with_recordings)
    uploader.digests[:] = uploader.digests[count_before:] + uploader.digests[:count_before]
    leading = len(uploader.digests) - count_before
    return _Collected(
        uploader, recordings, inventory, leading, surveys, archives, broken, elsewhere, file_problems, faults, warnings
    )


def _write_files(run: _Run, pieces: PieceWriter) -> tuple[list[str], list[str]]:
    """Write the small files, and return the faults and the losses.

    Damaged files are stored too: a restored node must refuse what they guard, which their absence may permit.
    """
    root, checks = run.source.paths.root, run.source.checks
    for file, data in registry.destination_files(run.known.state):
        pieces.add(file_key(root, file), data)
    excluded = {*run.source.excluded, Path(run.store.title)}  # the destination may be in the data directory
    faults = write_files(root, pieces, excluded)
    faults += (f"an intact copy of {file}: `lucid-node doctor` has the remedy" for file in checks.damaged(root))
    return faults, [*checks.lost(root)]


def _redo_log_faults(paths: RecordPaths, reader: Reader) -> Iterator[str]:
    try:
        if is_outdated(paths, reader):
            yield f"the newest records, because {paths.store} is older than its redo log: {RECOVER_HINT}"
    except OSError as error:  # a failing disk is when the rest is needed most
        yield f"any newer records in {paths.redo}, which cannot be read: {reason(error)}"


def _reopen_broken(reader: Reader | None, inventory: SessionInventory, recordings: RecordingBackup) -> set[SessionId]:
    """Report and return the sessions that have lost records."""
    broken = set() if reader is None else sessions_missing_records(reader).intersection(inventory.sessions)
    for session in sorted(broken):
        inventory.sessions[session] = b""  # as if open, so that no snapshot with all its records is pruned
        recordings.faults.add(f"records of session {session.hex()} are lost: restore an earlier snapshot")
    return broken


def _reopen_never_arrived(run: _Run, inventory: SessionInventory, recordings: RecordingBackup) -> list[str]:
    """Report the sessions that never arrived here, and whose recordings the destination has."""
    found = [session for session, is_whole in recordings.find_never_arrived().items() if is_whole]
    for session in found:
        inventory.sessions[session] = b""  # as if open, so that no snapshot in which it can be played is pruned
    if not found:
        return []
    command = f"`lucid-node backup add-sessions --from {shell_word(run.store.title)}`"
    return [f"{run.store.title} has the recording of {name_sessions(found)}, which this node lacks: {command} adds it"]


def _store(run: _Run, listed: _Listed, collected: _Collected, progress: ProgressCallback) -> _Stored:
    """Upload the missing data and the vault, then write the snapshot and the tombstones."""
    uploader, recordings, known = collected.uploader, collected.recordings, run.known
    present = _note_upload(run, listed.receipt, collected.inventory)
    if not run.options.append_only:
        keep_reserve(run.store, uploader.size)
    sent = _upload(uploader, recordings if listed.with_recordings else None, progress)
    for replaced in uploader.uploaded.keys() & listed.damaged:  # a repair counts only if it can be read back
        fetch_piece(run.series, run.store, replaced)
    has_vault = store_vault(run.series, run.store, run.source.vault.read_bytes())
    mark_old_passphrase(known.state, known.key, is_old=False)
    warnings = []
    previous = known.read_note("covered")[:1]
    if previous and previous[0] not in run.catalog.names():
        warnings.append(f"the last snapshot that this node wrote is gone from {run.store.title}")
    copy = HomeCopy(run.at, len(collected.inventory.sessions), recordings.present, uploader.size, (*uploader.digests,))
    # Applying a deletion to a snapshot subtracts the session's chunks, so the stored count includes them.
    omitted = recordings.count_chunks(collected.deleted_elsewhere)
    name = _write_snapshot(run, replace(copy, chunks=copy.chunks + omitted), list(listed.chunks)[1:])
    if run.may_erase:
        run.eraser.announce(append_only=run.options.append_only, fresh=name)
        mark_replacement(known, run.eraser.stored, run.catalog, name)
    elif is_trial(known.state):
        warnings.append(trial_notice(known.state))
    return _Stored(copy, name, sent, present, has_vault, warnings)


def _note_upload(run: _Run, receipt: BackupReceipt | None, inventory: SessionInventory) -> frozenset[SessionId]:
    """Record and return the sessions that may be at the destination, even if this run is interrupted."""
    present = frozenset(map(SessionId, inventory.sessions))
    if receipt is None:
        return present if run.catalog.names() else present - run.deleted
    return registry.expect_sessions(run.known.state, receipt, present - run.deleted)


def _upload(uploader: PieceUploader, recordings: RecordingBackup | None, progress: ProgressCallback) -> int:
    """Upload the missing records and recordings, and return the number of bytes stored."""
    total = uploader.pending_bytes + (recordings.pending_bytes if recordings else 0)
    done = sent = 0
    for size in uploader.upload():
        progress(done := done + size, total)
    for size, is_stored in recordings.upload() if recordings else ():
        sent += size if is_stored else 0
        progress(done := done + size, total)
    return sent + sum(uploader.uploaded.values())


def _write_snapshot(run: _Run, copy: HomeCopy, formers: list[SnapshotSeries]) -> str:
    for former in formers:
        if run.catalog.names(former) and not run.store.names(former.rotated):
            former.put(run.store, former.rotated, b"")
    run.locks.confirm()
    last = "".join(run.catalog.names()[-1:])
    run.known.claim([run.series.next_name(copy.at, last)])  # first, or a crash leaves it as another machine's
    name = run.series.write(run.store, copy, last)
    run.known.save_snapshot(name, copy)
    run.catalog.readable[name] = StoredSnapshot(run.series, name, copy)
    return name


def _prune(run: _Run, listed: _Listed, collected: _Collected, stored: _Stored) -> _Pruned:
    """Compare the older snapshots with the new one, and remove what is provably not needed."""
    coverage = Coverage(run.store, collected.inventory, run.series, stored.copy, collected.inventory_pieces)
    pruner = Pruner(run.catalog, coverage, run.locks)
    covered, extra, warnings = compare_all(run.catalog, coverage, run.known.read_note("covered"))
    save_missing_sessions(run.known, extra)
    only_there = [
        f"{format_count(count, 'session')} of {run.catalog.readable[name].title}, which this node has lost or another "
        f"machine recorded. That snapshot was kept: `lucid-node backup add-sessions --from "
        f"{shell_word(run.store.title)}` adds its sessions here, and "
        f"`lucid-node backup restore DIR --snapshot {snapshot_id(name)}` restores it"
        for name, count in extra.items()
    ]
    run.known.save_note("covered", [stored.name, *sorted(covered - {stored.name})])
    try:
        if run.may_erase and not run.options.append_only:
            run.locks.confirm()
            _remove_unneeded(run, listed, collected, pruner, covered)
            _retire_former_series(run, listed, collected, stored, pruner, covered, warnings.append)
    except DeleteRefusedError as error:
        warnings.append(
            f"the snapshot is complete, but old data was kept: {error}. If that is intended, use --append-only or "
            "set append_only = true under [backup]"
        )
    except LockedError as error:
        warnings.append(f"old data stays at {run.store.title} until the next backup, because {error}")
    warnings += (*_describe_unerased(run.eraser, collected.recordings), *pruner.warnings)
    faults = [f"{name} cannot be read back from {run.store.title}: run the backup again" for name in pruner.damaged]
    return _Pruned(pruner.removed + run.eraser.removed, pruner.damaged, only_there, [*only_there, *faults], warnings)


def _remove_unneeded(run: _Run, listed: _Listed, collected: _Collected, pruner: Pruner, covered: set[str]) -> None:
    """Remove the expired snapshots, the pieces that none refers to, and the deleted sessions."""
    expired = _expired(run)
    if collected.file_problems:
        expired &= _with_same_file_problems(run, collected.file_problems)
    expired &= covered
    pruner.remove_snapshots(sorted(expired - run.eraser.needed_snapshots(expired)))
    pruner.sweep(run.series, collected.uploader.stored)
    run.eraser.erase(listed.chunks if collected.recordings.may_hold_deleted or run.eraser.is_pending else {})
    # An interrupted run leaves no cached listing.
    if isinstance(run.store, DirectoryObjectStore) and listed.at == run.at:
        run.store.remove_leftovers(run.series.name)


def _expired(run: _Run) -> set[str]:
    written = run.known.written_snapshots()
    ours = {
        name: snapshot.copy
        for name, snapshot in run.catalog.readable.items()
        if name in written and snapshot.series == run.series
    }
    return ours.keys() - select_retained(ours, run.options.days, run.options.weeks, run.options.months)


def _with_same_file_problems(run: _Run, file_problems: list[str]) -> set[str]:
    """Record and return the snapshots that lack the same files as the newest. They can repair nothing."""
    problems = run.series.piece(ascii(file_problems).encode()).hex()
    note = run.known.read_note("file-problems")
    *older, newest = run.catalog.names()
    names = {newest, *set(older).intersection(note if note[:1] == [problems] else ())}
    run.known.save_note("file-problems", [problems, *sorted(names)])
    return names


def _retire_former_series(
    run: _Run,
    listed: _Listed,
    collected: _Collected,
    stored: _Stored,
    pruner: Pruner,
    covered: set[str],
    warn: Callable[[str], None],
) -> None:
    """Remove the backups under former master keys, if this machine wrote them and the new snapshot covers them."""
    written = run.known.written_snapshots()
    retired = set(listed.retired)
    for former in list(listed.chunks)[1:]:
        names = {name for name in run.catalog.names(former) if name in run.catalog.readable}
        retired.discard(former.name)
        if run.eraser.held or run.eraser.kept() or collected.file_problems:  # their only copies may be under this key
            continue
        if names <= covered & written and pruner.retire(former, collected.recordings, with_vault=stored.has_vault):
            retired.add(former.name)
        elif names <= covered and not names <= written:
            warn(
                "the backup under a former master key was kept, because another machine wrote some of its snapshots: "
                "if that machine is gone, run `lucid-node backup forget --before now`"
            )
    run.known.save_note("retired", sorted(retired))


def _describe_unerased(eraser: DestinationEraser, recordings: RecordingBackup) -> Iterator[str]:
    title = eraser.catalog.store.title
    if eraser.obstacle:
        yield f"damaged or unknown data at {title} may hold deleted sessions: {eraser.obstacle} removes it"
    if versioned := eraser.in_old_versions:
        yield f"{format_count(len(versioned), 'deleted session')} may stay at {title} until {UNTIL_EXPIRED}"
    if held := len(eraser.held):
        yield f"{format_count(held, 'deleted session')} will stay at {title} while another machine has a legal hold"
    elif kept := len(eraser.kept()):
        yield f"{title} keeps {format_count(kept, 'deleted session')}: each stays until {UNTIL_REPLACED}"
    elif count := recordings.count_deleted():
        yield f"{format_count(count, 'chunk')} of deleted sessions will stay at {title} until a backup may delete"


def _record(run: _Run, listed: _Listed, collected: _Collected, stored: _Stored, pruned: _Pruned) -> BackupResult:
    """Write the receipt, and what the next run builds on."""
    known, inventory, recordings = run.known, collected.inventory, collected.recordings
    chunks = listed.chunks[run.series]
    for name in pruned.damaged:
        chunks.discard(digest_of(name))
    receipt = BackupReceipt(
        known.key,
        run.at,
        append_only=run.options.append_only,
        with_recordings=listed.with_recordings,
        complete=inventory.closed().difference(recordings.incomplete, recordings.never_arrived, run.eraser.deleted()),
        present=stored.present
        - run.eraser.erased
        - recordings.never_arrived.difference(recordings.find_never_arrived()),
        deleted_elsewhere=collected.deleted_elsewhere,
    )
    registry.write_receipt(run.source.paths, run.store, receipt)
    uploaded = collected.uploader.uploaded
    unrepaired = [name for name in listed.damaged if name not in uploaded and not chunks.get(digest_of(name))]
    known.save_note(DAMAGED, sorted({*unrepaired, *pruned.damaged}))
    known.forget_others(run.catalog.readable)
    cache_chunks(run.series, run.store, known, _listing_key(run), listed.at, chunks)
    if not pruned.damaged and (survey := recordings.reusable(collected.archives, wanted=listed.with_recordings)):
        collected.surveys.save(listed.chunks, survey)
    faults = (*collected.faults, *pruned.faults, *recordings.faults.messages())
    if not faults and (listed.with_recordings or not unrepaired):
        save_check(known.state, known.key, None)
    without_recording = run.deleted | recordings.never_arrived
    closed = len(inventory.closed() - without_recording)
    return BackupResult(
        stored.copy,
        stored.name,
        stored.sent,
        left_out=0 if listed.with_recordings else recordings.pending_bytes,
        removed=pruned.removed,
        faults=faults,
        warnings=(*collected.warnings, *stored.warnings, *pruned.warnings),
        closed=closed,
        unfinished=len(inventory.sessions.keys() - without_recording - collected.broken) - closed,
        destination=known.destination,
        only_there=tuple(pruned.only_there),
    )
