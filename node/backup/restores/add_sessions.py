"""Adding the sessions of a backup to an existing library, whether or not its node is running.

    fetch the recordings and small files → merge the session index → commit each session's records

A session thus appears complete and with its legal holds, or not at all. Another run finishes an interrupted one.
"""

from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import Final

from consensus.encoding import MalformedError
from consensus.ids import Digest, SessionId
from node.backup.calls import IMPORT_RECORDS
from node.backup.deletions.restorable_rows import read_for_restore
from node.backup.restores.findings import limit_missing_sessions
from node.backup.restores.record_import import RecordImportApi
from node.backup.restores.restore import ChunkLocator, create_parents
from node.backup.restores.session_rows import MissingRows
from node.backup.storage.contents import pack_rows, path_from_key
from node.backup.storage.inventory import Coverage, SessionInventory, manifest_digest
from node.backup.storage.locks import DestinationLocks
from node.backup.storage.snapshots import SnapshotCatalog, StoredSnapshot, read_catalog, snapshot_id
from node.backup.storage.workers import ProgressCallback, as_finished
from node.backup_destinations.cache import DestinationCache
from node.backup_destinations.local_lock import erasure_lock
from node.backup_destinations.marker import DestinationKey, recognize, register
from node.backup_destinations.outcomes import load_failed_checks
from node.backup_destinations.paths import BackupPaths
from node.backup_destinations.receipts import BackupReceipt
from node.backup_destinations.registry import load_receipt, write_receipt
from node.backup_destinations.repository import ObjectChangedError
from node.control.declaration import NoFields
from node.exits import UnavailableError, explain_os_errors
from node.home.data_directory import Home
from node.objectstore.backends import ObjectStore
from node.objectstore.errors import ObjectNotFoundError
from node.sessions.deletions.authority import deleted_by_decision, never_arrived
from node.sessions.deletions.deletion import SessionDeleter
from node.sessions.index.entry_view import INDEX
from node.sessions.local_fallback import NodeCaller
from node.sessions.read_home import open_for_reading
from node.sessions.records import sessions_in
from node.sessions.storage.tiers import chunks_of
from node.store.reading import has_store
from node.text.console import format_count
from node.wallet.vault import Secrets
from pipeline import durable
from pipeline.clock import wall_ms
from pipeline.stores import NoSpaceError

_IMPORT_KEYS: Final = (
    "run `lucid-node keys import --update FILE` first, with a newer key export or the newest file in the backup's "
    "directory `keys`"
)


@dataclass(frozen=True, slots=True)
class AddedSessions:
    """The result of `add_sessions`."""

    added: list[str] = field(default_factory=list)
    deleted: list[str] = field(default_factory=list)
    """The sessions of the library that the backup knows to be deleted, and that are now deleted here too."""
    chunks: int = 0
    """The number of chunks that were fetched, also for sessions that the library had without them."""
    faults: list[str] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)


def add_sessions(
    home: Home, secrets: Secrets, store: ObjectStore, progress: ProgressCallback, *, append_only: bool = False
) -> AddedSessions:
    """Add every session at a destination that a data directory lacks. Raises CommandError."""
    locks = DestinationLocks(store, DestinationKey.of(secrets), None, append_only=append_only)
    try:
        with (
            explain_os_errors(f"{home.path} cannot be written"),
            erasure_lock(BackupPaths.of(home)),
            locks.reading(home.path),
        ):
            return _Addition(home, secrets, store, progress, append_only=append_only).run()
    except NoSpaceError as error:
        raise UnavailableError(str(error)) from error
    except MalformedError as error:
        raise UnavailableError(
            f"this backup was written by a newer lucid-node ({error}): update this program"
        ) from error


