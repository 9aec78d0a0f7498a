"""Applies deletions to a copy of the store's rows, such as a snapshot in a backup. Nothing here does I/O."""

from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress

from consensus.encoding import MalformedError
from consensus.ids import SessionId
from consensus.records import unpack
from node.sessions import summaries
from node.sessions.deletions.queries import DELETING, DELETIONS, LEAVING
from node.sessions.index.annotations import FOLDED_BYTES, body_rows, read_index
from node.sessions.index.catalog_rows import CATALOG
from node.sessions.index.entry_view import INDEX
from node.sessions.index.erasure import SOURCES, BodyEraser
from node.sessions.records import HOLDS, Row, opened_at
from node.sessions.replicas.placement import DOSSIERS, PLACEMENTS, Placement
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
    """Return rows in key order, with the signed deletions applied and without the annotations of those sessions.

    Keys are encoded (node/store/rows). Erasing the result again changes nothing. A legal hold in the rows is taken to
    have been released since. A session without a manifest loses its records, because closing it again would contradict
    its deletion; the index then lists it as deleted.
    """
    rows = _Rows(stored)
    _erase_annotations(masters, deletions, rows)
    new = {
        session: signed
        for session, signed in deletions.items()
        if rows.has("sessions", session) and not rows.has(DELETIONS, session)
    }
    if new:
        _delete_sessions(new, rows)
    return dict(sorted(rows.items()))


def _erase_annotations(masters: Sequence[bytes], deletions: Mapping[SessionId, bytes], rows: _Rows) -> None:
    index = read_index(masters, [piece for _, piece in rows.scan(INDEX)])
    for session, signed in deletions.items():
        entry = index.entry(session)
        opening = rows.get(row_key("sessions", (session,)))
        if entry is None and opening is None:
            continue
        bodies = [index.release(session), index.delete(session, (entry and entry.deletion) or signed)]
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


def _delete_sessions(deletions: Mapping[SessionId, bytes], rows: _Rows) -> None:
    placed = {session: list[bytes]() for session in deletions}
    for key, value in rows.scan(PLACEMENTS):
        with suppress(MalformedError):
            placement = unpack(Placement, value)
            if placement.session in placed:
                placed[placement.session].append(placement.chunk)
                edition = Delete(CATALOG, ("edition", placement.session, *key))
                rows.apply([Delete(PLACEMENTS, key), Delete("files", key), Put(LEAVING, key, b""), edition])
    for key, value in rows.scan("chunks"):
        if key[0] in deletions:
            with suppress(MalformedError):
                rows.apply([Delete("files", (unpack(Row, value).chunk.file,))])
    unclosed = {session for session in deletions if not rows.has("manifests", session)}
    for table in ("sessions", "chunks", "heads", summaries.TABLE) if unclosed else ():
        rows.apply(Delete(table, key) for key, _ in rows.scan(table) if not unclosed.isdisjoint(key))
    for session in deletions.keys() - unclosed:
        cleanup = Put(DELETING, (session,), b"".join(placed[session]))
        rows.apply([Put(DELETIONS, (session,), deletions[session]), cleanup, Delete(DOSSIERS, (session,))])
