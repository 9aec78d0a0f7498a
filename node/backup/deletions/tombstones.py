"""The deletions that a destination knows of. They are only ever added, so an append-only destination has them too.

Each object in `‹series›/deletions/` is a list of tombstones. One is also added before any snapshot is rewritten, which
invalidates every machine's cached snapshots.
"""

import os
from collections.abc import Callable, Iterable
from dataclasses import dataclass, replace
from typing import Annotated, ClassVar

from consensus.encoding import MalformedError
from consensus.ids import SessionId
from consensus.records import Most, Size, pack, unpack
from node.backup.storage.contents import pack_rows, record_key, rows_in
from node.backup.storage.inventory import manifest_digest
from node.backup.storage.workers import in_order
from node.backup_destinations.cache import DestinationCache
from node.backup_destinations.repository import ObjectChangedError, SnapshotSeries, fetch_piece
from node.objectstore.backends import ObjectStore
from node.sessions.deletions.authority import has_never_arrived
from node.sessions.deletions.queries import DELETIONS
from node.sessions.received.rows import RECEIVED, read_received
from node.store.reading import Reader
from pipeline.proofs.manifest import Signed, open_opening


@dataclass(frozen=True, slots=True)
class Tombstone:
    """What is needed to apply the deletion of a session to any snapshot."""

    VERSION: ClassVar = 1
    deletion: Annotated[bytes, Most(1 << 20)]
    """The signed deletion."""
    manifest: Annotated[bytes, Size(8)]
    """The digest of the session's manifest, as in a snapshot's inventory."""
    generation: int
    """The session's master key. Older keys must not learn of the session."""
    records: Annotated[bytes, Most(1 << 30)] = b""
    """Its signed records as snapshot rows, if a snapshot was taken before they were complete."""


def local_tombstones(reader: Reader) -> dict[SessionId, Tombstone]:
    """Return the deletions in a store."""
    tombstones = {}
    for key, signed in reader.scan(DELETIONS):
        assert isinstance(key[0], bytes)
        if has_never_arrived(reader.get, SessionId(key[0])):
            continue
        try:
            opening = open_opening(unpack(Signed, reader.get("sessions", key) or b""))
            received = read_received(reader.get(RECEIVED, key))
            generation = opening.key_generation if received is None else received.generation
        except MalformedError:
            generation = 0
        manifest = manifest_digest(reader.get("manifests", key) or b"")
        tombstones[SessionId(key[0])] = Tombstone(signed, manifest, generation)
    return tombstones


def with_records(tombstone: Tombstone, session: SessionId, reader: Reader) -> Tombstone:
    """Add a session's signed records to its tombstone."""
    rows = (
        (record_key(table, key), value)
        for table in ("sessions", "chunks", "heads", "manifests")
        for key, value in reader.scan(table, (session,))
    )
    return replace(tombstone, records=pack_rows(rows))


class StoredTombstones:
    """The tombstones at a destination. With `known`, it fetches each list once and drops outdated cached snapshots.

    Those that `is_wanted` rejects are treated as absent.
    """

    def __init__(
        self,
        store: ObjectStore,
        series: list[SnapshotSeries],
        known: DestinationCache | None = None,
        is_wanted: Callable[[SessionId, Tombstone], bool] = lambda _session, _tombstone: True,
    ) -> None:
        self._is_wanted = is_wanted
        self._store = store
        self._known = known
        self._sessions = {key_series: set[SessionId]() for key_series in series}
        self.tombstones = dict[SessionId, Tombstone]()
        self.damaged = list[str]()
        listings = in_order(lambda key_series: key_series.objects(store, "deletions"), series)
        lists = [(key_series, name) for key_series, names in zip(series, listings, strict=True) for name in names]
        self.names = sorted(name for _, name in lists)
        if known is not None and known.read_note("tombstones") != self.names:
            known.distrust_snapshots()
        for (key_series, name), content in zip(lists, in_order(lambda pair: self._read(*pair), lists), strict=True):
            if content is None:
                self.damaged.append(name)
            else:
                self._remember(key_series, content)

    def _read(self, series: SnapshotSeries, name: str) -> bytes | None:
        try:
            if self._known is None:
                return fetch_piece(series, self._store, name)
            return self._known.read_immutable(series, name)
        except ObjectChangedError:
            return None

    def _remember(self, series: SnapshotSeries, content: bytes) -> None:
        for key, value in rows_in(content):
            session, tombstone = SessionId(key), unpack(Tombstone, value)
            if not self._is_wanted(session, tombstone):
                continue
            self._sessions[series].add(session)
            if session not in self.tombstones or not self.tombstones[session].records:
                self.tombstones[session] = tombstone

    def has(self, series: SnapshotSeries, session: SessionId) -> bool:
        """Return whether a deletion is stored under one master key."""
        return session in self._sessions[series]

    def add(self, series: SnapshotSeries, tombstones: Iterable[tuple[SessionId, Tombstone]]) -> None:
        """Store a list, which may be empty. The caller holds the destination's write lock."""
        content = pack_rows((session, pack(tombstone)) for session, tombstone in tombstones)
        unique = os.urandom(32).hex()
        name = f"{series.prefix('deletions')}{unique[:2]}/{unique}"
        series.put(self._store, name, content)
        self.names = sorted([*self.names, name])
        self._remember(series, content)
