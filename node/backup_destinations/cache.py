"""The local cache of backup destinations, in the `backups` subdirectory of the data directory.

    written-‹machine›                     the names of the snapshots that this node wrote on this machine
    written-restored                      the snapshots up to the one from which this node was restored
    copies/‹dest›/objects-‹name›          a cached list of deletions, sealed
    copies/‹dest›/‹series›-copies-‹time›  a cached snapshot
    copies/‹dest›/‹note›.json             results that the next run builds on
    copies/‹dest›/chunks                  the cached listing of a large bucket (node/backup/storage/listing)

A backup must also work from a disk that is full or read-only, so a failed write never stops it. It is reported
unless its only effect is that a later run reads more.
"""

import json
import os
import re
import shutil
from collections.abc import Collection, Iterable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

from blake3 import blake3

from consensus.records import pack, unpack
from node.backup_destinations.destination import DESTINATION_NOTE, Destination, cache_folder, unlisted_destination
from node.backup_destinations.outcomes import OLD_VAULT, has_old_passphrase
from node.backup_destinations.paths import BackupPaths
from node.backup_destinations.repository import OVERHEAD, HomeCopy, SnapshotSeries, fetch_piece
from node.files.failures import activity_for, reporting_failure
from node.files.state_file import OnDamage, StateFile
from node.objectstore.backends import ObjectStore
from node.text.console import format_count
from pipeline import durable
from pipeline.sealing.seal import ChunkAuthenticationError

COPIES: Final = "*-copies-*"
MACHINE_ID: Final = Path("/etc/machine-id")
DAMAGED: Final = "damaged"
"""The note that lists the objects found damaged, which the next backup uploads again."""
_NEEDED_NOTES: Final = (DAMAGED, "covered", "lock")
"""Without these, the next backup overlooks damage or a vanished snapshot, or waits for this node's own lock."""
_WRITTEN_NAME: Final = re.compile(rb"[0-9a-f]{32}/(?:copies|provisional/[0-9a-f]{16})/[0-9a-f]{16}")


WRITTEN_SNAPSHOTS: Final = StateFile(
    "backups/written-*",
    lambda data: {name.decode() for name in _WRITTEN_NAME.findall(data)},
    OnDamage.IGNORE,
    "this machine's snapshots count as another's",
)
CACHED_SNAPSHOT: Final = StateFile(
    f"backups/copies/*/{COPIES}", partial(unpack, HomeCopy), OnDamage.REBUILD, "that snapshot is fetched again"
)


def directory_id(root: Path) -> str:
    """Return an ID of a data directory that changes if it is copied to another path or machine."""
    return blake3(_contents(MACHINE_ID) + os.fsencode(root.resolve())).hexdigest(length=8)


def mark_old_passphrase(state: Path, key: str, *, is_old: bool) -> None:
    """Record whether a destination has missed a change of the passphrase. A write error is only reported."""
    if is_old == has_old_passphrase(state, key):
        return
    folder = cache_folder(state, key)
    activity = activity_for("backup-passphrase", folder.name)
    with reporting_failure(state.parent, activity, f"the note on the passphrase of {key} cannot be saved"):
        if is_old:
            _replace(folder / OLD_VAULT, b"[]")
        else:
            durable.remove(folder / OLD_VAULT)


