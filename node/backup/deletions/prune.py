"""Removing expired and redundant data, each with the proof that it requires. The caller holds the write lock.

Snapshots are deleted before their pieces, so an interrupted run leaves no snapshot that cannot be restored.
"""

from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from datetime import UTC, datetime

from node.backup.deletions.provisional import list_provisional
from node.backup.runs.recordings import RecordingBackup
from node.backup.storage.contents import RECORD
from node.backup.storage.inventory import Coverage
from node.backup.storage.locks import DestinationLocks
from node.backup.storage.snapshots import SnapshotCatalog, snapshot_id
from node.backup.storage.vaults import vault_names
from node.backup.storage.workers import as_finished
from node.backup_destinations.repository import HomeCopy, ObjectChangedError, SnapshotSeries, fetch_piece
from node.objectstore.errors import ObjectNotFoundError, ObjectUnreadableError
from node.store.reading import Reader
from node.text.console import format_count
from pipeline.proofs.manifest import Chunk


class Pruner:
    """Deletion of data at one destination. `coverage` compares with a snapshot that is retained.

    The methods raise DeleteRefusedError, LockedError, LockLostError and UnavailableError.
    """

    def __init__(self, catalog: SnapshotCatalog, coverage: Coverage, locks: DestinationLocks) -> None:
        self._catalog = catalog
        self._store = catalog.store
        self.coverage = coverage
        self._locks = locks
        self._released = set[str]()
        """The pieces of the snapshots that were removed."""
        self.removed = 0
        self.warnings = list[str]()
        self.damaged = list[str]()
        """Objects that failed a check, for the next backup to upload again."""

    def _remove(self, names: Iterable[str]) -> None:
        for _ in as_finished(self._locks.remove_object, names):
            self.removed += 1

    def remove_snapshots(self, names: Iterable[str]) -> None:
        """Remove snapshots that the caller has shown to be unwanted, or redundant with a retained one."""
        for name in list(names):
            self._remove([name])
            self._catalog.damaged.pop(name, None)
            if (snapshot := self._catalog.readable.pop(name, None)) is not None:
                self._released |= snapshot.pieces()

    def sweep(self, series: SnapshotSeries, pieces: Mapping[str, int], *, force: bool = False) -> bool:
        """Remove damaged snapshots, and batches of rows that no snapshot refers to. Return whether that was safe.

        Pieces of unknown origin are read first, unless `force` is set. Most are leftovers of an interrupted run, but
        they may belong to a snapshot that is damaged, or that a file synchroniser has not delivered yet.
        """
        unreferenced = self._catalog.unreferenced(series, pieces)
        damaged = [name for name in self._catalog.names(series) if name in self._catalog.damaged]
        unknown = [] if force else sorted(unreferenced - self._released)
        if not all(self._is_redundant(series, name, pieces[name]) for name in unknown):
            self.warnings.append(
                f"{self._store.title} has records that no intact snapshot refers to and that may hold other sessions, "
                "so "
                "they were kept: `lucid-node backup forget --force` removes them"
            )
            return False
        if doubtful := [name for name in damaged if not self._is_damaged(series, name, self._catalog.damaged[name])]:
            self.warnings.append(
                f"snapshot {snapshot_id(doubtful[0])} at {self._store.title} could not be read, "
                "so no records were removed: "
                f"if this persists, run `lucid-node backup forget --snapshot {snapshot_id(doubtful[0])}`"
            )
            return False
        self.remove_snapshots(damaged)
        self.warnings += [f"removed the damaged snapshot {snapshot_id(name)}" for name in damaged]
        self._remove(sorted(unreferenced))
        return True

    def _is_redundant(self, series: SnapshotSeries, piece: str, size: int) -> bool:
        try:
            return self.coverage.covers_piece(series, piece)
        except ObjectChangedError:
            return self._is_damaged(series, piece, size)

    def _is_damaged(self, series: SnapshotSeries, name: str, size: int) -> bool:
        """Return whether the stored object itself is damaged, and not just the responses that carried it."""
        with suppress(ObjectNotFoundError, ObjectUnreadableError):
            first = self._store.get(name)
            try:
                series.get(self._store, name)
            except ObjectChangedError:
                return len(first) == size and self._store.get(name) == first
        return False

    def retire(self, former: SnapshotSeries, recordings: RecordingBackup, *, with_vault: bool) -> bool:
        """Remove the backup under a former master key, whose readable snapshots the caller has proved to be covered.

        Each of its chunks is first read back from the current series. Chunks that this node has no record of stay,
        since the records may return. Return whether nothing of the series is left.
        """
        if not all(map(recordings.is_current, recordings.stored_under(former))):
            self.warnings.append(
                "the backup under a former master key was kept, because it has recordings that are missing from the "
                "current one: a complete `lucid-node backup --chunks` replaces it"
            )
            return False
        failed = [name for name in as_finished(self._read_back, recordings.stored_under(former)) if name]
        if failed:
            self.damaged += failed
            return False
        pieces = former.objects(self._store, "pieces")
        if not self.sweep(former, pieces):
            return False
        self.remove_snapshots(self._catalog.names(former))
        self._remove(sorted(self._released & pieces.keys()))
        before = self.removed
        self._remove(former.chunk(chunk.file) for chunk in recordings.stored_under(former))
        unknown = len(recordings.stored[former]) - (self.removed - before)
        self._remove(
            [*(vault_names(self._store, former.name) if with_vault else []), *self._store.names(former.rotated)]
        )
        self._remove([*former.objects(self._store, "deletions"), *list_provisional(self._store, former)])
        if unknown:
            self.warnings.append(
                f"{format_count(unknown, 'chunk')} without a record on this node stayed in {former.prefix('chunks')} "
                "at "
                f"{self._store.title}: delete that directory if you do not want those recordings"
            )
        return not unknown

    def _read_back(self, chunk: Chunk) -> str | None:
        """Return the object name of a chunk if its backup under the current master key cannot be read."""
        series = self._catalog.series[0]
        try:
            series.get(self._store, series.chunk(chunk.file))
        except (ObjectNotFoundError, ObjectChangedError):
            return series.chunk(chunk.file)
        return None


