"""Who wrote a snapshot, which sessions it holds, and the proof that one snapshot holds every session of another.

A snapshot starts with its inventory, in pieces of its own:

    "H"                the first row: 01 for a trial restore, 02 for a diverged one, else 00 ‖ the host name
    "H2"               the time of an unanswered restore, else 0, as u64 ‖ the path of the data directory
    "I" ‖ session      the first 8 bytes of its manifest's BLAKE3, or nothing if the session is open or has lost records
    "J"                the last row: 01 if the recordings were to be backed up as well, else 00

Snapshots of releases up to 0.4.0 have no "H", and up to 0.5.0 no "H2". The records of one without an inventory are read
instead. Sessions are compared and not counted: a data directory that lost ten sessions and recorded ten more has as
many as before.
"""

import os
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from itertools import islice
from typing import Final, NamedTuple

from blake3 import blake3

from consensus.encoding import MalformedError
from consensus.ids import SessionId
from node.backup.storage.contents import RECORD, PieceWriter, rows_in
from node.backup_destinations.repository import HomeCopy, ObjectChangedError, SnapshotSeries, fetch_piece
from node.objectstore.backends import ObjectStore
from node.store.rows import decode, encode

_ORIGIN: Final = b"H"
_DIRECTORY: Final = b"H2"
ENTRY = b"I"
END = b"J"
WITH_RECORDINGS: Final = b"\x01"
INVENTORY_TABLES: Final = frozenset({"sessions", "manifests"})
_SESSIONS: Final = RECORD + encode(("sessions",))
_MANIFESTS: Final = RECORD + encode(("manifests",))


class SessionInventory:
    """The sessions of one snapshot."""

    def __init__(self) -> None:
        self.sessions = dict[bytes, bytes]()

    def observe(self, key: bytes, value: bytes) -> None:
        """Add the session of a snapshot row, if it has one."""
        if (entry := _entry(key, value)) is not None:
            session, manifest = entry
            self.sessions[session] = manifest or self.sessions.get(session, b"")

    def observe_records(self, table: str, rows: list[tuple[bytes, bytes]]) -> None:
        """Add the sessions of a batch of the store's rows."""
        if table in INVENTORY_TABLES:
            for key, value in rows:
                self.observe(RECORD + key, value)

    def merge(self, other: "SessionInventory") -> None:
        """Add the sessions of another inventory."""
        for session, manifest in other.sessions.items():
            self.sessions[session] = manifest or self.sessions.get(session, b"")

    def closed(self) -> frozenset[SessionId]:
        """Return the sessions that have a manifest."""
        return frozenset(SessionId(session) for session, manifest in self.sessions.items() if manifest)

    def write(self, pieces: PieceWriter, *, with_recordings: bool) -> None:
        """Write the inventory's rows."""
        for session in sorted(self.sessions):
            pieces.add(ENTRY + session, self.sessions[session])
        pieces.add(END, WITH_RECORDINGS if with_recordings else b"\0")
        pieces.end()

    def missing_sessions(self, piece: bytes) -> Iterator[bytes]:
        """Yield the sessions in a batch of snapshot rows that are missing here, or in an earlier or different state."""
        for key, value in rows_in(piece):
            if (entry := _entry(key, value)) is not None:
                session, manifest = entry
                if session not in self.sessions or manifest not in (b"", self.sessions[session]):
                    yield session


def manifest_digest(manifest: bytes) -> bytes:
    """Return the value by which an inventory identifies a signed manifest."""
    return blake3(manifest).digest(8)


def _entry(key: bytes, value: bytes) -> tuple[bytes, bytes] | None:
    if key.startswith(ENTRY):
        return key[len(ENTRY) :], value
    if not key.startswith((_SESSIONS, _MANIFESTS)):
        return None
    try:
        session = decode(key.removeprefix(_SESSIONS).removeprefix(_MANIFESTS))[0]
    except (ValueError, IndexError) as error:
        raise MalformedError("a session's row has no valid key") from error
    if not isinstance(session, bytes):
        raise MalformedError("a session's row has no valid key")
    return session, manifest_digest(value) if key.startswith(_MANIFESTS) else b""


def _ends_inventory(piece: bytes) -> bool:
    return any(key == END for key, _ in rows_in(piece))


