"""Finds the boxes and segments in a stream of fragmented MP4.

The result does not depend on how the input is divided into parts. Only box headers are parsed (ISO/IEC 14496-12 §4.2:
big-endian u32 size, 4-byte type, then a u64 size if the first is 1). A *segment* (an "epoch" in some identifiers) is
the output of one encoder, from its `ftyp` box to the next.
"""

from collections.abc import Callable, Container, Iterable, Iterator
from typing import Final

from consensus.errors import LucidError

PIECE_BYTES_MAX: Final = 64 << 20
"""A larger box is garbage from a failing encoder: 500 ms of video take far less than 1 MiB."""

_SHORT: Final = 8
_LONG: Final = 16
_USUAL: Final = {b"ftyp", b"moov", b"moof", b"mdat"}


class MalformedVideoError(LucidError):
    """The data is not valid fragmented MP4, for example because the encoder is broken or crashed while writing."""


def boxes(
    data: Iterable[bytes],
    wanted: Container[bytes] = frozenset(),
    taken: Callable[[bytearray, int, int], int] = lambda _data, at, _position: at,
) -> Iterator[tuple[bytes, int, int, bytes]]:
    """Yield the type, offset, size and bytes of each box in a recording. Bytes are empty except for `wanted` types.

    A truncated box of a wanted type is omitted; any other box is yielded as soon as its header is complete. Raises
    MalformedVideoError for an invalid box.

    `taken` may consume boxes itself. It receives a buffer, the index of a box in it and the buffer's offset in the
    stream, and returns the index of the first box that it did not consume.
    """
    position = 0  # stream offset of the first byte in `head`
    head = bytearray()
    skip = 0  # remaining bytes of the current box
    for portion in data:
        passed = min(skip, len(portion))
        position = position + passed
        skip = skip - passed
        if skip:
            continue
        head += portion[passed:]
        at = 0
        while (box := _header(head, at := taken(head, at, position))) is not None:
            name, size = box
            kept = name in wanted
            if kept and at + size > len(head):
                break
            yield name, position + at, size, bytes(head[at : at + size]) if kept else b""
            at += size
        passed = min(at, len(head))
        position = position + passed
        skip = at - passed
        del head[:passed]


def segment_offsets(data: Iterable[bytes]) -> Iterator[int]:
    """Yield the offset of each `ftyp` box, which is the start of a segment.

    A truncated last box counts if its header is complete. Raises MalformedVideoError for an invalid box.
    """
    return (offset for name, offset, _, _ in boxes(data) if name == b"ftyp")


def _header(data: bytearray, at: int) -> tuple[bytes, int] | None:
    """Return the type and total size of the box at `at`, or None if its header is incomplete."""
    head = data[at : at + _LONG]
    if len(head) < _SHORT:
        return None
    size = int.from_bytes(head[:4], "big")
    name = bytes(head[4:8])
    least = _SHORT
    if size == 1:
        if len(head) < _LONG:
            return None
        size = int.from_bytes(head[8:], "big")
        least = _LONG
    # Size 0, "to the end of the file", is legal in a file and useless in a stream: FFmpeg does not write it.
    if not least <= size <= PIECE_BYTES_MAX or not (name in _USUAL or all(0x20 <= letter <= 0x7E for letter in name)):
        raise MalformedVideoError(f"invalid fragmented MP4 box: type {name!r}, {size} bytes")
    return name, size
