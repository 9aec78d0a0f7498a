"""Stored rows that a state machine reads on demand, for state that is too large to keep in memory.

The state machine stays deterministic, because it reads exactly what it has written, whether or not that is durable yet.
The daemon's implementation is node/net/staged_rows, and `TransientRows` serves simulations and tests.
"""

from bisect import bisect_left, bisect_right, insort
from collections.abc import Collection, Iterable, Iterator
from typing import Final, Protocol, TypeAlias

from node.overlay.machine import Persist

RowKey: TypeAlias = tuple[int | str | bytes, ...]
"""A row's key. The first element is a string that names the kind of row, and all keys of a kind have the same shape."""

PAGE_ROWS: Final = 256


class RowAccess(Protocol):
    """Read and write access to the database tables of one state machine."""

    def get(self, table: str, key: RowKey) -> bytes | None:
        """Return the value of a row, or None."""

    def page(self, table: str, prefix: RowKey, after: RowKey | None, limit: int) -> list[tuple[RowKey, bytes]]:
        """Return the next rows under a non-empty prefix in key order: at most `limit`, and none only at the end."""

    def put(self, table: str, key: RowKey, value: bytes | None) -> list[Persist]:
        """Set or remove a row. Later reads see the change at once; the caller must return the actions to its host."""


def walk(rows: RowAccess, table: str, prefix: RowKey) -> Iterator[tuple[RowKey, bytes]]:
    """Iterate over all rows under a prefix; they may be changed meanwhile."""
    after = None
    while page := rows.page(table, prefix, after, PAGE_ROWS):
        yield from page
        after = page[-1][0]


class RowCursor:
    """A position among the rows under a prefix, which returns to the first row after the last."""

    def __init__(self, rows: RowAccess, table: str, prefix: RowKey) -> None:
        self._rows = rows
        self._table = table
        self._prefix = prefix
        self.after: RowKey | None = None

    def take(self, limit: int) -> list[tuple[RowKey, bytes]]:
        """Return at most `limit` rows and move past them; none only if there are none at all."""
        page = self._rows.page(self._table, self._prefix, self.after, limit)
        if not page and self.after is not None:
            page = self._rows.page(self._table, self._prefix, None, limit)
        self.after = page[-1][0] if page else None
        return page


class TransientRows:
    """Rows in memory. Changes to `derived` tables yield no actions, because they are rebuilt at each start."""

    def __init__(self, table: str, rows: Iterable[tuple[RowKey, bytes]] = (), derived: Collection[str] = ()) -> None:
        self._derived = tuple(derived)
        self._values: dict[tuple[str, RowKey], bytes] = {}
        self._keys: dict[tuple[str, int | str | bytes], list[RowKey]] = {}
        for key, value in rows:
            self.put(table, key, value)

    def get(self, table: str, key: RowKey) -> bytes | None:
        """Return the value of a row, or None."""
        return self._values.get((table, key))

    def page(self, table: str, prefix: RowKey, after: RowKey | None, limit: int) -> list[tuple[RowKey, bytes]]:
        """Return up to `limit` rows under a prefix that follow the key `after`, in key order."""
        keys = self._keys.get((table, prefix[0]), [])
        first = bisect_left(keys, prefix) if after is None else bisect_right(keys, after)
        return [(key, self._values[table, key]) for key in keys[first : first + limit] if key[: len(prefix)] == prefix]

    def put(self, table: str, key: RowKey, value: bytes | None) -> list[Persist]:
        """Set or remove a row, and return the actions that persist the change."""
        keys = self._keys.setdefault((table, key[0]), [])
        if value is not None:
            if (table, key) not in self._values:
                insort(keys, key)
            self._values[table, key] = value
        elif self._values.pop((table, key), None) is not None:
            del keys[bisect_left(keys, key)]
        return [] if table in self._derived else [Persist(table, key, value)]