class DestinationCache:
    """The local cache for one destination. `recognize` returns that of the destination that is at a location now."""

    def __init__(self, paths: BackupPaths, store: ObjectStore) -> None:
        self.store = store
        self._root = paths.root
        self.state = paths.state
        self.destination: Destination = unlisted_destination((), store.title)
        # A data directory that was copied to another machine or directory must not claim the snapshots of the original.
        self._written = paths.state / f"written-{directory_id(paths.root)}"
        self._is_trusted = True
        self._has_failed = False

    @property
    def key(self) -> str:
        """The key of the destination's receipt and results."""
        return self.destination.key

    @property
    def label(self) -> str:
        """The destination's description in messages that are read when another disk may be in its place."""
        return self.destination.label

    @property
    def folder(self) -> Path:
        """The directory of this cache."""
        return cache_folder(self.state, self.key)

    def written_snapshots(self) -> set[str]:
        """Return the names of the snapshots that this machine wrote, at any destination."""
        return WRITTEN_SNAPSHOTS.read(self._written) or set()

    def claim(self, names: Iterable[str]) -> None:
        """Remember snapshots as written by this machine."""
        with (
            reporting_failure(self._root, "backup-written", "the list of this machine's snapshots cannot be saved"),
            self._written.open("a", encoding="utf-8") as file,
        ):
            file.writelines(f"\n{name}\n" for name in names)  # whatever a crash adds must not join a name
            file.flush()
            for path in (self._written, self._written.parent):
                durable.sync(path)

    def drop_unreadable_claims(self) -> list[str]:
        """Remove what a crash has left in the list of this machine's snapshots, and return a warning about it."""
        data = _contents(self._written)
        dropped = len(_WRITTEN_NAME.sub(b"", data).replace(b"\n", b""))
        if not dropped:
            return []
        _write(self._written, b"".join(name + b"\n" for name in _WRITTEN_NAME.findall(data)))
        warning = (
            f"dropped {format_count(dropped, 'unreadable byte')} from {self._written}, as a power cut can leave them: "
            "if a snapshot no longer expires, `lucid-node backup forget` removes it"
        )
        return [warning]

    def inherit(self, names: Iterable[str]) -> None:
        """Remember the snapshots that precede a restore of this data directory. Raises OSError."""
        _replace(self._written.with_name("written-restored"), "\n".join(names).encode())

    def lineage(self) -> set[str]:
        """Return the snapshots of this data directory, also from before it was moved, copied or restored."""
        files = self._written.parent.glob("written-*")
        return {name for file in files for name in WRITTEN_SNAPSHOTS.read(file) or ()}

    def distrust_snapshots(self) -> None:
        """Fetch the snapshots again, because they may have been rewritten."""
        self._is_trusted = False

    def trust_snapshots(self, tombstones: Iterable[str]) -> None:
        """Record that the cached snapshots are valid for as long as the destination has these lists of deletions."""
        if not self._has_failed:
            self.save_note("tombstones", tombstones)

    def read_immutable(self, series: SnapshotSeries, name: str) -> bytes:
        """Return an object that never changes, and fetch it only once. Raises ObjectChangedError, UnavailableError."""
        file = self.folder / f"objects-{name.rpartition('/')[2]}"
        with suppress(ChunkAuthenticationError):
            if len(sealed := _contents(file)) >= OVERHEAD:
                return series.key.open(sealed, name.encode())
        content = fetch_piece(series, self.store, name)
        _write(file, series.key.seal(content, name.encode()))
        return content

    def cached_snapshots(self) -> set[str]:
        """Return the names of the snapshots that were at the destination after the last run."""
        return {file.name.replace("-", "/") for file in _snapshot_files(self.folder)}

    def read(self, series: SnapshotSeries, name: str) -> HomeCopy:
        """Return a snapshot from the cache, else from the destination. Raises ObjectChangedError, UnavailableError."""
        if self._is_trusted and (cached := CACHED_SNAPSHOT.read(self._file(name))) is not None:
            return cached
        snapshot = series.read(self.store, name)
        self.save_snapshot(name, snapshot)
        return snapshot

    def save_snapshot(self, name: str, copy: HomeCopy) -> None:
        """Cache a snapshot."""
        self._has_failed |= not _write(self._file(name), pack(copy))

    def forget_others(self, names: Collection[str]) -> None:
        """Drop all other snapshots from the cache."""
        for name in self.cached_snapshots().difference(names):
            with suppress(OSError):
                self._file(name).unlink()

    def read_note(self, kind: str) -> list[str]:
        """Return the list of object names that an earlier backup saved under `kind`."""
        return DESTINATION_NOTE.read(self.folder / f"{kind}.json") or []

    def save_note(self, kind: str, names: Iterable[str]) -> None:
        """Save a list of object names under `kind` for the next backup."""
        what = f"the results for the next backup at {self.store.title} cannot be saved"
        activity = activity_for(f"backup-{kind}", self.folder.name)
        with reporting_failure(self._root, activity, what) if kind in _NEEDED_NOTES else suppress(OSError):
            if (listed := list(names)) != self.read_note(kind):
                _replace(self.folder / f"{kind}.json", json.dumps(listed).encode())

    def take_listing(self) -> bytes:
        """Return the cached listing and remove it, so that an interrupted run leaves none. Empty if there is none."""
        file = self.folder / "chunks"
        try:
            (self.folder / "objects").unlink(missing_ok=True)  # the listing of earlier releases
            data = file.read_bytes()
            durable.remove(file)
        except OSError:
            return b""
        return data

    def save_listing(self, data: bytes) -> None:
        """Cache the list of the chunks at the destination."""
        _write(self.folder / "chunks", data)

    def clear(self) -> None:
        """Drop everything that is cached about this destination, because it starts over."""
        shutil.rmtree(self.folder, ignore_errors=True)

    def _file(self, name: str) -> Path:
        return self.folder / name.replace("/", "-")


def read_cached_snapshots(directory: Path, key: str) -> list[HomeCopy]:
    """Return the cached snapshots of a destination, newest first, without contacting it."""
    snapshots = filter(None, map(CACHED_SNAPSHOT.read, _snapshot_files(cache_folder(directory, key))))
    return sorted(snapshots, key=lambda snapshot: snapshot.at, reverse=True)


def _snapshot_files(folder: Path) -> list[Path]:
    with suppress(OSError):  # the destination has the snapshots too, and `doctor` names the directory
        return list(folder.glob(f"[0-9a-f]{COPIES}"))
    return []


def _contents(file: Path) -> bytes:
    try:
        return file.read_bytes()
    except OSError:
        return b""


def _replace(file: Path, data: bytes) -> None:
    durable.make_directory(file.parent)
    durable.replace(file, data)


def _write(file: Path, data: bytes) -> bool:
    with suppress(OSError):
        _replace(file, data)
        return True
    return False
