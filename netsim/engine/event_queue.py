"""The event queue, ordered by time and then by order of scheduling.

Time is in whole milliseconds, so the entries of one millisecond share a list and the heap holds each millisecond once.
The order is exactly that of a heap of (time, sequence number, …), but it is much cheaper with thousands of busy nodes
because it needs neither tuple comparisons nor sequence numbers.
"""

from heapq import heapify, heappush
from typing import Any, TypeAlias

from node.overlay.machine import TimerFired

Entry: TypeAlias = tuple[Any, Any, Any]
"""(node or None, event or callback, guard). Only netsim.engine.world interprets entries."""


class SimulationQueue:
    """The scheduled entries and the current time, in Unix milliseconds."""

    __slots__ = ("buckets", "now", "times")

    def __init__(self, now: int) -> None:
        self.now = now
        self.buckets: dict[int, list[Entry]] = {}
        self.times: list[int] = []

    def push(self, at: int, entry: Entry) -> None:
        """Add an entry after all others of its millisecond. A time in the past means now."""
        if at < self.now:  # noqa: PLR1730 - max() costs more than all the rest
            at = self.now
        bucket = self.buckets.get(at)
        if bucket is None:
            self.buckets[at] = [entry]
            heappush(self.times, at)
        else:
            bucket.append(entry)

    def prune(self, stale: int, limit: int) -> int:
        """Drop stale timers if there are more than `limit`, and return the number that may remain.

        Without this, a state machine that resets a long timer on every frame would fill the memory with dead entries.
        Call it only between two milliseconds.
        """
        if stale <= limit:
            return stale
        for at in list(self.buckets):
            kept = [entry for entry in self.buckets[at] if not is_stale(entry)]
            if kept:
                self.buckets[at] = kept
            else:
                del self.buckets[at]
        self.times[:] = self.buckets
        heapify(self.times)
        return 0

    def __len__(self) -> int:
        return sum(map(len, self.buckets.values()))


def is_stale(entry: Entry) -> bool:
    """Return whether an entry is a cancelled or replaced timer. A live timer is the entry in its node's `armed` map."""
    node, event, _ = entry
    return type(event) is TimerFired and node.armed.get(event.key) is not entry
