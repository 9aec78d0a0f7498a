"""The snapshots at a destination under all of a node's master keys, and the choice of the one to restore."""

from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import pairwise
from typing import Final

from node.backup.storage.inventory import Coverage, read_origin
from node.backup.storage.workers import in_order
from node.backup_destinations.cache import DestinationCache
from node.backup_destinations.repository import HomeCopy, ObjectChangedError, SnapshotSeries
from node.exits import UnavailableError, UsageError
from node.objectstore.backends import ObjectStore
from node.text.console import format_count, format_time
from node.wallet.vault import Secrets

COMPARED_MAX: Final = 100
"""A restore compares this many of the newest snapshots session by session, and an older one only if it has more
sessions than its successor. An append-only destination can hold thousands.
"""
_FROM_UNCONFIRMED: Final = "which a trial or an unconfirmed restore wrote"


def snapshot_id(name: str) -> str:
    """Return the ID by which users name a snapshot."""
    return f"{int(name.rpartition('/')[2], 16):012x}"


@dataclass(frozen=True, slots=True)
class StoredSnapshot:
    """A readable snapshot."""

    series: SnapshotSeries
    name: str
    copy: HomeCopy

    @property
    def title(self) -> str:
        """The description of the snapshot in messages."""
        return f"snapshot {snapshot_id(self.name)} of {format_time(self.copy.at)}"

    def pieces(self) -> set[str]:
        """Return the names of the objects that it refers to."""
        return {self.series.object_of(piece) for piece in self.copy.pieces}


class SnapshotCatalog:
    """All snapshots of some series, the oldest first. With `known`, cached snapshots are not fetched."""

    def __init__(self, store: ObjectStore, series: list[SnapshotSeries], known: DestinationCache | None = None) -> None:
        self.store = store
        self.series = series
        self.readable = dict[str, StoredSnapshot]()
        self.damaged = dict[str, int]()
        """The sizes of the snapshots that fail authentication."""
        sizes = dict[str, int]()
        for listed in in_order(lambda key_series: key_series.objects(store, "copies"), series):
            sizes |= listed
        for name in sorted(sizes, key=lambda name: name.rpartition("/")[2]):
            owner = self.series_of(name)
            try:
                copy = owner.read(store, name) if known is None else known.read(owner, name)
            except ObjectChangedError:
                self.damaged[name] = sizes[name]
            else:
                self.readable[name] = StoredSnapshot(owner, name, copy)

    def series_of(self, name: str) -> SnapshotSeries:
        """Return the series (the backups under one master key) that the named object belongs to."""
        return next(series for series in self.series if name.startswith(f"{series.name}/"))

    def names(self, series: SnapshotSeries | None = None) -> list[str]:
        """Return the names of all snapshots, or those of one series, including the damaged ones."""
        every = sorted([*self.readable, *self.damaged], key=lambda name: name.rpartition("/")[2])
        return [name for name in every if series is None or name.startswith(f"{series.name}/")]

    def find_by_id(self, wanted: str) -> list[str]:
        """Return the names of the snapshots with an ID. Raises UsageError if there is none."""
        matches = [name for name in self.names() if snapshot_id(name).lstrip("0") == wanted.strip().lower().lstrip("0")]
        if not matches:
            raise UsageError(f"{self.store.title} has no snapshot {wanted}: `lucid-node backup list` shows their IDs")
        return matches

    def unreferenced(self, series: SnapshotSeries, pieces: Iterable[str]) -> set[str]:
        """Return those of the given pieces (stored batches of rows) that no readable snapshot refers to."""
        left = set(pieces)
        for snapshot in self.readable.values():
            if snapshot.series == series:
                left -= snapshot.pieces()
        return left


def read_catalog(store: ObjectStore, secrets: Secrets, warn: Callable[[str], None]) -> SnapshotCatalog:
    """Read the snapshots under all master keys, and warn about the damaged ones."""
    catalog = SnapshotCatalog(store, SnapshotSeries.all_of(secrets))
    for name in catalog.damaged:
        warn(f"the snapshot {name} at {store.title} was changed or damaged, and is skipped")
    return catalog


@dataclass(frozen=True, slots=True)
class RestoreChoice:
    """The snapshot to restore."""

    snapshot: StoredSnapshot
    faults: list[str] = field(default_factory=list)
    """Data that the destination holds or held, but that a restore of this snapshot omits."""
    warnings: list[str] = field(default_factory=list)


