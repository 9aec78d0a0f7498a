"""Removing snapshots and stale locks at the owner's request."""

from collections.abc import Collection, Iterator
from contextlib import suppress
from dataclasses import dataclass

from consensus.ids import Millis, SessionId
from node.backup.deletions.eraser import last_snapshots_with
from node.backup.deletions.prune import Pruner
from node.backup.deletions.replacement import mark_replacement, review_replacement
from node.backup.deletions.tombstones import StoredTombstones
from node.backup.restores.findings import limit_missing_sessions
from node.backup.storage.inventory import Coverage
from node.backup.storage.locks import DestinationLocks
from node.backup.storage.snapshots import SnapshotCatalog, StoredSnapshot, no_snapshot, snapshot_id
from node.backup_destinations.cache import DestinationCache
from node.backup_destinations.local_lock import backup_lock
from node.backup_destinations.marker import DestinationKey, identify, recognize
from node.backup_destinations.paths import BackupPaths
from node.backup_destinations.registry import limit_receipt, rewind_receipt
from node.backup_destinations.repository import ObjectChangedError, SnapshotSeries
from node.exits import UsageError
from node.home.data_directory import Home
from node.home.trial_restore import REPLACE_COMMAND, is_assumed_replacement, refuse_in_trial
from node.objectstore.backends import ObjectStore
from node.objectstore.errors import DestinationFullError
from node.sessions.deletions.queries import read_kept_deletions
from node.wallet.vault import Secrets


@dataclass(frozen=True, slots=True)
class ForgetResult:
    """The result of `forget`."""

    count: int
    kept: tuple[str, ...]
    """Why snapshots or records that were to be removed are still there."""


def forget(
    paths: BackupPaths,
    secrets: Secrets,
    store: ObjectStore,
    before: Millis | None,
    ids: Collection[str] = (),
    *,
    force: bool = False,
) -> ForgetResult:
    """Remove the snapshots with these IDs, and those from before a time except the newest.

    A date alone removes no snapshot with sessions that are missing from the newest one; that requires its ID, or
    `force`. The last snapshot with a legal hold on a session requires `force`.

    Raises UsageError, UnavailableError, and ObjectChangedError if the newest snapshot is damaged.
    """
    refuse_in_trial(paths.state)
    known = recognize(paths, secrets, store)
    series = SnapshotSeries.all_of(secrets)
    locks = DestinationLocks(store, DestinationKey.of(secrets), known)
    with backup_lock(paths):
        if not any(key_series.list_snapshots(store) for key_series in series):
            limit_receipt(paths.state, known.key, ())
            raise no_snapshot(SnapshotCatalog(store, series))
        identify(known, secrets)
        with locks.writing():
            catalog = SnapshotCatalog(store, series)  # not from the cache: the snapshot that stays must be readable
            review_replacement(secrets, known, catalog)
            refuse_in_trial(paths.state)
            named = {name for wanted in ids for name in catalog.find_by_id(wanted)}
            older, newest = _remaining(catalog, named)
            pruner = Pruner(catalog, Coverage.load(store, newest.series, newest.copy), locks)
            going = set(named)
            kept = list[str]()
            listed = catalog.names()
            for snapshot in (candidate for candidate in older if before is not None and candidate.copy.at < before):
                is_named = _is_named_by_time(snapshot, before, known)
                if force or is_named or pruner.coverage.compare(snapshot.series, snapshot.copy).is_covered:
                    going.add(snapshot.name)
                else:
                    kept.append(
                        f"{snapshot.title} was kept, because it may have sessions that are missing from the newest "
                        f"one: --snapshot {snapshot_id(snapshot.name)} or --force removes it anyway"
                    )
            withheld = read_kept_deletions(paths.state, Home(paths.root).records)
            needed = _last_with_withheld(catalog, secrets, going, withheld)
            if not force:
                needed |= _last_with_holds(catalog, secrets, going - needed.keys())
            going -= needed.keys()
            kept += needed.values()
            unreadable = {catalog.series_of(name) for name in named & catalog.damaged.keys()}
            affected = [key_series for key_series in series if force or catalog.names(key_series)]
            locks.confirm()
            staying = [snapshot.copy.at for name, snapshot in catalog.readable.items() if name not in going]
            rewind_receipt(paths.state, known.key, staying, pruner.coverage.inventory.closed())
            pruner.remove_snapshots(sorted(going))
            known.forget_others(catalog.readable)
            limit_missing_sessions(known, catalog.readable)
            kept += _sweep(pruner, store, affected, forced=series if force else unreadable)
            _mark_replacement(known, catalog, listed[-1])
    return ForgetResult(len(listed) - len(catalog.names()), tuple(kept))


