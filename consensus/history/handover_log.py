"""A node's stored voter handovers, read on demand, so that no caller holds the whole history in memory."""

from bisect import bisect_left
from collections.abc import Iterator
from functools import cached_property
from typing import Final

from consensus.encoding import MalformedError
from consensus.history.ancestry import RowReader, key_of
from consensus.history.proof import HandOver
from consensus.records import unpack

HAND_OVERS: Final = "handovers"


class HandOverLog:
    """The rows of the table HAND_OVERS, numbered from 0. Reading a missing or damaged one raises MalformedError."""

    def __init__(self, stored: RowReader) -> None:
        self._stored = stored

    def __getitem__(self, number: int) -> HandOver:
        return unpack(HandOver, self._row(number))

    def _row(self, number: int) -> bytes:
        row = self._stored(HAND_OVERS, key_of(number))
        if row is None:
            raise MalformedError(f"hand-over {number + 1} is missing")
        return row

    def _is_absent(self, number: int) -> bool:
        return self._stored(HAND_OVERS, key_of(number)) is None

    @cached_property
    def _length(self) -> int:
        end = 1
        while not self._is_absent(end):
            end *= 2
        return bisect_left(range(end), True, key=self._is_absent)

    def count_before(self, epoch: int) -> int:
        """Count the handovers on the way to a final checkpoint in epoch `epoch`. Reads O(log n) rows."""
        return bisect_left(range(self._length), epoch, key=lambda number: self[number].finality.finalises.target_hour)

    def last_before(self, epoch: int) -> HandOver | None:
        """Return the handover that named the voters of an epoch, or None if they are the founders."""
        count = self.count_before(epoch)
        return self[count - 1] if count else None

    def before(self, epoch: int) -> Iterator[HandOver]:
        """Yield the handovers on the way to a final checkpoint in epoch `epoch`, oldest first."""
        return (self[number] for number in range(self.count_before(epoch)))

    def first_within(self, count: int, size: int) -> int:
        """Return the number of the oldest handover such that those from it to `count` fit into `size` bytes.

        The newest one is always included.
        """
        for number in reversed(range(count)):
            size -= len(self._row(number))
            if size < 0:
                return min(number + 1, count - 1)
        return 0
