"""An in-memory Store, which behaves like the persistent engines and passes the same tests.

It serves tests of code that uses a store, and nodes that exist only in a simulation.
"""

import errno
from bisect import bisect_left, insort
from collections.abc import AsyncIterator, Sequence
from pathlib import Path
from typing import Self

import trio

from node.store import Delete, Key, Put
from node.store.rows import Interval, Scan, changes, conflict, decode, interval, interval_after, row_key


class MemoryStore:
    """A Store in a dictionary, with a sorted list of its keys."""

    def __init__(self) -> None:
        self._values: dict[bytes, bytes] = {}
        self._keys: list[bytes] = []
        self._sequence = 0
        self._closed = False

    @classmethod
    def from_backup(cls, copy: Path) -> Self:
        """Load a store from a file that `backup` wrote."""
        store = cls()
        lines = iter(copy.read_text(encoding="ascii").splitlines())
        store._sequence = int(next(lines))
        store._values = {bytes.fromhex(key): bytes.fromhex(value) for key, value in (line.split(":") for line in lines)}
        store._keys = sorted(store._values)
        return store

    async def get(self, table: str, key: Key) -> bytes | None:
        return self.peek(table, key)

    def peek(self, table: str, key: Key) -> bytes | None:
        self._check_open()
        return self._values.get(row_key(table, key))

    def peek_rows(self, table: str, prefix: Key, after: Key | None, limit: int) -> list[tuple[Key, bytes]]:
        self._check_open()
        span = interval_after(table, prefix, after)
        first = bisect_left(self._keys, span.low)
        keys = self._keys[first : min(first + limit, bisect_left(self._keys, span.high))]
        return [(decode(key)[1:], self._values[key]) for key in keys]

    def scan(
        self, table: str, prefix: Key = (), start: Key | None = None, reverse: bool = False, limit: int | None = None
    ) -> AsyncIterator[tuple[Key, bytes]]:
        return Scan(self._page, interval(table, prefix, start, reverse), limit)

    def count(self, table: str) -> int:
        self._check_open()
        span = interval(table, (), None, reverse=False)
        return bisect_left(self._keys, span.high) - bisect_left(self._keys, span.low)

    def commits(self) -> int:
        return self._sequence

    async def commit(self, ops: Sequence[Put | Delete]) -> int:
        wanted = changes(ops)
        self._check_open()
        await trio.lowlevel.checkpoint()
        refused = conflict(wanted, self._values.get)
        if refused is not None:
            raise refused
        for change in wanted:
            if change.value is not None:
                if change.key not in self._values:
                    insort(self._keys, change.key)
                self._values[change.key] = change.value
            elif self._values.pop(change.key, None) is not None:
                del self._keys[bisect_left(self._keys, change.key)]
        self._sequence += 1
        return self._sequence

    async def backup(self, dest: Path) -> None:
        """Write the rows as lines of hex, after a line with the number of the last commit."""
        await trio.lowlevel.checkpoint()
        self._check_open()
        if dest.exists():
            raise FileExistsError(errno.EEXIST, "the backup destination already exists", str(dest))
        rows = (f"{key.hex()}:{self._values[key].hex()}\n" for key in self._keys)
        dest.write_text(f"{self._sequence}\n{''.join(rows)}", encoding="ascii")

    async def aclose(self) -> None:
        self._closed = True
        await trio.lowlevel.checkpoint()

    def _check_open(self) -> None:
        if self._closed:
            raise trio.ClosedResourceError("the store is closed")

    async def _page(self, span: Interval, most: int | None) -> list[tuple[bytes, bytes]]:
        await trio.lowlevel.checkpoint()
        self._check_open()
        keys = self._keys[bisect_left(self._keys, span.low) : bisect_left(self._keys, span.high)]
        if span.reverse:
            keys.reverse()
        return [(key, self._values[key]) for key in keys[:most]]
