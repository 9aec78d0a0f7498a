"""Access to a node's sealed chunks, on its disk or offloaded to `store.chunks_to`."""

import os
import time
import weakref
from collections.abc import Callable
from functools import cache, partial
from pathlib import Path
from typing import Final, TypeVar

from node.config import Home
from node.exits import CommandError, reason
from node.objectstore.errors import DeleteRefusedError, ObjectNotFoundError
from node.sessions.tier_marker import identify
from node.store.tiers import ChunksUnavailableError, OffloadStore, RemovalRefusedError, TieredChunks
from pipeline import durable

UNREACHABLE_S: Final = 30.0
"""The time for which an unreachable destination is not contacted again, since every request would wait as long."""
T = TypeVar("T")


class _OffloadDestination:
    """The object store at `store.chunks_to`, with its errors translated to those of chunk storage."""

    def __init__(self, home: Home) -> None:
        from node.objectstore.backends import place_at
        from node.transport_setup import exit_socks_endpoint

        self._home = home
        self._away = (0.0, "")
        config = home.config()
        named = config.store_chunks_to
        socks = partial(exit_socks_endpoint, home, config)
        if not named:
            raise ChunksUnavailableError(
                f"recordings of {home.path} were offloaded, but store.chunks_to is not set: restore that setting"
            )
        self._folder = Path(named) if named.startswith("/") else None
        s3 = {"region": config.store_chunks_region, "addressing": config.store_chunks_addressing}
        try:
            self._place = place_at(named, config.store_chunks_keys_file, socks, **s3)
        except CommandError as error:
            raise ChunksUnavailableError(str(error)) from error
        weakref.finalize(self, self._place.close)  # close the connections when the last reader is gone

    def names(self, prefix: str) -> dict[str, int]:
        return self._call(partial(self._place.names, prefix), "store.chunks_to cannot be listed")

    def get(self, name: str) -> bytes:
        until, why = self._away
        if time.monotonic() < until:
            raise ChunksUnavailableError(why)
        failure = f"older recordings are at {self._place.title}, which cannot be reached now"
        try:
            return self._call(partial(self._place.get, name), failure)
        except ObjectNotFoundError:
            raise KeyError(name) from None
        except (
            ChunksUnavailableError
        ) as error:  # only here: a destination that is full or read-only still serves recordings
            self._away = time.monotonic() + UNREACHABLE_S, str(error)
            raise

    def put(self, name: str, data: bytes) -> None:
        # There the objects would look like local chunks without a record, which `delete` can remove.
        if self._folder and (self._folder / "chunks").resolve().is_relative_to(self._home.chunks.resolve()):
            raise ChunksUnavailableError(
                f"store.chunks_to leads into {self._home.chunks}: name a directory on another disk"
            )
        self._call(partial(self._place.put, name, data), "store.chunks_to cannot be written")
        if self._folder:
            self._call(partial(_flush, self._folder, name), f"{self._folder} cannot be synced")

    def remove(self, name: str) -> None:
        self._call(partial(self._place.remove, name), "a deleted chunk cannot be removed from store.chunks_to")

    def warnings(self) -> list[str]:
        from node.objectstore.backends import warnings_of

        if self._folder and self._folder.stat().st_dev == self._home.chunks.stat().st_dev:
            return [
                (
                    f"{self._folder} is on the same file system as the data directory, so moving frees nothing: "
                    "is its disk mounted?"
                )
            ]
        return warnings_of(self._place)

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


def chunks_of(home: Home, *, quota_bytes: int = 0) -> TieredChunks:
    """Return the chunk store of a data directory, including offloaded chunks."""
    place: Callable[[], OffloadStore] = cache(partial(_OffloadDestination, home))
    return TieredChunks(home.chunks, home.moved, place, quota_bytes=quota_bytes, identify=partial(identify, home))


def destination_warnings(chunks: TieredChunks) -> list[str]:
    """Return warnings about the configuration of `store.chunks_to`. Raises ChunksUnavailableError, OSError."""
    place = chunks.elsewhere()
    return place.warnings() if isinstance(place, _OffloadDestination) else []
