"""The rows to restore from a snapshot, with the deletions applied that its destination knows of."""

from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial

from consensus.ids import Digest, SessionId
from node.backup.contents import record_key, rows_in, split_record_key
from node.backup.deletions.eraser import is_after_deletion
from node.backup.deletions.rewriting import SnapshotRewriter
from node.backup.deletions.tombstones import StoredTombstones, Tombstone
from node.backup.destinations.inventory import SessionInventory, fetch_piece
from node.backup.destinations.repository import HomeCopy, ObjectChangedError, SnapshotSeries
from node.backup.destinations.snapshots import StoredSnapshot, snapshot_id
from node.backup.destinations.workers import in_order
from node.objectstore.backends import ObjectStore
from node.sessions.deletions.queries import DELETIONS
from node.wallet.vault import Secrets


@dataclass(frozen=True, slots=True)
class RestorableSnapshot:
    """A snapshot without its deleted sessions."""

    copy: HomeCopy
    rows: Iterator[tuple[bytes, bytes]]
    deleted_files: list[Digest]
    warnings: list[str]
    """The reasons why deletions may be missing."""
    earlier: list[str]
    """The names of this snapshot and of those before it."""


def read_for_restore(store: ObjectStore, secrets: Secrets, name: str) -> RestorableSnapshot:
    """Open a snapshot. This and reading its rows raise ObjectChangedError, MalformedError and UnavailableError."""
    all_series = SnapshotSeries.all_of(secrets)

    def read(wanted: str) -> StoredSnapshot:
        series = next(series for series in all_series if wanted.startswith(f"{series.name}/"))
        return StoredSnapshot(series, wanted, series.read(store, wanted))

    snapshot = read(name)
    stored = StoredTombstones(store, all_series)
    tombstones = stored.tombstones
    doubts = [f"{damaged} is damaged" for damaged in stored.damaged]
    if store.names(all_series[0].rotated):
        doubts.append("the later backups need a newer master key")
    names = sorted({name}.union(*(series.list_snapshots(store) for series in all_series)), key=snapshot_id)
    position = names.index(name) + 1
    for later in reversed(names[position:]):  # earlier releases record a deletion only in their next snapshot
        try:
            tombstones = _deletions_in(store, read(later)) | tombstones
            break
        except ObjectChangedError:
            doubts.append(f"the later snapshot {snapshot_id(later)} is damaged")
    warnings = [f"later deletions may not have been applied, because {doubt}: check the sessions" for doubt in doubts]
    if not tombstones:
        return RestorableSnapshot(snapshot.copy, _rows(store, snapshot), [], warnings, names[:position])
    rewriter = SnapshotRewriter(store, secrets, tombstones)
    for session in sorted(rewriter.survey(snapshot).held):
        if session not in stored.tombstones or is_after_deletion(snapshot, tombstones[session]):
            del rewriter.tombstones[session]
            warnings.append(f"session {session.hex()[:12]} was deleted, but its legal hold in this snapshot keeps it")
    return RestorableSnapshot(
        rewriter.recount(snapshot), rewriter.rows(snapshot), rewriter.deleted_files(), warnings, names[:position]
    )


def _rows(store: ObjectStore, snapshot: StoredSnapshot) -> Iterator[tuple[bytes, bytes]]:
    series = snapshot.series
    for piece in in_order(partial(fetch_piece, series, store), map(series.object_of, snapshot.copy.pieces)):
        yield from rows_in(piece)


def _deletions_in(store: ObjectStore, snapshot: StoredSnapshot) -> dict[SessionId, Tombstone]:
    inventory = SessionInventory()
    deletions = dict[SessionId, bytes]()
    prefix = record_key(DELETIONS, ())
    for key, value in _rows(store, snapshot):
        inventory.observe(key, value)
        if key.startswith(prefix) and isinstance(session := split_record_key(key)[1][0], bytes):
            deletions[SessionId(session)] = value
    return {
        session: Tombstone(signed, inventory.sessions.get(session, b""), 0) for session, signed in deletions.items()
    }