def choose(catalog: SnapshotCatalog) -> RestoreChoice:
    """Choose the newest snapshot that holds every session at the destination, or else the newest.

    A trial restore's snapshot is chosen only if it adds sessions, and does not displace a living original's.
    Raises UnavailableError if there is none, and ObjectChangedError if the newest is damaged.
    """
    store = catalog.store
    snapshots = list(reversed(catalog.readable.values()))
    if not snapshots:
        raise no_snapshot(catalog)
    choice = RestoreChoice(snapshots[0])
    if len(catalog.names()) > 1:
        first = next((snapshot for snapshot in snapshots if not _is_trial(store, snapshot)), snapshots[0])
        if first != snapshots[0]:
            choice = RestoreChoice(first, warnings=[f"skipping {snapshots[0].title}, {_FROM_UNCONFIRMED}"])
        coverage, others = _uncovered(catalog, first)
        if others and not _displaces_original(store, others[0][0], first):
            with suppress(ObjectChangedError):
                fuller = others[0][0]
                its_coverage, beyond = _uncovered(catalog, fuller)
                if not beyond:
                    warning = f"restoring {fuller.title}, because some of its sessions are missing from the newer ones"
                    if _is_trial(store, fuller):
                        warning = (
                            f"restoring {fuller.title}, {_FROM_UNCONFIRMED}, because it has sessions that the others "
                            f"lack; any that were deleted there may still be in --snapshot {snapshot_id(first.name)}"
                        )
                    choice = RestoreChoice(fuller, warnings=[warning])
                    coverage = its_coverage
                    others = []
        for other, count in others:
            remedy = "run `lucid-node backup add-sessions` for this destination"
            if other == snapshots[0] != first:
                remedy = (
                    "a restored copy and its original both back up here. If the original is no longer in use, "
                    "run `lucid-node backup replace-original` in the copy and back up again"
                )
            choice.faults.append(
                f"{other.title} has {format_count(count, 'more session')}: {remedy}, or restore it into another "
                f"directory with `lucid-node backup restore DIR --snapshot {snapshot_id(other.name)}`"
            )
        choice.faults.extend(_lost_with_damaged(catalog, coverage))
    if store.names(catalog.series[0].rotated):
        choice.faults.append(
            "the backups continue under a newer master key than these keys hold: restore with the vault's passphrase, "
            "or with keys that were exported after the last `keys rotate`"
        )
    return choice


def _is_trial(store: ObjectStore, snapshot: StoredSnapshot) -> bool:
    return read_origin(store, snapshot.series, snapshot.copy).is_trial


def _displaces_original(store: ObjectStore, snapshot: StoredSnapshot, other: StoredSnapshot) -> bool:
    """Return whether a restored copy wrote `snapshot`, and its original wrote `other` later or is otherwise in use."""
    copy, original = (read_origin(store, each.series, each.copy) for each in (snapshot, other))
    is_copy = not original.is_trial and (copy.is_trial or copy.restored > original.restored)
    return is_copy and (copy.has_diverged or snapshot_id(snapshot.name) < snapshot_id(other.name))


def no_snapshot(catalog: SnapshotCatalog) -> UnavailableError:
    """Return the error for a destination without a readable snapshot."""
    return UnavailableError(
        f"{catalog.store.title} has no {'intact ' if catalog.damaged else ''}snapshot that these keys open: check that "
        "its disk is mounted, and that exported keys are newer than the last `keys rotate`"
    )


def _uncovered(catalog: SnapshotCatalog, chosen: StoredSnapshot) -> tuple[Coverage, list[tuple[StoredSnapshot, int]]]:
    """Return the snapshots that add sessions to `chosen`, the newest first, and how many each adds."""
    coverage = Coverage.load(catalog.store, chosen.series, chosen.copy)
    snapshots = list(reversed(catalog.readable.values()))
    shrinking = [
        older for newer, older in pairwise(snapshots[COMPARED_MAX - 1 :]) if older.copy.sessions > newer.copy.sessions
    ]
    others = [
        (other, coverage.compare(other.series, other.copy).extra) for other in (*snapshots[:COMPARED_MAX], *shrinking)
    ]
    return coverage, [(snapshot, count) for snapshot, count in others if count]


def _lost_with_damaged(catalog: SnapshotCatalog, coverage: Coverage) -> list[str]:
    """Report damaged snapshots whose pieces contain sessions that are missing from the chosen snapshot."""
    for series in dict.fromkeys(map(catalog.series_of, catalog.damaged)):
        for piece in sorted(catalog.unreferenced(series, series.objects(catalog.store, "pieces"))):
            with suppress(ObjectChangedError):
                if not coverage.covers_piece(series, piece):
                    return ["a damaged snapshot had more sessions, which this backup cannot restore"]
    return []
