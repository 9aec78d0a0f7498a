"""The key-value store under the EVM: its interface, an in-memory version, and a block's uncommitted changes."""

from collections.abc import Iterable
from typing import Protocol

from eth.db.backends.base import BaseDB

from node.chain.execution.recursion import limit_recursion

limit_recursion()


class ChainRows(Protocol):
    """The key-value store for the chain. Reads see only complete commits."""

    def get(self, key: bytes) -> bytes | None:
        """Return the value of a key, or None."""

    def commit(self, rows: Iterable[tuple[bytes, bytes | None]]) -> None:
        """Write the rows atomically. A value of None deletes its key."""

    def damaged(self, cause: str) -> OSError:
        """Report that the rows are damaged, and return the error to raise."""


class MemoryRows:
    """An in-memory `ChainRows`."""

    def __init__(self) -> None:
        self.rows: dict[bytes, bytes] = {}

    def get(self, key: bytes) -> bytes | None:
        """Return the value of a key, or None."""
        return self.rows.get(key)

    def commit(self, rows: Iterable[tuple[bytes, bytes | None]]) -> None:
        """Write the rows. A value of None deletes its key."""
        for key, value in rows:
            if value is None:
                self.rows.pop(key, None)
            else:
                self.rows[key] = value

    def damaged(self, cause: str) -> OSError:
        """Return the error for damaged rows."""
        return OSError(cause)


class UncommittedRows(BaseDB):
    """A block's uncommitted changes, overlaid on the committed rows."""

    def __init__(self, rows: ChainRows) -> None:
        self._rows = rows
        self.changes: dict[bytes, bytes | None] = {}

    def __getitem__(self, key: bytes) -> bytes:
        value = self.changes[key] if key in self.changes else self._rows.get(key)
        if value is None:
            raise KeyError(key)
        return value

    def __setitem__(self, key: bytes, value: bytes) -> None:
        self.changes[key] = value

    def __delitem__(self, key: bytes) -> None:
        self.changes[key] = None

    def _exists(self, key: bytes) -> bool:
        return (self.changes[key] if key in self.changes else self._rows.get(key)) is not None
