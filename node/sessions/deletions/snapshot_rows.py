"""Applies deletions to the session index in a copy of the store's rows, such as a snapshot. Nothing here does I/O."""

from collections.abc import Iterable, Mapping, Sequence

from consensus.ids import SessionId
from node.sessions.deletions.authority import is_binding
from node.sessions.index.annotations import FOLDED_BYTES, body_rows, read_index
from node.sessions.index.entry_view import INDEX
from node.sessions.index.erasure import SOURCES, BodyEraser
from node.sessions.received.rows import RECEIVED
from node.sessions.records import HOLDS, opened_at
from node.store import Delete, Key, Put
from node.store.rows import decode, encode, row_key


class _Rows(dict[bytes, bytes]):
    """Rows by their encoded keys."""

    def has(self, table: str, *key: int | str | bytes) -> bool:
        return row_key(table, key) in self

    def scan(self, table: str, prefix: Key = ()) -> list[tuple[Key, bytes]]:
        start = encode((table, *prefix))
        return [(decode(key)[1:], value) for key, value in self.items() if key.startswith(start)]

    def apply(self, changes: Iterable[Put | Delete]) -> None:
        for change in changes:
            if isinstance(change, Put):
                self[row_key(change.table, change.key)] = change.value
            else:
                self.pop(row_key(change.table, change.key), None)


def erase_rows(
    masters: Sequence[bytes], deletions: Mapping[SessionId, bytes], stored: Iterable[tuple[bytes, bytes]]
) -> dict[bytes, bytes]:
    """Return rows in key order, with the signed deletions in the index and without the annotations of those sessions.

    Keys are encoded (node/store/rows). Erasing the result again changes nothing. A legal hold in the rows is taken to
    have been released since. Of the other tables, only "sessions", "manifests" and "received" are read.
    """
    rows = _Rows(stored)
    index = read_index(masters, [piece for _, piece in rows.scan(INDEX)])
    for session, signed in deletions.items():
        entry = index.entry(session)
        opening = rows.get(row_key("sessions", (session,)))
        if entry is None and opening is None:
            continue
        indexed = entry and entry.deletion
        if not indexed or not is_binding(indexed, rows.get(row_key(RECEIVED, (session,)))):
            indexed = signed
        bodies = [index.release(session), index.delete(session, indexed)]
        if opening is not None and not rows.has("manifests", session):
            bodies.append(index.start(session, opened_at(opening)))
        rows.apply([*body_rows([*filter(None, bodies)]), Delete(HOLDS, (session,))])
    if (body := index.erase_deleted()) is not None:
        rows.apply(body_rows([body]))
    eraser = BodyEraser(masters, index)
    for table, prefix in SOURCES if eraser.sessions else ():
        for key, value in rows.scan(table, prefix):
            eraser.add(table, key, value)
    rows.apply(eraser.changes(FOLDED_BYTES))
    return dict(sorted(rows.items()))
