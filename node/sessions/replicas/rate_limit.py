"""The bandwidth limit for replica transfers.

A transfer waits before it hands data to its stream, or before it reads on. Nothing is held back in the connection, so
the votes, challenges and live sessions that share it never wait for the limit.
"""

from itertools import count
from typing import Final

import trio

from node.net.transfer import JOINED_BYTES, Readable

BYTES_PER_MBIT: Final = 125_000
SLICE_S: Final = 0.05
"""The length of a transfer's turn. Short turns keep the queues in tor and in the router short."""


class BandwidthLimit:
    """The rate that all transfers in one direction share. 0 means no limit."""

    def __init__(self, mbit_per_s: int) -> None:
        self._bytes_per_s = mbit_per_s * BYTES_PER_MBIT
        self._slice_bytes = JOINED_BYTES * max(1, int(self._bytes_per_s * SLICE_S) // JOINED_BYTES)
        self._turn = trio.StrictFIFOLock()
        self._free_at = -float("inf")
        self._serials = count()
        self._waiting = set[int]()

    async def wait(self, size: int) -> None:
        """Wait until `size` more bytes are within the limit. A cancelled wait uses none of it."""
        if self._bytes_per_s:
            async with self._turn:
                due = max(self._free_at, trio.current_time() - SLICE_S) + size / self._bytes_per_s
                await trio.sleep_until(due)
                self._free_at = due

    def pace(self, source: Readable) -> Readable:
        """Return a source that yields the same bytes in slices, within the limit."""
        if not self._bytes_per_s:
            return source
        serial = next(self._serials)
        unsent, unsent_offset = b"", 0  # a read can be costly, as that of an offloaded chunk is

        async def read(offset: int, most: int) -> bytes:
            nonlocal unsent, unsent_offset
            self._waiting.add(serial)
            try:
                if not unsent or offset != unsent_offset:
                    unsent = await source.read(offset, most)
                # With equal shares, many large transfers could all miss their deadline. The oldest gets about a fifth.
                slices = 1 + len(self._waiting) // 4 if serial == min(self._waiting) else 1
                data = unsent[: min(most, slices * self._slice_bytes)]
                unsent, unsent_offset = unsent[len(data) :], offset + len(data)
                await self.wait(len(data))
                return data
            finally:
                self._waiting.remove(serial)

        return Readable(source.size, read)
