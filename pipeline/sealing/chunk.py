"""Chunk boundaries and compression.

A chunk ends at the first fragment boundary at or after its target size. The target is derived from the session's seed,
so the same bytes and secret always produce the same chunks. A fragment that would take the chunk past the upper bound
is split there. A slow stream is cut by age instead (300 s), because only sealed chunks can be replicated and anchored.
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
"""Used if it compresses at least as well. On short, similar lines its output is 8 % smaller, at half the cost."""
_PROBE_BYTES: Final = 65536
_PROBE_GAIN: Final = 0.97
_local = threading.local()


@dataclass(frozen=True, slots=True)
class Bounds:
    """Size and age limits of a chunk. Targets are in the range's lower half, to leave space for a fragment."""

    low: int = 8 * MB
    high: int = 16 * MB
    age_ms: int = 300_000

    def __post_init__(self) -> None:
        if not (0 < self.low < self.high <= PLAIN_BYTES_MAX and self.age_ms > 0):
            raise ValueError(
                f"chunk bounds must satisfy 0 < low < high ≤ {PLAIN_BYTES_MAX}, and the age must be positive"
            )

    @property
    def mean_target(self) -> int:
        """The mean of the target sizes."""
        return self.low + (self.high - self.low) // 4

    def target(self, seed: bytes, stream: Stream, index: int) -> int:
        """Derive a chunk's target size from a 32-byte seed. It is uniform in [low, low + (high − low) ÷ 2]."""
        drawn = int.from_bytes(blake3(struct.pack(">BQ", stream, index), key=seed).digest(length=8), "big")
        return self.low + drawn % ((self.high - self.low) // 2 + 1)


@dataclass(slots=True)
class Cutter:
    """Decides where to split a stream into chunks. It tracks sizes only and stores no data."""

    bounds: Bounds
    seed: bytes
    stream: Stream
    index: int = 0
    size: int = 0

    @property
    def target(self) -> int:
        """The target size of the chunk that is being filled."""
        return self.bounds.target(self.seed, self.stream, self.index)

    def take(self, fragment: int) -> tuple[int, bool]:
        """Return how many incoming bytes go into the current chunk, and whether the chunk ends after them.

        The caller calls `cut` if required, and offers the remainder again until nothing is left.
        """
        room = self.bounds.high - self.size
        taken = min(fragment, room)
        if taken < fragment and self.size >= self.bounds.low:
            taken = 0  # keep the fragment whole: this chunk is large enough without it
        self.size += taken
        return taken, taken < fragment or self.size >= self.target

    def cut(self) -> None:
        """Start the next chunk."""
        self.index += 1
        self.size = 0


class Plaintext(NamedTuple):
    """The plaintext of a chunk, in memory or in a file."""

    size: int
    read: Callable[[int, int], memoryview]
    """Takes an offset and a size, and returns those bytes. The view is valid until the next call."""


def in_memory(plain: memoryview) -> Plaintext:
    """Wrap a buffer as a chunk's plaintext."""
    return Plaintext(len(plain), lambda at, size: plain[at : at + size])


def compress(plain: memoryview, *, always: bool) -> bytes | None:
    """Compress a buffer to one Zstandard frame, or return None if it is better stored raw."""
    return pack(in_memory(plain), always=always)


def pack(plain: Plaintext, *, always: bool) -> bytes | None:
    """Compress to one Zstandard frame, or return None if the data is better stored raw.

    Three 64 KiB samples select the level. Unless `always` is set, the samples must shrink by 3 %. Recorded H.264 never
    does, so it skips the full pass.
    """
    if not hasattr(_local, "fast"):
        _local.fast = zstandard.ZstdCompressor(level=ZSTD_FAST, write_content_size=True)
        _local.usual = zstandard.ZstdCompressor(level=ZSTD_LEVEL, write_content_size=True)
    fast: zstandard.ZstdCompressor = _local.fast
    usual: zstandard.ZstdCompressor = _local.usual
    compressor = usual
    (size, read) = plain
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
    """Decompress one Zstandard frame of exactly `size` bytes, never producing more. Raises MalformedError."""
    try:
        parameters = zstandard.get_frame_parameters(packed)
        # An empty frame is never written, and the library would ignore the data after its header.
        if parameters.content_size != size or not size:
            raise MalformedError("the length declared by the compressed payload does not match the chunk's header")
        if parameters.has_checksum:  # never written, and the auditor's page could not check it
            raise MalformedError("the compressed payload has a checksum")
        plain = zstandard.ZstdDecompressor().decompress(packed, max_output_size=size, allow_extra_data=False)
    except zstandard.ZstdError as error:
        raise MalformedError("the payload is not a Zstandard frame") from error
    if len(plain) != size:
        raise MalformedError("the length of the decompressed payload does not match the chunk's header")
    return plain
