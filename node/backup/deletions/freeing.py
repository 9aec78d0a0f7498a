"""Making room at a destination that is too full for a new snapshot. The caller holds its write lock."""

from collections.abc import Collection
from contextlib import suppress
from pathlib import Path

from node.backup.deletions.eraser import DestinationEraser
from node.backup.deletions.prune import Pruner
from node.backup.storage.contents import RECORD
from node.backup.storage.inventory import Coverage
from node.backup.storage.listing import list_chunks
from node.backup.storage.locks import DestinationLocks
from node.backup.storage.snapshots import SnapshotCatalog
from node.backup_destinations.cache import DestinationCache
from node.backup_destinations.registry import withdraw_sessions
from node.backup_destinations.repository import ObjectChangedError, fetch_piece
from node.store.reading import Reader


def prune_without_snapshot(
    catalog: SnapshotCatalog, locks: DestinationLocks, expired: Collection[str], reader: Reader | None
) -> None:
    """Remove the expired snapshots that the newest stored one covers, and the records of runs that did not finish.

    Nothing is removed unless the newest snapshot is intact.
    """
    series, store = catalog.series[0], catalog.store
    if not (names := catalog.names(series)):
        return
    with suppress(ObjectChangedError):
        newest = series.read(store, names[-1])
        for piece in newest.pieces:
            fetch_piece(series, store, series.object_of(piece))
        coverage = Coverage.load(store, series, newest)
        pruner = Pruner(catalog, coverage, locks)
        locks.confirm()
        pruner.remove_snapshots(
            name
            for name in names[:-1]
            if name in expired
            and name in catalog.readable
            and coverage.compare(series, catalog.readable[name].copy).is_covered
        )
        # An unfinished run has stored the records of sessions that only this node has.
        for key, value in () if reader is None else reader.snapshot_rows(["manifests", "sessions"]):
            coverage.inventory.observe(RECORD + key, value)
        pruner.sweep(series, series.objects(store, "pieces"))


def erase_without_snapshot(state: Path, eraser: DestinationEraser, known: DestinationCache) -> None:
    """Apply the pending deletions, which a backup otherwise does last."""
    eraser.announce(append_only=False)
    if eraser.is_pending:
        eraser.erase({series: list_chunks(series, eraser.catalog.store) for series in eraser.catalog.series})
        withdraw_sessions(state, known.key, eraser.erased, erased=True)
