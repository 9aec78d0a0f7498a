"""Commits that wait in memory while a node executes old blocks, which it can execute again after a crash.

A block changes a few dozen rows with random keys, and each costs a whole page and its parents. Many blocks share them.
"""

from collections.abc import Iterable
from typing import Final

from node.chain.execution.rows import ChainRows

HELD_ROWS: Final = 1 << 14
"""The held commits are written once they have this many rows: those of about 300 blocks that only mint."""
HELD_BYTES: Final = 16 << 20


class HeldRows:
    """A `ChainRows` that joins the commits between `hold` and `release`. Reads see them at once."""

    def __init__(self, rows: ChainRows) -> None:
        self._rows = rows
        self._held: dict[bytes, bytes | None] = {}
        self._held_bytes = 0
        self.is_holding = False

    def get(self, key: bytes) -> bytes | None:
        """Return the value of a key, or None."""
        return self._held[key] if key in self._held else self._rows.get(key)

    def commit(self, rows: Iterable[tuple[bytes, bytes | None]]) -> None:
        """Write or hold the rows, all or none. A value of None deletes its key. Raises OSError."""
        if not self.is_holding:
            self._rows.commit(rows)
            return
        if len(self._held) >= HELD_ROWS or self._held_bytes >= HELD_BYTES:
            self._write()
        for key, value in rows:
            self._held[key] = value
            self._held_bytes += len(value or b"")

    def damaged(self, cause: str) -> OSError:
        """Report that the rows are damaged, and return the error to raise."""
        return self._rows.damaged(cause)

    def hold(self) -> None:
        """Start holding commits."""
        self.is_holding = True

    def release(self) -> None:
        """Write the held commits as one, and stop holding. Raises OSError, and then still holds them."""
        self._write()
        self.is_holding = False

    def _write(self) -> None:
        if self._held:
            self._rows.commit(self._held.items())
        self._held, self._held_bytes = {}, 0
