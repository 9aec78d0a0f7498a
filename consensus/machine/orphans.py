"""Buffers for blocks that cannot be added to the tree yet, because their parent is unknown or they arrived early.

Orphans cannot be validated, so their number and total size are bounded and the oldest are evicted first. They are keyed
by their full encoding, because a copy with a forged signature has the same block ID and must not displace the real
block. Early blocks have been validated. At most one is kept per slot and rank, however many the proposer signs.
"""

from typing import Final, TypeVar

from consensus.blocks.block import Block
from consensus.ids import Digest, Millis
from consensus.params import EARLY_MS, RANKS

Key = TypeVar("Key")
Value = TypeVar("Value")

ORPHANS_MAX: Final = 256
ORPHANS_BYTES_MAX: Final = 16 << 20
EARLY_MAX: Final = 4 * RANKS


class Orphans:
    """Blocks that wait for their parent, or for the empty epochs after it."""

    def __init__(self) -> None:
        self._blocks: dict[bytes, Block] = {}
        self._bytes = 0

    def __len__(self) -> int:
        return len(self._blocks)

    def __contains__(self, data: bytes) -> bool:
        return data in self._blocks

    def oldest(self) -> Block | None:
        """Return the block that has waited longest."""
        return next(iter(self._blocks.values()), None)

    def add(self, block: Block, data: bytes) -> None:
        """Add a block with its encoding, evicting the oldest blocks if a limit is exceeded."""
        self._blocks[data] = block
        self._bytes += len(data)
        while len(self._blocks) > ORPHANS_MAX or self._bytes > ORPHANS_BYTES_MAX:
            self._drop(next(iter(self._blocks)))

    def take(self, parent: Digest) -> list[tuple[Block, bytes]]:
        """Remove and return the children of a block, oldest first."""
        waiting = [(block, data) for data, block in self._blocks.items() if block.header.parent == parent]
        for _, data in waiting:
            self._drop(data)
        return waiting

    def forget(self, slot: int) -> None:
        """Drop the blocks up to and including a slot."""
        for data in [data for data, block in self._blocks.items() if block.header.slot <= slot]:
            self._drop(data)

    def _drop(self, data: bytes) -> None:
        del self._blocks[data]
        self._bytes -= len(data)


class EarlyBlocks:
    """Valid blocks that arrived before their proposer's turn in the slot, held until then."""

    def __init__(self) -> None:
        self._blocks: dict[tuple[int, int, bytes], tuple[Block, bytes, Millis]] = {}

    def __len__(self) -> int:
        return len(self._blocks)

    def add(self, block: Block, data: bytes, due: Millis) -> Millis | None:
        """Add a block and return the time of the next check, or None if the block was not added."""
        key = block.header.slot, block.header.rank, block.header.entity
        if key in self._blocks or len(self._blocks) >= EARLY_MAX:
            return None
        self._blocks[key] = block, data, due
        return Millis(min(at for _, _, at in self._blocks.values()) - EARLY_MS)

    def take(self) -> list[tuple[Block, bytes]]:
        """Remove and return all blocks."""
        waiting = [(block, data) for block, data, _ in self._blocks.values()]
        self._blocks = {}
        return waiting


def insert_bounded(where: dict[Key, Value], key: Key, value: Value, most: int) -> None:
    """Insert an item into a dict of at most `most` items, evicting the oldest if necessary."""
    where[key] = value
    if len(where) > most:
        del where[next(iter(where))]
