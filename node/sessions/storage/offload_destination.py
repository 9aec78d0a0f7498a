"""The object store to which chunks are offloaded: `store.chunks_to`."""

import os
import time
import weakref
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final, TypeVar

from node.exits import CommandError, reason
from node.objectstore.errors import DeleteRefusedError, ObjectNotFoundError
from node.objectstore.versions import has_versioning, may_keep_versions
from node.store.chunks.tiers import ChunksUnavailableError, RemovalRefusedError, TieredChunks
from pipeline import durable

if TYPE_CHECKING:
    from node.net.endpoints import Endpoint

UNREACHABLE_S: Final = 30.0
"""The time for which an unreachable destination is not contacted again, since every request would wait as long."""
T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class OffloadSettings:
    """The `store.chunks_*` settings, and the local files that offloading uses."""

    destination: str
    keys_file: str
    region: str
    addressing: str
    socks: Callable[[], "Endpoint"]
    """Returns the SOCKS port through which a bucket is reached."""
    local_limit_gb: int
    root: Path
    """The data directory, which error messages name."""
    local_chunks: Path
    instance_file: Path
    """The file that distinguishes this data directory from its copies."""
    marker_file: Path
    """The local copy of the marker that was written at the destination."""
    position_file: Path
    """The position of the scan for chunks to offload."""
    may_erase: Callable[[], bool]
    """Returns False while the data directory is a trial restore."""


class OffloadDestination:
    """The object store at `store.chunks_to`, with its errors translated to those of chunk storage."""

    def __init__(self, settings: OffloadSettings) -> None:
        from node.objectstore.backends import store_at

        self._local_chunks = settings.local_chunks
        self._away = (0.0, "")
        named = settings.destination
        if not named:
            raise ChunksUnavailableError(
                f"recordings of {settings.root} were offloaded, but store.chunks_to is not set: restore that setting"
            )
        self._folder = Path(named) if named.startswith("/") else None
        try:
            self._store = store_at(
                named, settings.keys_file, settings.socks, region=settings.region, addressing=settings.addressing
            )
        except CommandError as error:
            raise ChunksUnavailableError(str(error)) from error
        weakref.finalize(self, self._store.close)  # close the connections when the last reader is gone

    def names(self, prefix: str) -> dict[str, int]:
        return self._call(partial(self._store.names, prefix), "store.chunks_to cannot be listed")

    def get(self, name: str) -> bytes:
        until, why = self._away
        if time.monotonic() < until:
            raise ChunksUnavailableError(why)
        failure = f"older recordings are at {self._store.title}, which cannot be reached now"
        try:
            return self._call(partial(self._store.get, name), failure)
        except ObjectNotFoundError:
            raise KeyError(name) from None
        except (
            ChunksUnavailableError
        ) as error:  # only here: a destination that is full or read-only still serves recordings
            self._away = time.monotonic() + UNREACHABLE_S, str(error)
            raise

    def put(self, name: str, data: bytes) -> None:
        # There the objects would look like local chunks without a record, which `delete` can remove.
        if self._folder and (self._folder / "chunks").resolve().is_relative_to(self._local_chunks.resolve()):
            raise ChunksUnavailableError(
                f"store.chunks_to leads into {self._local_chunks}: name a directory on another disk"
            )
        self._call(partial(self._store.put, name, data), "store.chunks_to cannot be written")
        if self._folder:
            self._call(partial(_flush, self._folder, name), f"{self._folder} cannot be synced")

    def remove(self, name: str) -> None:
        self._call(partial(self._store.remove, name), "a deleted chunk cannot be removed from store.chunks_to")

    def has_versioning(self) -> bool:
        return has_versioning(self._store)

    def may_keep_versions(self) -> bool:
        return may_keep_versions(self._store)

    def old_versions(self, prefix: str) -> set[str] | None:
        if not may_keep_versions(self._store):
            return set()
        return self._call(partial(self._store.old_versions, prefix), "the versions at store.chunks_to cannot be listed")

    def warnings(self) -> list[str]:
        from node.objectstore.backends import warnings_of

        if self._folder and self._folder.stat().st_dev == self._local_chunks.stat().st_dev:
            return [
                (
                    f"{self._folder} is on the same file system as the data directory, so moving frees nothing: "
                    "is its disk mounted?"
                )
            ]
        return warnings_of(self._store)

    def _call(self, ask: Callable[[], T], failure: str) -> T:
        try:
            return ask()
        except DeleteRefusedError as error:
            raise RemovalRefusedError(str(error)) from error
        except (CommandError, OSError) as error:
            cause = reason(error) if isinstance(error, OSError) else error
            raise ChunksUnavailableError(f"{failure}: {cause}") from error


def _flush(root: Path, name: str) -> None:
    """Sync the directories above a synced file, and evict it from the page cache so that it is read from the disk."""
    for folder in Path(name).parents[1:]:
        durable.sync(root / folder)
    with (root / name).open("rb") as file:
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def destination_warnings(chunks: TieredChunks) -> list[str]:
    """Return warnings about the configuration of `store.chunks_to`. Raises ChunksUnavailableError, OSError."""
    store = chunks.elsewhere()
    return store.warnings() if isinstance(store, OffloadDestination) else []
