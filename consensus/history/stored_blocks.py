"""Checks of stored blocks against their IDs. A damaged block counts as missing until a peer sends it again."""

from collections.abc import Callable, Iterator
from typing import Final

from consensus.blocks.actions import Keep
from consensus.blocks.block import Block, block_id, read_block
from consensus.blocks.compression import expand
from consensus.encoding import MalformedError
from consensus.history.ancestry import Ancestry, RowReader
from consensus.history.catchup import BlockAnswer, BlockQuestion, without_signatures
from consensus.ids import Digest, Network
from consensus.records import pack, unpack

LOST: Final = b""
"""The row of a block that could not be copied out of a damaged store."""


def intact_block(
    row: bytes, name: bytes, network: Network, decode: Callable[[bytes], Block] = read_block
) -> bytes | None:
    """Return the expanded block in a row, or None unless it has this ID. The ID does not cover the signatures."""
    try:
        data = expand(row)
        return data if block_id(decode(data).header, network) == name else None
    except MalformedError:
        return None


class StoredBlocks:
    """A reader of consensus rows that remembers the damaged blocks, so that they can be fetched again."""

    def __init__(self, stored: RowReader, network: Network, decode: Callable[[bytes], Block] = read_block) -> None:
        self._stored = stored
        self._network = network
        self._decode = decode
        self.damaged: dict[Digest, None] = {}
        self.discovered = 0
        """The number of damaged blocks so far, without those that were known to be LOST."""

    def read(self, table: str, key: bytes) -> bytes | None:
        """Return a row. A block is expanded, or None if it is damaged."""
        row = self._stored(table, key)
        if table != "blocks":
            return row
        data = None if row is None else intact_block(row, key, self._network, self._decode)
        if row is None or data is not None:
            self.damaged.pop(Digest(key), None)
        elif key not in self.damaged:
            self.damaged[Digest(key)] = None
            self.discovered += row != LOST
        return data

    def request(self, past: Ancestry) -> bytes | None:
        """Return a sync request for one damaged final block, each in turn. The normal sync fetches the later blocks."""
        for name in [*self.damaged]:
            self.read("blocks", name)  # it may have been replaced or pruned
            if name in self.damaged and (height := past.height_of(name)) and (parent := past.at(height - 1)):
                self.damaged[name] = self.damaged.pop(name)
                return pack(BlockQuestion((parent,)))
        return None

    def replace(self, answer: bytes) -> Iterator[Keep]:
        """Yield the rows of the damaged blocks that a sync response contains. Raises MalformedError."""
        for block in [*map(read_block, unpack(BlockAnswer, answer).blocks)]:
            if (name := block_id(block.header, self._network)) in self.damaged:
                yield Keep("blocks", (name,), without_signatures(block))
