"""Where a stream is cut, and whether a chunk is worth compressing.

A chunk ends at the first fragment end at or past its target, a size drawn from the session's seed between the bounds, so
the same bytes and the same secret are always cut alike. A fragment that would carry the chunk past the upper bound is
split there. A stream too slow for that is cut by age (300 s): what is sealed can be replicated and anchored.
"""

import struct
import threading
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final, NamedTuple

import zstandard
from blake3 import blake3

from consensus.encoding import MalformedError
from consensus.ids import MB
from pipeline.sealing.sealed_file import PLAIN_BYTES_MAX
from pipeline.stream import Stream

ZSTD_LEVEL: Final = 3
ZSTD_FAST: Final = 1
"""Taken where it packs no worse, as it does short lines that resemble each other: 8 % smaller, at half the cost."""
_PROBE_BYTES: Final = 65536
_PROBE_GAIN: Final = 0.97
_local = threading.local()


@dataclass(frozen=True, slots=True)
class Bounds:
    """How large and how old a chunk may become; targets lie in the lower half, so that a fragment has room to end."""

    low: int = 8 * MB
    high: int = 16 * MB
    age_ms: int = 300_000

    def __post_init__(self) -> None:
        if not (0 < self.low < self.high <= PLAIN_BYTES_MAX and self.age_ms > 0):
            raise ValueError(f"chunk bounds are 0 < low < high ≤ {PLAIN_BYTES_MAX}, and an age above 0")

    def target(self, seed: bytes, stream: Stream, index: int) -> int:
        """The size at which the chunk is to be cut: uniform in [low, low + (high − low) ÷ 2], from a 32-byte seed."""
        drawn = int.from_bytes(blake3(struct.pack(">BQ", stream, index), key=seed).digest(length=8), "big")
        return self.low + drawn % ((self.high - self.low) // 2 + 1)


@dataclass(slots=True)
class Cutter:
    """Tells how much of the next fragment still belongs to the open chunk; holds sizes, not bytes."""

    bounds: Bounds
    seed: bytes
    stream: Stream
    index: int = 0
    size: int = 0

    @property
    def target(self) -> int:
        """The open chunk's target size."""
        return self.bounds.target(self.seed, self.stream, self.index)

    def take(self, fragment: int) -> tuple[int, bool]:
        """How many of a fragment's bytes the open chunk takes, and whether it has to be cut behind them.

        The caller cuts, and offers the rest again until nothing is left.
        """
        room = self.bounds.high - self.size
        taken = min(fragment, room)
        if taken < fragment and self.size >= self.bounds.low:
            taken = 0  # the fragment stays whole: this chunk is large enough without it
        self.size += taken
        return taken, taken < fragment or self.size >= self.target

    def cut(self) -> None:
        """Begin the next chunk here."""
        self.index += 1
        self.size = 0


class Plain(NamedTuple):
    """The plain bytes of a chunk, in memory or still in a file."""

    size: int
    read: Callable[[int, int], memoryview]
    """Gives so many of them from an offset on; they stay there until the next call."""


def in_memory(plain: memoryview) -> Plain:
    """What is in memory, as a whole or a slice."""
    return Plain(len(plain), lambda at, size: plain[at : at + size])


def compress(plain: memoryview, *, always: bool) -> bytes | None:
    """`pack` for what is in memory."""
    return pack(in_memory(plain), always=always)


def pack(plain: Plain, *, always: bool) -> bytes | None:
    """One Zstandard frame, or None when the bytes are better stored raw.

    Three probes of 64 KiB say at which level and, unless `always`, must gain 3 % first: recorded H.264 never does, and is
    spared the pass.
    """
    if not hasattr(_local, "fast"):
        _local.fast = zstandard.ZstdCompressor(level=ZSTD_FAST, write_content_size=True)
        _local.usual = zstandard.ZstdCompressor(level=ZSTD_LEVEL, write_content_size=True)
    fast: zstandard.ZstdCompressor = _local.fast
    usual: zstandard.ZstdCompressor = _local.usual
    compressor, (size, read) = usual, plain
    if size > 4 * _PROBE_BYTES:
        starts = (0, size // 2, size - _PROBE_BYTES)
        left = sum(len(fast.compress(read(at, _PROBE_BYTES))) for at in starts)
        if not always and left > _PROBE_GAIN * 3 * _PROBE_BYTES:
            return None
        if left <= sum(len(usual.compress(read(at, _PROBE_BYTES))) for at in starts):
            compressor = fast
    packed = compressor.compress(read(0, size))
    return packed if len(packed) < size else None


def decompress(packed: bytes, size: int) -> bytes:
    """The plain bytes of one Zstandard frame that holds exactly `size` of them; raises Malformed, never inflates past."""
    try:
        parameters = zstandard.get_frame_parameters(packed)
        # A frame of nothing is never sealed, and the library would not look at what follows its header.
        if parameters.content_size != size or not size:
            raise MalformedError("the compressed payload announces another length than its header")
        plain = zstandard.ZstdDecompressor().decompress(packed, max_output_size=size, allow_extra_data=False)
    except zstandard.ZstdError as error:
        raise MalformedError("the payload is not a Zstandard frame") from error
    if len(plain) != size:
        raise MalformedError("the compressed payload has another length than its header")
    return plain