@dataclass(frozen=True, slots=True)
class SnapshotComparison:
    """How a snapshot relates to the reference snapshot."""

    is_covered: bool
    """Whether the reference provably holds all of its sessions."""
    extra: int
    """Its sessions that are neither in the reference nor in a snapshot that was compared earlier."""
    is_readable: bool


class _PieceResult(NamedTuple):
    is_covered: bool
    ends_inventory: bool


class Coverage:
    """A comparison of snapshots with one reference snapshot. Pieces that they share with it are not fetched."""

    def __init__(
        self, store: ObjectStore, inventory: SessionInventory, series: SnapshotSeries, copy: HomeCopy, end: int
    ) -> None:
        """Set the reference. `end` is the number of pieces in its inventory, or 0 if it has none."""
        self._store = store
        self.inventory = inventory
        self._results = {
            series.object_of(piece): _PieceResult(True, number == end) for number, piece in enumerate(copy.pieces, 1)
        }
        self._lacking = set[bytes]()

    @classmethod
    def load(cls, store: ObjectStore, series: SnapshotSeries, copy: HomeCopy) -> "Coverage":
        """Use a stored snapshot as the reference. Raises ObjectChangedError if it is damaged."""
        inventory = SessionInventory()
        for number, digest in enumerate(copy.pieces, 1):
            piece = fetch_piece(series, store, series.object_of(digest))
            for key, value in rows_in(piece):
                inventory.observe(key, value)
            if _ends_inventory(piece):
                return cls(store, inventory, series, copy, number)
        return cls(store, inventory, series, copy, 0)

    def compare(self, series: SnapshotSeries, copy: HomeCopy) -> SnapshotComparison:
        """Compare a snapshot with the reference. If its inventory is damaged, its records are compared instead."""
        before = len(self._lacking)
        is_covered = True
        unreadable = 0
        in_inventory = True
        for digest in copy.pieces:
            try:
                result = self._result(series, series.object_of(digest))
            except ObjectChangedError:
                unreadable += 1
                continue
            is_covered &= result.is_covered
            if result.ends_inventory and in_inventory:
                if not unreadable:
                    break
                unreadable = 0
                in_inventory = False
        return SnapshotComparison(is_covered and not unreadable, len(self._lacking) - before, not unreadable)

    def covers_piece(self, series: SnapshotSeries, name: str) -> bool:
        """Return whether the reference snapshot has every session in a batch of rows. Raises ObjectChangedError."""
        return self._result(series, name).is_covered

    def _result(self, series: SnapshotSeries, name: str) -> _PieceResult:
        if name not in self._results:
            piece = fetch_piece(series, self._store, name)
            lacking = set(self.inventory.missing_sessions(piece))
            self._lacking |= lacking
            self._results[name] = _PieceResult(not lacking, _ends_inventory(piece))
        return self._results[name]


class Origin(NamedTuple):
    """The writer of a snapshot."""

    computer: str = ""
    is_trial: bool = False
    has_diverged: bool = False
    """Whether it is a trial that has deleted sessions, although its original is known to be in use."""
    restored: int = 0
    """When it was restored, if its owner has not said whether it replaces the original."""
    path: str = ""

    @property
    def is_unconfirmed(self) -> bool:
        """Whether its deletions may be of sessions that a living original still has."""
        return self.is_trial or self.restored > 0


def write_origin(pieces: PieceWriter, origin: Origin) -> None:
    """Write the rows about the writer, directly before the inventory."""
    pieces.add(_ORIGIN, bytes([origin.is_trial + origin.has_diverged]) + os.fsencode(origin.computer))
    pieces.add(_DIRECTORY, origin.restored.to_bytes(8, "big") + os.fsencode(origin.path))


def read_origin(store: ObjectStore, series: SnapshotSeries, copy: HomeCopy) -> Origin:
    """Return the writer of a snapshot, as far as it can be read. Raises UnavailableError."""
    with suppress(ObjectChangedError):  # whoever reads the snapshot's sessions reports that
        for piece in copy.pieces[:1]:
            rows = dict(islice(rows_in(fetch_piece(series, store, series.object_of(piece))), 2))
            if host := rows.get(_ORIGIN):
                directory = rows.get(_DIRECTORY, b"")
                restored, path = int.from_bytes(directory[:8], "big"), os.fsdecode(directory[8:])
                return Origin(host[1:].decode(errors="replace"), host[0] > 0, host[0] > 1, restored, path)
    return Origin()
