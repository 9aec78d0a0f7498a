"""Removes the old copies of deleted sessions' annotations from the tables "index", "owed" and "catalog".

Bodies are immutable and depend on each other, so one is dropped only in exchange for a whole document that covers it.
A body that is not merged, because its key or an earlier body is missing, always stays: it may hold another session's
legal hold. The other bodies of an affected page return to the spool, and catalog.py replaces the page on storage nodes.
"""

from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import Final

from consensus.encoding import MalformedError
from node.sessions.index.body_parts import PART, join, split
from node.sessions.index.catalog_format import IndexPage
from node.sessions.index.catalog_rows import CATALOG, ERASE_LOG, OWED, body_key, spool_rows
from node.sessions.index.entry_view import INDEX
from node.store import Delete, Key, Put
from node.store.index import KIND, Index, body_name, read
from node.store.index_entry import key_id

SOURCES: Final[tuple[tuple[str, Key], ...]] = ((INDEX, ()), (OWED, ()), (CATALOG, ("spool",)), (CATALOG, ("page",)))
"""The tables and key prefixes of the rows that hold bodies."""


class BodyEraser:
    """Collects the rows of SOURCES, and computes the changes that erase them. `index` must be erased already."""

    def __init__(self, masters: Sequence[bytes], index: Index) -> None:
        self._masters = masters
        self._index = index
        self.sessions = index.erased_sessions()
        self._pieces = dict[bytes, None]()
        self._obsolete = set[bytes]()
        self._rows = dict[tuple[str, Key], Sequence[bytes]]()

    def is_obsolete(self, body: bytes) -> bool:
        """Return whether a new whole document should take the place of a body."""
        index = self._index
        return index.covers(body) and (index.is_whole(body) or index.may_reveal(body, self.sessions))

    def add(self, table: str, key: Key, value: bytes) -> None:
        """Examine a row."""
        pieces: Sequence[bytes] = [value]
        if key[0] == "page":
            with suppress(MalformedError):  # a damaged page must stay with its storage nodes
                pieces = IndexPage.from_bytes(value).bodies
        new = [piece for piece in pieces if piece[:1] in (KIND, PART) and piece not in self._pieces]
        self._pieces.update(dict.fromkeys(new))
        self._obsolete.update(filter(self.is_obsolete, new))
        if any(piece in self._obsolete or piece.startswith(PART) for piece in pieces):
            self._rows[table, key] = pieces

    def changes(self, owed_bytes_max: int) -> list[Put | Delete]:
        """Return the changes for one commit; none if nothing is revealed. A small index is also queued for the log."""
        bodies = dict(join(self._pieces))
        obsolete = [
            body for body, parts in bodies.items() if body in self._obsolete or (parts[1:] and self.is_obsolete(body))
        ]
        if not any(self._index.may_reveal(body, self.sessions) for body in sorted(obsolete, key=len)):
            return []
        rows = self._without({piece for body in obsolete for piece in bodies[body]})
        whole = self._index.whole(as_merged=True)
        for body in [*self._for_former_keys(obsolete, [*bodies]), whole]:
            rows += [row for piece in split(body) for row in spool_rows(piece)]
        rows += [Put(INDEX, (body_name(piece),), piece) for piece in split(whole)]
        if len(whole) <= owed_bytes_max:
            rows.append(Put(OWED, (body_name(whole),), whole))
        rows.append(Put(CATALOG, ERASE_LOG, body_key(whole)))
        return [*{(row.table, row.key): row for row in rows}.values()]

    def _without(self, dropped: set[bytes]) -> list[Put | Delete]:
        rows = list[Put | Delete]()
        for (table, key), pieces in self._rows.items():
            if dropped.isdisjoint(pieces):
                continue
            rows.append(Delete(table, key))
            if key[0] == "page":
                rows.append(Put(CATALOG, ("erased", key[1]), b""))
                rows += [row for piece in pieces if piece not in dropped for row in spool_rows(piece)]
        return rows

    def _for_former_keys(self, obsolete: Sequence[bytes], bodies: Sequence[bytes]) -> Iterable[bytes]:
        """Yield what each former master key could read, so that an older key export still restores its annotations."""
        for count, master in enumerate(self._masters[:-1], 1):
            head = KIND + key_id(master)
            if any(body.startswith(head) for body in obsolete):
                former = read(self._masters[:count], filter(self._index.covers, bodies))
                former.discard(self.sessions)
                yield former.whole()
