"""Proves some blocks of a message against its keyed BLAKE3 hash, which is the root of a tree over blocks of 1 KiB.

The `blake3` package does not expose inner nodes, so this module computes them, a whole level at a time. A node is a
column of eight words. Source: the BLAKE3 specification §2.1 to §2.5, which calls these blocks "chunks".
"""

from bisect import bisect_left
from collections.abc import Iterator, Sequence
from typing import Final

import numpy as np
from blake3 import blake3
from numpy.typing import NDArray

from consensus.encoding import MalformedError
from pipeline.sealing.cut_points import BLOCK_BYTES

_Words = NDArray[np.uint32]
_HASH_BYTES: Final = 32
_STEP_BYTES: Final = 64
_BATCH_BLOCKS: Final = 2048  # keeps the state in the CPU cache
_START, _END, _PARENT, _ROOT, _KEYED = 1, 2, 4, 8, 16
_IV: Final = np.array([[0x6A09E667], [0xBB67AE85], [0x3C6EF372], [0xA54FF53A]], np.uint32)
_PERMUTATION: Final = np.array([2, 6, 3, 10, 7, 0, 4, 13, 1, 11, 12, 5, 9, 14, 15, 8])
_TURNS: Final = [np.roll(np.arange(4), -turn) for turn in range(4)]


def blocks_of(start: int, stop: int) -> range:
    """Return the numbers of the blocks that hold a range of bytes."""
    return range(start // BLOCK_BYTES, -(-stop // BLOCK_BYTES))


def hidden_subtrees(size: int, numbers: Sequence[int]) -> list[range]:
    """Return the largest subtrees without any of the ascending block `numbers`, from left to right."""

    def search(blocks: range) -> Iterator[range]:
        disclosed = bisect_left(numbers, blocks.stop) - bisect_left(numbers, blocks.start)
        if not disclosed:
            yield blocks
        elif disclosed < len(blocks):
            left = 1 << (_height(blocks) - 1)
            yield from search(blocks[:left])
            yield from search(blocks[left:])

    return list(search(blocks_of(0, size)))


def sibling_hashes(key: bytes, message: bytes | memoryview, numbers: Sequence[int]) -> bytes:
    """Return the hashes of the hidden subtrees, joined. `numbers` must not be empty."""
    subtrees = hidden_subtrees(len(message), numbers)
    if not subtrees:
        return b""
    levels = [_leaves(key, message, blocks_of(0, len(message)))]
    for _ in range(max(map(_height, subtrees))):
        levels.append(_parents(key, levels[-1]))
    return b"".join(_encode(levels[_height(blocks)][:, blocks.start >> _height(blocks)]) for blocks in subtrees)


def root_hash(key: bytes, size: int, numbers: Sequence[int], data: bytes, siblings: bytes) -> bytes:
    """Return the keyed hash of a message of `size` bytes from the joined blocks `numbers` and their sibling hashes.

    `numbers` must ascend. Raises MalformedError unless the data and the hashes have exactly the required lengths.
    """
    count = len(blocks_of(0, size))
    if not numbers or numbers[-1] >= count:
        raise MalformedError("it discloses no block, or one that the signed hash does not cover")
    subtrees = hidden_subtrees(size, numbers)
    expected = (len(numbers) - 1) * BLOCK_BYTES + min(BLOCK_BYTES, size - numbers[-1] * BLOCK_BYTES)
    if len(data) != expected or len(siblings) != _HASH_BYTES * len(subtrees):
        raise MalformedError("its blocks or hashes have the wrong length")
    if not subtrees:
        return blake3(data, key=key).digest()
    nodes = np.zeros((8, count), np.uint32)
    nodes[:, numbers] = _leaves(key, data, numbers)
    hashes = np.frombuffer(siblings, "<u4").reshape(-1, 8)
    for height in range(_height(range(count))):
        # The nodes inside a hidden subtree are meaningless, and its hash replaces their result.
        for blocks, words in zip(subtrees, hashes, strict=True):
            if _height(blocks) == height:
                nodes[:, blocks.start >> height] = words
        nodes = _parents(key, nodes)
    return _encode(nodes)


def _height(blocks: range) -> int:
    return (len(blocks) - 1).bit_length()


def _encode(node: _Words) -> bytes:
    return node.astype("<u4").tobytes()


def _key_columns(key: bytes, count: int) -> _Words:
    return np.frombuffer(key, "<u4").reshape(8, 1).repeat(count, axis=1)


def _leaves(key: bytes, data: bytes | memoryview, numbers: Sequence[int]) -> _Words:
    """Hash joined blocks, of which the last may be short."""
    whole, rest = divmod(len(data), BLOCK_BYTES)
    batches = []
    for first in range(0, whole, _BATCH_BLOCKS):
        after = min(whole, first + _BATCH_BLOCKS)
        batch = data[first * BLOCK_BYTES : after * BLOCK_BYTES]
        batches.append(_hash_blocks(key, batch, numbers[first:after], BLOCK_BYTES))
    if rest:
        batches.append(_hash_blocks(key, bytes(data[-rest:]).ljust(BLOCK_BYTES, b"\0"), numbers[-1:], rest))
    return np.hstack(batches)


def _hash_blocks(key: bytes, padded: bytes | memoryview, numbers: Sequence[int], size: int) -> _Words:
    steps = np.frombuffer(padded, "<u4").reshape(len(numbers), 16, 16)
    counters = np.array(numbers, np.uint32)
    nodes = _key_columns(key, len(numbers))
    for step, at in enumerate(range(0, size, _STEP_BYTES)):
        flags = (_START if at == 0 else 0) | (_END if at + _STEP_BYTES >= size else 0)
        nodes = _compress(nodes, steps[:, step].T.copy(), counters, min(_STEP_BYTES, size - at), flags)
    return nodes


def _parents(key: bytes, nodes: _Words) -> _Words:
    """Return the next level of the tree. A last node without a sibling moves up unchanged."""
    pairs = nodes.shape[1] // 2
    children = np.vstack([nodes[:, : 2 * pairs : 2], nodes[:, 1::2]])
    flags = _PARENT | (_ROOT if nodes.shape[1] == 2 else 0)
    return np.hstack([_compress(_key_columns(key, pairs), children, 0, _STEP_BYTES, flags), nodes[:, 2 * pairs :]])


def _compress(nodes: _Words, message: _Words, counters: _Words | int, size: int, flags: int) -> _Words:
    """Apply the compression function to each column. `a` to `d` are the rows of its state, as in the specification."""
    a, b = nodes[:4], nodes[4:]
    c = _IV
    d = np.zeros_like(a)
    d[0], d[2], d[3] = counters, size, flags | _KEYED
    for _ in range(7):
        for half, turn in ((message[:8], 1), (message[8:], -1)):
            for words, d_bits, b_bits in ((half[::2], 16, 12), (half[1::2], 8, 7)):
                a = a + b + words
                d = _rotate(d ^ a, d_bits)
                c = c + d
                b = _rotate(b ^ c, b_bits)
            # Turning the rows makes columns of the diagonals, and turning them back restores the state.
            b, c, d = b[_TURNS[turn]], c[_TURNS[2]], d[_TURNS[-turn]]
        message = message[_PERMUTATION]
    return np.vstack([a ^ c, b ^ d])


def _rotate(words: _Words, bits: int) -> _Words:
    return words >> np.uint32(bits) | words << np.uint32(32 - bits)