def select_retained(copies: Mapping[str, HomeCopy], days: int, weeks: int, months: int) -> set[str]:
    """Return the snapshots to keep: the newest, and the newest of each of the last `days`, `weeks` and `months`.

    Only periods that have a snapshot are counted.
    """
    newest = sorted(copies, reverse=True)
    kept = set(newest[:1])
    for count, form in ((days, "%Y-%j"), (weeks, "%G-%V"), (months, "%Y-%m")):
        first = dict[str, str]()
        for name in newest:
            first.setdefault(datetime.fromtimestamp(copies[name].at / 1000, UTC).strftime(form), name)
        kept.update(list(first.values())[:count])
    return kept


def compare_all(
    catalog: SnapshotCatalog, coverage: Coverage, proven: Collection[str]
) -> tuple[set[str], dict[str, int], list[str]]:
    """Compare all snapshots with a new one. Return those that it covers, how many sessions others add, and warnings.

    `proven` is the previous run's result, with that run's snapshot as the first name. A snapshot that covers the first
    one covers them all.
    """
    covered = set[str]()
    extra = dict[str, int]()
    warnings = list[str]()
    previous = next(iter(proven), "")
    for name, snapshot in reversed(catalog.readable.items()):
        if name in covered:
            continue
        result = coverage.compare(snapshot.series, snapshot.copy)
        forget = f"`lucid-node backup forget --snapshot {snapshot_id(name)}`"
        if result.is_covered:
            covered |= {name, *(proven if name == previous else ())}
        elif result.extra:
            extra[name] = result.extra
        elif not result.is_readable:
            warnings.append(f"{snapshot.title} is damaged and was kept: {forget} removes it")
    return covered & catalog.readable.keys(), extra, warnings


def prune_without_snapshot(
    catalog: SnapshotCatalog, locks: DestinationLocks, expired: Collection[str], reader: Reader | None
) -> None:
    """Remove the expired snapshots that the newest stored one covers, and the records of runs that did not finish.

    This makes room at a full destination. Nothing is removed unless the newest snapshot is intact.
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