class _Addition:
    """One run, under the local backup lock and the destination's read lock."""

    def __init__(
        self, home: Home, secrets: Secrets, store: ObjectStore, progress: ProgressCallback, *, append_only: bool
    ) -> None:
        self._home = home
        self._secrets = secrets
        self._store = store
        self._progress = progress
        self._append_only = append_only
        self._chunks = chunks_of(home)
        self._locator = ChunkLocator(store, secrets)
        self._fetched = 0
        self._result = AddedSessions()
        self._covered = SessionInventory()
        """The sessions of the snapshots that have been added."""

    def run(self) -> AddedSessions:
        result = self._result
        catalog = read_catalog(self._store, self._secrets, result.faults.append)
        if not catalog.readable:
            raise UnavailableError(
                f"{self._store.title} has no intact snapshot that this node's keys open: check the path. If the backup "
                f"has a newer master key, {_IMPORT_KEYS}"
            )
        if self._store.names(catalog.series[0].rotated):
            result.faults.append(f"the backups continue under a newer master key: {_IMPORT_KEYS}")
        for snapshot in self._needed(catalog):
            try:
                self._add_snapshot(snapshot)
            except ObjectChangedError as error:
                result.faults.append(f"{snapshot.title} cannot be read: {error}")
        if not result.faults:
            limit_missing_sessions(recognize(BackupPaths.of(self._home), self._secrets, self._store), ())
        return replace(result, chunks=self._fetched)

    def _library(self) -> tuple[SessionInventory, set[SessionId], set[SessionId]]:
        """Return the sessions that the library has now, the deleted ones, and those that have never arrived."""
        inventory = SessionInventory()
        if not has_store(self._home.store) and not self._home.redo.exists():
            return inventory, set(), set()
        with open_for_reading(self._home.records) as reader:
            for session in sessions_in(reader, "sessions"):
                manifest = reader.get("manifests", (session,))
                inventory.sessions[session] = b"" if manifest is None else manifest_digest(manifest)
            return inventory, deleted_by_decision(reader), never_arrived(reader)

    def _needed(self, catalog: SnapshotCatalog) -> Iterator[StoredSnapshot]:
        """Yield the newest snapshot, and each older one with sessions that the later ones lack."""
        newest, *older = reversed(catalog.readable.values())
        yield newest
        coverage = Coverage(self._store, self._covered, newest.series, replace(newest.copy, pieces=()), 0)
        for snapshot in older:
            if coverage.compare(snapshot.series, snapshot.copy).extra:
                yield snapshot

    def _add_snapshot(self, snapshot: StoredSnapshot) -> None:
        result = self._result
        library, deleted, awaited = self._library()
        source = read_for_restore(self._store, self._secrets, snapshot.name)
        rows = MissingRows(source.rows, library.sessions.keys() - awaited, self._home.network)
        remedy = f"`lucid-node backup restore DIR --trial --snapshot {snapshot_id(snapshot.name)}` restores it apart"
        if not ((rows.deleted - deleted) & source.unconfirmed).isdisjoint(library.sessions):
            result.faults.append(f"{snapshot.title} is from a restored copy that deleted sessions you have: {remedy}")
            return
        deleted |= rows.deleted
        differing = {
            session
            for session in rows.inventory.closed() - deleted
            if library.sessions.get(session) not in (None, rows.inventory.sessions[session])
        }
        result.faults.extend(f"session {one.hex()[:12]} ends differently in the backup: {remedy}" for one in differing)
        result.warnings.extend(source.warnings)
        if rows.is_other_network and rows.sessions:
            result.warnings.append(
                f"the anchors in {snapshot.title} are from another network and are left out: {remedy}"
            )
        receipt = self._remember(snapshot, rows, source.earlier)
        self._fetch_recordings(rows, skipped=deleted | differing | self._absent(rows))
        self._write_files(rows)
        self._import(rows)
        self._confirm(receipt, rows, skipped=differing)
        self._covered.merge(rows.inventory)

    def _remember(self, snapshot: StoredSnapshot, rows: MissingRows, earlier: list[str]) -> BackupReceipt:
        """Record that the destination has these sessions, so that `delete` names it and reaches it."""
        paths = BackupPaths.of(self._home)
        known = DestinationCache(paths, self._store)
        register(known, self._secrets, rows.destinations)
        known.inherit(sorted(known.lineage().union(earlier) - known.written_snapshots()))
        receipt = load_receipt(paths.state, known.key) or BackupReceipt(
            known.key,
            snapshot.copy.at,
            append_only=self._append_only or known.destination.append_only,
            with_recordings=rows.with_recordings,
        )
        present = receipt.present | (set(map(SessionId, rows.inventory.sessions)) - rows.deleted - self._absent(rows))
        receipt = replace(receipt, present=present)
        write_receipt(paths, self._store, receipt)
        return receipt

    def _confirm(self, receipt: BackupReceipt, rows: MissingRows, *, skipped: set[SessionId]) -> None:
        """Count the snapshot's complete sessions as backed up, but none that a failed check may have withdrawn."""
        with open_for_reading(self._home.records) as reader:
            complete = self._locator.complete_sessions(reader) & rows.inventory.closed()
        if receipt.key in load_failed_checks(self._home.backups):
            complete = complete.intersection(rows.sessions)
        complete = receipt.complete | (complete - skipped - rows.deleted)
        write_receipt(BackupPaths.of(self._home), self._store, replace(receipt, complete=complete))

    def _absent(self, rows: MissingRows) -> set[SessionId]:
        """Return the sessions that had never arrived when the snapshot was made, and of which a chunk is not there."""
        lacking = (session for file, session in rows.chunks.items() if self._locator.size(file) is None)
        return rows.never_arrived.intersection(lacking) if rows.never_arrived else set()

    def _fetch_recordings(self, rows: MissingRows, *, skipped: set[SessionId]) -> None:
        wanted = [
            file for file, session in rows.chunks.items() if session not in skipped and not self._chunks.has(file)
        ]
        total = sum(self._locator.size(file) or 0 for file in wanted)
        done = 0
        incomplete = set[SessionId]()
        for file, is_fetched in as_finished(self._fetch, wanted):
            self._progress(done := done + (self._locator.size(file) or 0), total)
            self._fetched += is_fetched
            if not is_fetched:
                self._locator.damaged.add(file)
                incomplete.add(rows.chunks[file])
        if incomplete:
            (self._result.faults if rows.with_recordings else self._result.warnings).append(
                f"recordings of {format_count(len(incomplete), 'session')} are missing or damaged at "
                f"{self._store.title}: `lucid-node scrub` names them, and looks for other copies"
            )

    def _fetch(self, file: Digest) -> tuple[Digest, bool]:
        for series, _ in self._locator.locate(file):
            with suppress(ObjectNotFoundError, ObjectChangedError):
                self._chunks.put(file, memoryview(series.get(self._store, series.chunk(file))))
                return file, True
        return file, False

    def _write_files(self, rows: MissingRows) -> None:
        home = self._home
        offloads = bool(home.config().store_chunks_to)
        for session in rows.sessions.values():
            for key, value in session.files.items():
                path = path_from_key(home.path, key)
                if offloads or not path.is_relative_to(home.moved):
                    create_parents(home.path, path)
                    durable.replace(path, value)

    def _import(self, rows: MissingRows) -> None:
        groups = [(INDEX.encode(), rows.index), *((session, kept.records) for session, kept in rows.sessions.items())]
        caller = NodeCaller(self._home, None)
        caller.secrets = self._secrets
        imported = caller.ask(
            IMPORT_RECORDS,
            NoFields(),
            lambda opened, index, control: RecordImportApi(SessionDeleter(opened.library, index, wall_ms)).register(
                control
            ),
            file=pack_rows((name, pack_rows(group.items())) for name, group in groups),
        )
        added, deleted = set(imported["added"]), set(imported["deleted"])
        with open_for_reading(self._home.records) as reader:
            unplayable = {session.hex() for session in rows.deleted | never_arrived(reader)}
        self._result.added.extend(sorted(added - deleted - unplayable))
        self._result.deleted.extend(sorted(deleted - added))
