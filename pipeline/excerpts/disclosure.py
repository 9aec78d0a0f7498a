"""Discloses byte ranges of one chunk's plaintext, with their proof against a tail in the signed heads.

A disclosure contains the chunk's commitment key, which decrypts nothing. Source: docs/internals/formats.md, "Excerpt".
"""

from bisect import bisect_left
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from typing import Annotated, ClassVar, Final

from blake3 import blake3

from consensus.encoding import MalformedError
from consensus.records import Most, Size, unpack
from pipeline.excerpts.tree import blocks_of, root_hash, sibling_hashes
from pipeline.proofs.manifest import Chunk, Head, Signed, Tail
from pipeline.sealing.cut_points import BLOCK_BYTES
from pipeline.sealing.sealed_file import PLAIN_BYTES_MAX
from pipeline.stream import Stream

RANGES_MAX: Final = 4096


@dataclass(frozen=True, slots=True)
class ByteRange:
    """The bytes of a chunk's plaintext from `start` up to `stop`."""

    VERSION: ClassVar = 1
    start: int
    stop: int


@dataclass(frozen=True, slots=True)
class Disclosure:
    """The disclosed part of a chunk."""

    VERSION: ClassVar = 1
    key: Annotated[bytes, Size(32)] = field(repr=False)
    """The chunk's commitment key."""
    ranges: Annotated[tuple[ByteRange, ...], Most(RANGES_MAX)]
    blocks: bytes = field(repr=False)
    """Every block that a range touches, joined."""
    siblings: bytes = field(repr=False)
    """The hashes of the rest of the tree, joined."""

    def contents(self) -> list[tuple[int, bytes]]:
        """Return the offset in the chunk and the bytes of each range."""
        numbers = block_numbers(self.ranges)
        contents = []
        for part in self.ranges:
            number, within = divmod(part.start, BLOCK_BYTES)
            at = bisect_left(numbers, number) * BLOCK_BYTES + within
            contents.append((part.start, self.blocks[at : at + part.stop - part.start]))
        return contents


def proving_tails(heads: Iterable[Signed]) -> dict[tuple[Stream, int], Tail]:
    """Return the first of each chunk's longest tails. An exporter has no choice, so all excerpts of a session agree."""
    tails = dict[tuple[Stream, int], Tail]()
    for signed in heads:
        for tail in unpack(Head, signed.body).tails:
            longest = tails.get((tail.stream, tail.index))
            if tail.size > (longest.size if longest else 0):
                tails[tail.stream, tail.index] = tail
    return tails


def block_numbers(ranges: Iterable[ByteRange]) -> list[int]:
    """Return the blocks that the ranges touch, in ascending order."""
    return sorted({number for part in ranges for number in blocks_of(part.start, part.stop)})


def disclose(key: bytes, plain: bytes, tail: Tail | None, ranges: Sequence[ByteRange]) -> Disclosure:
    """Disclose ranges of a chunk whose commitment key is `key`. Raises MalformedError unless the tail covers them."""
    message = memoryview(plain)[: _covering(tail, ranges).size]
    numbers = block_numbers(ranges)
    blocks = b"".join(message[number * BLOCK_BYTES :][:BLOCK_BYTES] for number in numbers)
    return Disclosure(key, tuple(ranges), blocks, sibling_hashes(key, message, numbers))


def check_disclosure(disclosure: Disclosure, chunk: Chunk, tail: Tail | None) -> None:
    """Raise MalformedError unless the disclosed bytes were signed at these offsets of this chunk."""
    tail = _covering(tail, disclosure.ranges)
    if blake3(disclosure.key).digest() != chunk.commitment:
        raise MalformedError("its commitment key does not match the listing")
    numbers = block_numbers(disclosure.ranges)
    if root_hash(disclosure.key, tail.size, numbers, disclosure.blocks, disclosure.siblings) != tail.digest:
        raise MalformedError("its content does not match a head that was signed during the recording")


def _covering(tail: Tail | None, ranges: Sequence[ByteRange]) -> Tail:
    edges = [edge for part in ranges for edge in (part.start, part.stop)]
    if not edges or any(before >= after for before, after in pairwise(edges)):
        raise MalformedError("its ranges are empty or out of order")
    if tail is None or not edges[-1] <= tail.size <= PLAIN_BYTES_MAX:
        raise MalformedError("no signed head covers its ranges")
    return tail
