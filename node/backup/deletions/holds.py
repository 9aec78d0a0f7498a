"""The legal holds that a destination knows of.

The session indexes of its snapshots are merged, so a hold ends only with its release, and not with a newer snapshot of
a machine that never knew of it.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Final

from consensus.ids import Millis, SessionId
from node.backup.storage.contents import record_key, rows_in, split_record_key
from node.backup.storage.snapshots import StoredSnapshot
from node.backup.storage.workers import in_order
from node.backup_destinations.repository import ObjectChangedError, SnapshotSeries, fetch_piece
from node.objectstore.backends import ObjectStore
from node.sessions.deletions.queries import DELETIONS
from node.sessions.index.annotations import body_rows, read_index
from node.sessions.index.entry_view import INDEX
from node.sessions.records import HOLDS
from node.wallet.vault import Secrets

_INDEX: Final = record_key(INDEX, ())
_HOLDS: Final = record_key(HOLDS, ())
_STATES: Final = (record_key("sessions", ()), record_key(DELETIONS, ()))


@dataclass(frozen=True, slots=True)
class HeldSession:
    """A session with holds that no snapshot has released."""

    holds: set[tuple[Millis, str]]
    """The time and reason of each. These identify a hold, because a restore gives it a new ID."""
    snapshots: list[StoredSnapshot]
    """The snapshots that have the session on hold, the oldest first."""


def read_holds(
    store: ObjectStore, secrets: Secrets, snapshots: Sequence[StoredSnapshot]
) -> dict[SessionId, HeldSession]:
    """Return the held sessions of some snapshots, given oldest first. Damaged pieces are skipped."""
    bodies = dict[bytes, bytes]()
    held_in = dict[str, list[bytes]]()
    holders = dict[bytes, list[StoredSnapshot]]()
    for snapshot in snapshots:
        names = sorted(snapshot.pieces() - held_in.keys())
        for name, rows in zip(names, in_order(partial(_read_rows, store, snapshot.series), names), strict=True):
            bodies.update((key, value) for key, value in rows if key.startswith(_INDEX))
            held_in[name] = [key for key, _ in rows if key.startswith(_HOLDS)]
        for name in snapshot.pieces():
            for key in held_in[name]:
                holders.setdefault(key, []).append(snapshot)
    index = read_index(secrets.masters, bodies.values() if holders else ())
    held = {}
    for key, holding in holders.items():
        session = split_record_key(key)[1][0]
        if isinstance(session, bytes) and (entry := index.entry(SessionId(session))) is not None:
            released = {(hold.at, hold.reason) for hold in entry.released_holds}
            if holds := {(hold.at, hold.text) for hold in entry.holds} - released:
                held[entry.session] = HeldSession(holds, holding)
    return held


def _read_rows(store: ObjectStore, series: SnapshotSeries, name: str) -> list[tuple[bytes, bytes]]:
    with suppress(ObjectChangedError):
        return list(rows_in(fetch_piece(series, store, name)))
    return []


def with_holds(
    rows: Iterable[tuple[bytes, bytes]], secrets: Secrets, held: Mapping[SessionId, HeldSession]
) -> Iterator[tuple[bytes, bytes]]:
    """Yield a snapshot's rows, and then the holds that its undeleted sessions lack."""
    if not held:
        yield from rows
        return
    bodies = []
    keys = set[bytes]()
    for key, value in rows:
        if key.startswith(_INDEX):
            bodies.append(value)
        elif key.startswith((*_STATES, _HOLDS)):
            keys.add(key)
        yield key, value
    index = read_index(secrets.masters, bodies)
    for session, later in held.items():
        if record_key("sessions", (session,)) not in keys or record_key(DELETIONS, (session,)) in keys:
            continue
        entry = index.entry(session)
        present = set() if entry is None else {(hold.at, hold.text) for hold in entry.holds}
        added = [index.hold(session, at, reason) for at, reason in sorted(later.holds - present)]
        for row in body_rows([*filter(None, added)]):
            yield record_key(row.table, row.key), row.value
        if (key := record_key(HOLDS, (session,))) not in keys:
            yield key, b""
