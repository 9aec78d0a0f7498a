"""The local cache of backup destinations, in the `backups` subdirectory of the data directory.

    destinations                          the marker ID at each location that this node has used
    written-‹machine›                     the names of the snapshots that this node wrote on this machine
    copies/‹dest›/‹series›-copies-‹time›  a cached snapshot
    copies/‹dest›/‹note›.json             results that the next run builds on
    copies/‹dest›/chunks                  the cached listing of a large bucket (node/backup/destinations/listing)

A backup must also work from a disk that is full or read-only, so failed writes are ignored. Losing any of these files
makes a later run read more or delete less.
"""

import json
import os
import re
import shutil
from collections.abc import Collection, Iterable
from contextlib import suppress
from pathlib import Path
from typing import Final

from blake3 import blake3

from consensus.encoding import MalformedError
from consensus.records import pack, unpack
from node.backup.destinations.repository import HomeCopy, SnapshotSeries
from node.backup.paths import BackupPaths
from node.objectstore.backends import ObjectStore
from pipeline import durable

COPIES: Final = "*-copies-*"
MACHINE_ID: Final = Path("/etc/machine-id")


class DestinationCache:
    """The local cache for one destination."""

    def __init__(self, paths: BackupPaths, store: ObjectStore) -> None:
        self._store = store
        self._folder = _folder(paths.state, store.title)
        self._destinations = paths.state / "destinations"
        # A data directory that was copied to another machine or directory must not claim the snapshots of the original.
        writer = blake3(_contents(MACHINE_ID) + os.fsencode(paths.root.resolve())).hexdigest(length=8)
        self._written = paths.state / f"written-{writer}"

    def marker_id(self) -> str | None:
        """Return the ID of the marker object, which identifies a destination, that was last seen at this location."""
        return self._marker_ids().get(_location(self._store.title))

    def save_marker_id(self, marker_id: str) -> None:
        """Remember the ID that identifies the destination at this location."""
        if self.marker_id() != marker_id:
            ids = self._marker_ids() | {_location(self._store.title): marker_id}
            _write(self._destinations, json.dumps(ids).encode())

    def _marker_ids(self) -> dict[str, str]:
        with suppress(ValueError, TypeError):
            return dict[str, str](json.loads(_contents(self._destinations)))
        return {}

    def written_snapshots(self) -> set[str]:
        """Return the names of the snapshots that this machine wrote, at any destination."""
        return set(_contents(self._written).decode(errors="replace").split())

    def claim(self, names: Iterable[str]) -> None:
        """Remember snapshots as written by this machine."""
        with suppress(OSError), self._written.open("a") as file:
            file.writelines(f"\n{name}" for name in names)

    def cached_snapshots(self) -> set[str]:
        """Return the names of the snapshots that were at the destination after the last run."""
        return {file.name.replace("-", "/") for file in self._folder.glob(f"[0-9a-f]{COPIES}")}

    def read(self, series: SnapshotSeries, name: str) -> HomeCopy:
        """Return a snapshot from the cache, else from the destination. Raises ObjectChangedError, UnavailableError."""
        with suppress(OSError, MalformedError):
            return unpack(HomeCopy, self._file(name).read_bytes())
        snapshot = series.read(self._store, name)
        self.save_snapshot(name, snapshot)
        return snapshot

    def save_snapshot(self, name: str, copy: HomeCopy) -> None:
        """Cache a snapshot."""
        _write(self._file(name), pack(copy))

    def forget_others(self, names: Collection[str]) -> None:
        """Drop all other snapshots from the cache."""
        for name in self.cached_snapshots().difference(names):
            with suppress(OSError):
                self._file(name).unlink()

    def read_note(self, kind: str) -> list[str]:
        """Return the list of object names that an earlier backup saved under `kind`."""
        with suppress(ValueError, TypeError):
            return [str(name) for name in json.loads(_contents(self._folder / f"{kind}.json"))]
        return []

    def save_note(self, kind: str, names: Iterable[str]) -> None:
        """Save a list of object names under `kind` for the next backup."""
        if (listed := list(names)) != self.read_note(kind):
            _write(self._folder / f"{kind}.json", json.dumps(listed).encode())

    def take_listing(self) -> bytes:
        """Return the cached listing and remove it, so that an interrupted run leaves none. Empty if there is none."""
        file = self._folder / "chunks"
        try:
            (self._folder / "objects").unlink(missing_ok=True)  # the listing of earlier releases
            data = file.read_bytes()
            file.unlink()
        except OSError:
            return b""
        return data

    def save_listing(self, data: bytes) -> None:
        """Cache the list of the chunks at the destination."""
        _write(self._folder / "chunks", data)

    def clear(self) -> None:
        """Drop everything that is cached about this location, because another destination is there now."""
        shutil.rmtree(self._folder, ignore_errors=True)

    def _file(self, name: str) -> Path:
        return self._folder / name.replace("/", "-")


def read_cached_snapshots(directory: Path, title: str) -> list[HomeCopy]:
    """Return the cached snapshots of a destination, newest first, without contacting it."""
    snapshots = []
    for file in _folder(directory, title).glob(COPIES):
        with suppress(OSError, MalformedError):
            snapshots.append(unpack(HomeCopy, file.read_bytes()))
    return sorted(snapshots, key=lambda snapshot: snapshot.at, reverse=True)


def _folder(directory: Path, title: str) -> Path:
    return directory / "copies" / blake3(os.fsencode(title)).hexdigest(length=8)


def _location(title: str) -> str:
    """Normalise a path or URL, so that equivalent forms compare equal."""
    if url := re.fullmatch(r"(?i)(https?://[^/]*)(.*)", title):
        return url[1].lower() + url[2].rstrip("/")
    return os.path.realpath(title)


def _contents(file: Path) -> bytes:
    try:
        return file.read_bytes()
    except OSError:
        return b""


def _write(file: Path, data: bytes) -> None:
    with suppress(OSError):
        file.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        durable.replace(file, data)