def _mark_replacement(known: DestinationCache, catalog: SnapshotCatalog, newest: str) -> None:
    if is_assumed_replacement(known.state):
        with suppress(DestinationFullError):  # the next backup does it
            mark_replacement(known, StoredTombstones(catalog.store, catalog.series), catalog, newest)


def _last_with_withheld(
    catalog: SnapshotCatalog, secrets: Secrets, going: Collection[str], withheld: Collection[SessionId]
) -> dict[str, str]:
    """Return the snapshots that must stay so that no unconfirmed deletion takes effect, and the message for each."""
    if withheld:
        withheld = set(withheld) - StoredTombstones(catalog.store, catalog.series).tombstones.keys()
    return {
        name: f"{catalog.readable[name].title} was kept, because it is the last one with sessions that were deleted "
        f"only in this restored data directory: {REPLACE_COMMAND} confirms their deletion"
        for name in sorted(last_snapshots_with(catalog, secrets, going, withheld))
    }


def _is_named_by_time(snapshot: StoredSnapshot, before: Millis | None, known: DestinationCache) -> bool:
    """Earlier releases name one of this node's snapshots by the full second that follows it."""
    return before == (snapshot.copy.at // 1000 + 1) * 1000 and snapshot.name in known.written_snapshots()


def _sweep(
    pruner: Pruner, store: ObjectStore, affected: Collection[SnapshotSeries], *, forced: Collection[SnapshotSeries]
) -> Iterator[str]:
    """Remove the pieces that no snapshot uses, and yield the reason for each series in which they stay."""
    for series in affected:
        if not pruner.sweep(series, series.objects(store, "pieces"), force=series in forced):
            yield pruner.warnings[-1]


def _last_with_holds(catalog: SnapshotCatalog, secrets: Secrets, going: Collection[str]) -> dict[str, str]:
    """Return the snapshots that must stay so that each held session is still in one, and the message for each."""
    from node.backup.deletions.holds import read_holds  # slow to import, and a backup does not need it

    if not going:
        return {}
    kept = {}
    for session, held in sorted(read_holds(catalog.store, secrets, list(catalog.readable.values())).items()):
        if all(snapshot.name in going for snapshot in held.snapshots):
            last = held.snapshots[-1]
            kept[last.name] = (
                f"{last.title} was kept, because it is the last one that has session {session.hex()[:12]} on legal "
                "hold: --force removes it anyway"
            )
    return kept


def _remaining(catalog: SnapshotCatalog, named: Collection[str]) -> tuple[list[StoredSnapshot], StoredSnapshot]:
    """Return the older snapshots that were not named, and the newest, which must be complete."""
    store = catalog.store
    remaining = [snapshot for name, snapshot in catalog.readable.items() if name not in named]
    if not remaining:
        raise UsageError(f"no intact snapshot would remain at {store.title}: run `lucid-node backup` first")
    *older, newest = remaining
    if missing := newest.pieces() - newest.series.objects(store, "pieces").keys():
        raise ObjectChangedError(
            min(missing), store.title, "is missing, so nothing was removed: run `lucid-node backup` first"
        )
    return older, newest


def unlock_destination(
    paths: BackupPaths, secrets: Secrets, store: ObjectStore, *, append_only: bool, everything: bool
) -> tuple[int, list[str]]:
    """Remove the stale locks, or all. Return their number, and the holders of those that remain."""
    with backup_lock(paths):
        cache = recognize(paths, secrets, store)
        locks = DestinationLocks(store, DestinationKey.of(secrets), cache, append_only=append_only)
        return locks.unlock(everything=everything)
