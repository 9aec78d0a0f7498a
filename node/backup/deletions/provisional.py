"""The deletions of a restored data directory that is only assumed to replace its original.

Tombstones bind every machine permanently. These lists bind no machine, and a restore applies each only to the snapshots
that existed when it was written, so the next backup of a living original overrules them. A list, even an empty one,
also tells that original what has happened. Its name is `‹series›/provisional/‹random›/‹ID of the newest snapshot›`.
"""

import os
from collections.abc import Iterable
from contextlib import suppress

from consensus.ids import SessionId
from consensus.records import pack, unpack
from node.backup.deletions.tombstones import StoredTombstones, Tombstone
from node.backup.storage.contents import pack_rows, rows_in
from node.backup.storage.snapshots import snapshot_id
from node.backup_destinations.cache import DestinationCache
from node.backup_destinations.repository import ObjectChangedError, SnapshotSeries, fetch_piece, is_provisional_list
from node.objectstore.backends import ObjectStore


def list_provisional(store: ObjectStore, series: SnapshotSeries, snapshot: str = "") -> list[str]:
    """Return the names of all lists, or of those that apply to a snapshot."""
    names = sorted(filter(is_provisional_list, store.names(series.prefix("provisional"))))
    return [name for name in names if not snapshot or snapshot_id(name) >= snapshot_id(snapshot)]


def read_provisional(store: ObjectStore, series: SnapshotSeries, names: Iterable[str]) -> dict[SessionId, Tombstone]:
    """Return the deletions in some lists. Damaged lists are skipped: nobody has confirmed what they say."""
    tombstones = {}
    for name in names:
        with suppress(ObjectChangedError):
            for key, value in rows_in(fetch_piece(series, store, name)):
                tombstones[SessionId(key)] = unpack(Tombstone, value)
    return tombstones


def add_provisional(
    known: DestinationCache,
    stored: StoredTombstones,
    series: SnapshotSeries,
    newest: str,
    tombstones: Iterable[tuple[SessionId, Tombstone]] = (),
) -> None:
    """Store a list for the snapshots up to `newest`. The caller holds the destination's write lock."""
    stored.add(series, [])  # other machines then distrust their caches, and look for the list
    name = f"{series.prefix('provisional')}{os.urandom(8).hex()}/{newest.rpartition('/')[2]}"
    known.claim([name])
    series.put(known.store, name, pack_rows((session, pack(tombstone)) for session, tombstone in tombstones))
