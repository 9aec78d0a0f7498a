"""The rows to restore from a snapshot, with the deletions and legal holds applied that its destination knows of."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import cache, partial

from consensus.encoding import MalformedError
from consensus.ids import Digest, SessionId
from node.backup.deletions.eraser import is_after_deletion
from node.backup.deletions.holds import HeldSession, read_holds, with_holds
from node.backup.deletions.provisional import list_provisional, read_provisional
from node.backup.deletions.rewriting import SnapshotRewriter
from node.backup.deletions.tombstones import StoredTombstones, Tombstone
from node.backup.storage.contents import record_key, rows_in, split_record_key
from node.backup.storage.inventory import SessionInventory, read_origin
from node.backup.storage.snapshots import COMPARED_MAX, SnapshotCatalog, StoredSnapshot, snapshot_id
from node.backup.storage.workers import in_order
from node.backup_destinations.repository import HomeCopy, ObjectChangedError, SnapshotSeries, fetch_piece
from node.objectstore.backends import ObjectStore
from node.sessions.deletions.authority import is_binding
from node.sessions.deletions.queries import DELETIONS
from node.sessions.received.rows import RECEIVED
from node.wallet.vault import Secrets
from pipeline.proofs.deletion import read_deletion

_Binds = Callable[[SessionId, Tombstone], bool]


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
    unconfirmed: set[SessionId]
    """The deleted sessions that a living original may still have."""


def read_for_restore(store: ObjectStore, secrets: Secrets, name: str) -> RestorableSnapshot:
    """Open a snapshot. This and reading its rows raise ObjectChangedError, MalformedError and UnavailableError."""
    all_series = SnapshotSeries.all_of(secrets)

    def read(wanted: str) -> StoredSnapshot:
        series = next(series for series in all_series if wanted.startswith(f"{series.name}/"))
        return StoredSnapshot(series, wanted, series.read(store, wanted))

    snapshot = read(name)
    binds = _binding_in(store, secrets, [snapshot])
    stored = StoredTombstones(store, all_series, is_wanted=binds)
    tombstones = stored.tombstones
    doubts = [f"{damaged} is damaged" for damaged in stored.damaged]
    if store.names(all_series[0].rotated):
        doubts.append("the later backups need a newer master key")
    names = sorted({name}.union(*(series.list_snapshots(store) for series in all_series)), key=snapshot_id)
    position = names.index(name) + 1
    for later in reversed(names[position:]):  # earlier releases record a deletion only in their next snapshot
        try:
            if not _is_unconfirmed(store, successor := read(later)):
                tombstones = _deletions_in(store, successor, binds) | tombstones
                break
        except ObjectChangedError:
            doubts.append(f"the later snapshot {snapshot_id(later)} is damaged")
    warnings = [
        f"later holds and deletions may not have been applied, because {doubt}: check the sessions" for doubt in doubts
    ]
    provisional = dict[SessionId, Tombstone]()
    for series in all_series if stored.names else ():
        listed = read_provisional(store, series, list_provisional(store, series, name))
        provisional |= {session: tombstone for session, tombstone in listed.items() if binds(session, tombstone)}
    own = _deletions_in(store, snapshot, binds) if _is_unconfirmed(store, snapshot) else {}
    unconfirmed = (provisional.keys() | own.keys()) - stored.tombstones.keys()
    tombstones = provisional | tombstones
    newer = []
    for later in names[position:][-COMPARED_MAX:]:
        with suppress(ObjectChangedError):
            newer.append(read(later))
    held = read_holds(store, secrets, newer)
    if not tombstones:
        rows = with_holds(_rows(store, snapshot), secrets, held)
        return RestorableSnapshot(snapshot.copy, rows, [], warnings, names[:position], unconfirmed)
    rewriter = SnapshotRewriter(store, secrets, tombstones)
    spared = _spare_held(rewriter, snapshot, stored, held)
    warnings += [f"session {session.hex()[:12]} was deleted, but its legal hold keeps it" for session in spared]
    rows = with_holds(rewriter.rows(snapshot), secrets, held)
    copy, files = rewriter.recount(snapshot), rewriter.deleted_files()
    return RestorableSnapshot(copy, rows, files, warnings, names[:position], unconfirmed)


def _binding_in(store: ObjectStore, secrets: Secrets, snapshots: Sequence[StoredSnapshot]) -> _Binds:
    """Return the test of whether a deletion binds some snapshots. It reads them only for another node's deletion."""

    @cache
    def received() -> dict[bytes, bytes]:
        prefix = record_key(RECEIVED, ())
        rows = dict[bytes, bytes]()
        for name, series in {name: each.series for each in snapshots for name in sorted(each.pieces())}.items():
            with suppress(ObjectChangedError):  # whoever reads the snapshot's sessions reports that
                rows.update(row for row in rows_in(fetch_piece(series, store, name)) if row[0].startswith(prefix))
        return rows

    def binds(session: SessionId, tombstone: Tombstone) -> bool:
        with suppress(MalformedError):
            if read_deletion(tombstone.deletion).by == secrets.identity.public:
                return True
        return is_binding(tombstone.deletion, received().get(record_key(RECEIVED, (session,))))

    return binds


