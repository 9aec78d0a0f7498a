"""An index of the final chain by height. Recent entries are held in memory and all entries are stored as rows.

chain: height u64 ──→ block ID          heights: block ID ──→ height u64
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from typing import Any, Final, TypeAlias

from consensus.blocks.actions import Keep
from consensus.blocks.block import Block
from consensus.blocks.compression import expand
from consensus.encoding import MalformedError
from consensus.ids import Digest

RowReader: TypeAlias = Callable[[str, bytes], bytes | None]
"""Reads a stored row, given its table and key."""

CACHED_BLOCKS_MAX: Final = 1_024
"""The number of recent blocks whose height is cached in memory."""


def key_of(height: int) -> bytes:
    """Return the database key under which the ID of the block at a height is stored."""
    return height.to_bytes(8, "big")


class Ancestry:
    """The block IDs of a chain, from the genesis at height 0 to the last final block."""

    def __init__(self, genesis: Digest, root: Digest, height: int, stored: RowReader) -> None:
        self.genesis = genesis
        self._stored = stored
        self._heights: dict[Digest, int] = {root: height}
        self._names: dict[int, Digest] = {height: root}
        self.height = height
        """The height of the last final block."""

    def at(self, height: int) -> Digest | None:
        """Return the ID of the block at a height, or None if its row is missing."""
        if height == 0:
            return self.genesis
        name: bytes | None = self._names.get(height) or self._stored("chain", key_of(height))
        return None if name is None or height > self.height else Digest(name)

    def height_of(self, block: Digest) -> int | None:
        """Return the height of a block, or None if it is not on this chain."""
        if block == self.genesis:
            return 0
        height = self._heights.get(block)
        if height is None and (row := self._stored("heights", block)) is not None:
            height = int.from_bytes(row, "big")
        return height

    def oldest(self, after: int, stored: Callable[[Digest], bytes | None]) -> bytes | None:
        """Return the lowest stored block above height `after`, or None if there is none."""
        low = after + 1
        high = self.height + 1
        while low < high:
            middle = (low + high) // 2
            name = self.at(middle)
            low, high = (low, middle) if name is not None and stored(name) is not None else (middle + 1, high)
        name = self.at(low)
        return None if name is None else stored(name)

    def extend(self, blocks: Iterable[Digest]) -> Iterator[Keep]:
        """Append newly finalised blocks and yield the rows to persist."""
        for block in blocks:
            self.height += 1
            self._names[self.height], self._heights[block] = block, self.height
            old = self._names.pop(self.height - CACHED_BLOCKS_MAX, None)
            if old is not None:
                del self._heights[old]
            yield Keep("chain", (key_of(self.height),), block)
            yield Keep("heights", (block,), key_of(self.height))

    def stored_blocks(
        self, rows: Mapping[tuple[str, tuple[Any, ...]], bytes], read_block: Callable[[bytes], Block]
    ) -> Iterator[tuple[Block, bytes]]:
        """Yield the stored blocks above the last final one: from the chain, from branches and from legacy rows."""
        names = {*self._above(), *(key[0] for (table, key) in rows if table == "branches")}
        read = [self._stored("blocks", name) for name in names]
        for data in (*read, *(data for (table, _), data in rows.items() if table == "blocks")):
            if data is not None:
                with suppress(MalformedError):  # a damaged block is fetched from peers again
                    plain = expand(data)
                    yield read_block(plain), plain

    def _above(self) -> Iterator[bytes]:
        height = self.height + 1
        while (row := self._stored("chain", key_of(height))) is not None:
            yield row
            height += 1
