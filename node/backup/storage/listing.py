"""Lists the chunks at a destination with little memory, and caches the listing of a large one.

Some servers read every object to list it, and over Tor each thousand names take seconds. In a directory the
names are cheap and are compared on every run, but each size takes a system call.
"""

import os
import secrets
from collections.abc import Collection, Iterator
from functools import partial
from typing import Final

from blake3 import blake3

from consensus.ids import Millis
from consensus.time_units import DAY_MS
from node.backup.storage.digests import DigestTable
from node.backup.storage.workers import as_finished
from node.backup_destinations.cache import DestinationCache
from node.backup_destinations.repository import SnapshotSeries
from node.home.hanging import TRANSFER_S, call_disk
from node.objectstore.backends import DirectoryObjectStore, ObjectStore

CACHED_MS: Final = 7 * DAY_MS
SMALL_OBJECTS: Final = 1000
SMALL_BYTES: Final = 500_000_000
"""A bucket within both bounds is listed on every run, and so is a directory within the first."""
_SHARD_OBJECTS: Final = 40
"""With more in the first of the 256 shards, there are over 10,000 chunks, and they are listed shard by shard."""


def list_chunks(series: SnapshotSeries, store: ObjectStore) -> DigestTable:
    """Return the size of every chunk that is backed up under one master key (`series`), keyed by chunk ID."""
    table = DigestTable()
    for objects in _listings(series, store):
        for name, size in objects.items():
            table.put(digest_of(name), size)
    return table


def digest_of(name: str) -> bytes:
    """Return the digest at the end of an object's name."""
    return bytes.fromhex(name[-64:])


def _listings(series: SnapshotSeries, store: ObjectStore) -> Iterator[dict[str, int]]:
    first = series.objects(store, "chunks", "00")
    if len(first) <= _SHARD_OBJECTS:
        yield series.objects(store, "chunks")
    else:
        yield first
        yield from as_finished(partial(series.objects, store, "chunks"), (f"{shard:02x}" for shard in range(1, 256)))


def cached_chunks(
    series: SnapshotSeries, store: ObjectStore, known: DestinationCache, snapshots: Collection[str], now: Millis
) -> tuple[Millis, DigestTable]:
    """Return the chunks that are backed up under one master key (`series`), and when they were listed.

    The cache is used for a week, as long as no other machine has changed the snapshots and a random shard still matches
    it. In a directory all names must match too, and once a day all sizes, which counts as a new listing.
    """
    data = memoryview(known.take_listing())
    check = data[:32]
    body = data[32:]
    listed = Millis(int.from_bytes(body[:8], "big"))
    if check == _check(series, snapshots, body) and len(table := DigestTable(body[8:])):
        if isinstance(store, DirectoryObjectStore):
            is_recent = 0 <= now - listed < DAY_MS
            if _sample_matches(series, store, table) and _files_match(series, store, table, with_sizes=not is_recent):
                return listed if is_recent else now, table
        elif 0 <= now - listed < CACHED_MS and _sample_matches(series, store, table):
            return listed, table
    return now, list_chunks(series, store)


def cache_chunks(
    series: SnapshotSeries,
    store: ObjectStore,
    known: DestinationCache,
    snapshots: Collection[str],
    listed: Millis,
    table: DigestTable,
) -> None:
    """Cache the listing at the end of a successful run, unless listing again is cheap."""
    is_bucket = not isinstance(store, DirectoryObjectStore)
    if len(table) > SMALL_OBJECTS or (is_bucket and sum(size for _, size in table.entries()) > SMALL_BYTES):
        body = listed.to_bytes(8, "big") + table.dump()
        known.save_listing(_check(series, snapshots, body) + body)


def _check(series: SnapshotSeries, snapshots: Collection[str], body: bytes | memoryview) -> bytes:
    return blake3(" ".join([series.name, *sorted(snapshots)]).encode()).update(body).digest()


def _sample_matches(series: SnapshotSeries, store: ObjectStore, table: DigestTable) -> bool:
    """Compare one shard, which reveals a loss of many objects, as by a bucket's lifecycle rule."""
    shard = next(filter(table.shard, secrets.SystemRandom().sample(range(256), 256)))
    stored = DigestTable()
    for name, size in series.objects(store, "chunks", f"{shard:02x}").items():
        stored.put(digest_of(name), size)
    return set(table.shard(shard)) <= set(stored.shard(shard))


def _files_match(series: SnapshotSeries, store: DirectoryObjectStore, table: DigestTable, *, with_sizes: bool) -> bool:
    """Return False if a directory has lost or gained a chunk, or `with_sizes` if one has another size."""
    for shard in range(256):
        try:
            folder = f"{store.root}/{series.prefix('chunks')}{shard:02x}"
            names, sizes = call_disk(store.root, partial(_read_shard, folder, with_sizes=with_sizes), TRANSFER_S)
        except FileNotFoundError:
            names, sizes = [], None
        except OSError:  # the full listing reports it
            return False
        if not table.matches(shard, names, sizes):
            return False
    return True


def _read_shard(folder: str, *, with_sizes: bool) -> tuple[list[str], list[int] | None]:
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY)
    try:
        with os.scandir(descriptor) as entries:
            files = [entry for entry in entries if len(entry.name) == 64 and entry.is_file()]
        return [file.name for file in files], [file.stat().st_size for file in files] if with_sizes else None
    finally:
        os.close(descriptor)