def _is_unconfirmed(store: ObjectStore, snapshot: StoredSnapshot) -> bool:
    return read_origin(store, snapshot.series, snapshot.copy).is_unconfirmed


def restored_counts(catalog: SnapshotCatalog, secrets: Secrets) -> dict[str, tuple[HomeCopy, int]]:
    """Return each snapshot with the destination's list of deletions applied, and its number of deleted sessions."""
    snapshots = list(catalog.readable.values())
    stored = StoredTombstones(catalog.store, catalog.series, is_wanted=_binding_in(catalog.store, secrets, snapshots))
    if not stored.tombstones:
        return {snapshot.name: (snapshot.copy, 0) for snapshot in snapshots}
    rewriter = SnapshotRewriter(catalog.store, secrets, stored.tombstones)
    surveys = [rewriter.survey(snapshot) for snapshot in snapshots]
    held = read_holds(catalog.store, secrets, snapshots) if any(survey.held for survey in surveys) else {}
    counts = {}
    for snapshot, survey in zip(snapshots, surveys, strict=True):
        rewriter.tombstones = dict(stored.tombstones)
        _spare_held(rewriter, snapshot, stored, held)
        copy = rewriter.recount(snapshot)
        remaining = snapshot.copy.sessions - len(survey.opened & (rewriter.tombstones.keys() | survey.deleted))
        counts[snapshot.name] = copy, copy.sessions - remaining
    return counts


def _spare_held(
    rewriter: SnapshotRewriter,
    snapshot: StoredSnapshot,
    stored: StoredTombstones,
    held: Mapping[SessionId, HeldSession],
) -> list[SessionId]:
    """Drop the deletions that yield to a hold in this snapshot or a later one, and return their sessions."""
    survey = rewriter.survey(snapshot)
    holders = dict.fromkeys(survey.held, snapshot)
    for session in (survey.opened - survey.deleted) & held.keys():
        if snapshot_id((newest := held[session].snapshots[-1]).name) > snapshot_id(snapshot.name):
            holders[session] = newest
    spared = sorted(
        session
        for session, holder in holders.items()
        if session not in stored.tombstones or is_after_deletion(holder, rewriter.tombstones[session])
    )
    for session in spared:
        del rewriter.tombstones[session]
    return spared


def _rows(store: ObjectStore, snapshot: StoredSnapshot) -> Iterator[tuple[bytes, bytes]]:
    series = snapshot.series
    for piece in in_order(partial(fetch_piece, series, store), map(series.object_of, snapshot.copy.pieces)):
        yield from rows_in(piece)


def _deletions_in(store: ObjectStore, snapshot: StoredSnapshot, binds: _Binds) -> dict[SessionId, Tombstone]:
    inventory = SessionInventory()
    deletions = dict[SessionId, bytes]()
    prefix = record_key(DELETIONS, ())
    for key, value in _rows(store, snapshot):
        inventory.observe(key, value)
        if key.startswith(prefix) and isinstance(session := split_record_key(key)[1][0], bytes):
            deletions[SessionId(session)] = value
    tombstones = {
        session: Tombstone(signed, inventory.sessions.get(session, b""), 0) for session, signed in deletions.items()
    }
    return {session: tombstone for session, tombstone in tombstones.items() if binds(session, tombstone)}
