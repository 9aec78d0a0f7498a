"""Cut points: the padding at which an excerpt of a stream can start or end without disclosing anything beyond it.

    … fragment, filler, END mark │ salted blocks │ START mark, fragment …        │ is a boundary of BLAKE3's blocks

An excerpt discloses the hashes of the subtrees to the left of its start and to the right of its end. Each of them must
contain salt, or a guess of its content could be tested. Every block in which a fragment ends is therefore salted, and
more salted blocks are inserted wherever such a subtree would lie wholly inside one fragment.

Padding is what readers skip anyway: `free` boxes in MP4, and white space around the JSON of an audit line. Nearly all
of it is filler, which compression removes. Source: docs/internals/formats.md.
"""

import os
from collections.abc import Iterable, Iterator
from enum import Enum
from typing import Final, NamedTuple

from blake3 import blake3

from consensus.ids import Millis
from pipeline.stream import Fragment, Stream
from pipeline.video.boxes import box, split_fragment

BLOCK_BYTES: Final = 1024
SALT_BYTES: Final = 16
MARK_BYTES: Final = 32
INTERVAL_MS: Final = {Stream.VIDEO: 10_000, Stream.AUDIT: 10_000, Stream.SOUND: 2_000}
"""The time between cut points. Video also has one at each keyframe, and can start only at those."""
_BOX_HEADER: Final = 8
_TO_SPACE: Final = bytes.maketrans(b"01", b" \t")
_FROM_SPACE: Final = bytes.maketrans(b" \t", b"01")


class Edge(Enum):
    """What an excerpt can do at a mark. The values are part of the stored format."""

    START = b"lucid-cs"
    END = b"lucid-ce"


class CutMark(NamedTuple):
    """An offset in a chunk at which an excerpt can start or end, and the time of the stream there."""

    edge: Edge
    offset: int
    at: Millis


def _mark(commitment: bytes, edge: Edge, boundary: int, at: int) -> bytes:
    """Encode a mark. Recorded content cannot imitate one, because the key is secret while the chunk is written."""
    stated = edge.value + at.to_bytes(8, "big")
    return stated + blake3(b"lucid/cut-point/v1" + stated + boundary.to_bytes(8, "big"), key=commitment).digest(16)


def read_mark(
    stream: Stream, commitment: bytes, edge: Edge, boundary: int, data: bytes, data_offset: int = 0
) -> Millis | None:
    """Return the time of the authentic mark at an offset of a chunk, if any. `data` starts at `data_offset`."""
    size, skipped = (8 * MARK_BYTES, 0) if stream is Stream.AUDIT else (MARK_BYTES, _BOX_HEADER)
    start = boundary - data_offset + (skipped if edge is Edge.START else -size)
    if not 0 <= start <= len(data) - size:
        return None
    mark = data[start : start + size]
    if stream is Stream.AUDIT:
        if mark.strip(b" \t"):
            return None
        mark = int(mark.translate(_FROM_SPACE), 2).to_bytes(MARK_BYTES, "big")
    at = Millis(int.from_bytes(mark[8:16], "big"))
    return at if mark.startswith(edge.value) and mark == _mark(commitment, edge, boundary, at) else None


def find_marks(stream: Stream, commitment: bytes, plain: bytes) -> Iterator[CutMark]:
    """Yield the marks in a chunk's plaintext, in order."""
    for boundary in range(BLOCK_BYTES, len(plain), BLOCK_BYTES):
        for edge in Edge:
            if (at := read_mark(stream, commitment, edge, boundary, plain)) is not None:
                yield CutMark(edge, boundary, at)


def header_at(data: bytes, start: int) -> bytes:
    """Return the segment header that is in force at a START mark of the video or the sound."""
    return data[start + _BOX_HEADER + MARK_BYTES : start + int.from_bytes(data[start : start + 4], "big")]


def unpadded_trail(parts: Iterable[bytes]) -> Iterator[bytes]:
    """Yield an audit trail, which may be split anywhere, without the padding around its lines."""
    rest = b""
    for part in parts:
        *lines, rest = (rest + part).split(b"\n")
        yield b"".join(line.strip(b" \t") + b"\n" for line in lines)
    yield rest.strip(b" \t")


def _subtree_bytes(boundary: int) -> int:
    """Return the size of the largest subtree that starts, or that ends, at a block boundary."""
    return boundary & -boundary


class Padder:
    """Adds cut points and salt to the fragments of one stream."""

    def __init__(self, stream: Stream) -> None:
        self._stream = stream
        self._header = b""
        self._cut_at: int | None = None
        self._parts = list[bytes]()
        self._offset = 0
        self._salted = set[int]()
        """The offsets of the chunk's blocks that contain salt."""
        self._siblings = set[int]()
        """For each END mark in the chunk, the offset of the next subtree whose hash an excerpt would disclose."""

    def pad(self, fragment: Fragment, offset: int, commitment: bytes, room: int) -> bytes | None:
        """Return a fragment as it is stored at `offset` of the chunk that has this commitment key.

        Return None if that takes more than `room` bytes. Nothing more can then be padded in this chunk.
        """
        if not offset:
            self._salted, self._siblings = set(), set()
        self._parts, self._offset = [], offset
        times, can_start = self._cuts_before(fragment)
        if self._cut_at is not None:  # the start of a stream needs no mark
            for at in times:
                self._add_cut(commitment, at, can_start=can_start)
        self._add_content(fragment.data)
        if self._offset - offset > room:
            self._salted, self._siblings = set(), set()
            return None
        self._cut_at = times[-1] if times else self._cut_at
        return b"".join(self._parts)

    def _cuts_before(self, fragment: Fragment) -> tuple[list[int], bool]:
        """Return the times of the cut points that are due, and whether a reader can start with this fragment."""
        interval = INTERVAL_MS[self._stream]
        due = 0 if self._cut_at is None else self._cut_at + interval
        if self._stream is Stream.AUDIT:
            # Two cut points enclose a time without events. They are rounded, so as not to date the adjacent lines.
            latest = fragment.last - fragment.last % interval
            return sorted({due, latest}) if latest >= due else [], True
        header, _, is_key = split_fragment(fragment.data)
        self._header = header or self._header
        is_sound = self._stream is Stream.SOUND
        return [fragment.first] if header or is_key or fragment.first >= due else [], is_key or is_sound

    def _add_cut(self, commitment: bytes, at: int, *, can_start: bool) -> None:
        mark_size = len(self._encode(bytes(MARK_BYTES)))
        self._add_salt(followed_by=mark_size)
        filler = -(self._offset + mark_size) % BLOCK_BYTES
        self._add(self._encode(_mark(commitment, Edge.END, self._offset + filler + mark_size, at), filler))
        self._siblings.add(self._offset)
        self._fill_block()
        if can_start:
            while not self._is_hidden_before(self._offset):
                self._fill_block()
            self._add(self._encode(_mark(commitment, Edge.START, self._offset, at) + self._header))
            self._add_salt()

    def _add_content(self, data: bytes) -> None:
        ending = b"\n" if self._stream is Stream.AUDIT else b""
        content = data.removesuffix(ending)
        # The salt that follows moves to the next block if it does not fit.
        while self._exposes_subtree(self._offset + len(data) + len(self._encode(bytes(SALT_BYTES)))):
            self._fill_block()
        self._add(content)
        self._add_salt(followed_by=len(ending))
        self._add(ending)

    def _is_hidden_before(self, boundary: int) -> bool:
        """Return whether each of the subtrees that make up the chunk before a boundary contains salt."""
        while boundary:
            start = boundary - _subtree_bytes(boundary)
            if self._salted.isdisjoint(range(start, boundary, BLOCK_BYTES)):
                return False
            boundary = start
        return True

    def _exposes_subtree(self, end: int) -> bool:
        """Return whether unsalted bytes from here to `end` would fill a subtree to the right of an END mark."""
        while begun := {start for start in self._siblings if start < self._offset}:
            self._siblings = self._siblings - begun | {start + _subtree_bytes(start) for start in begun}
        return any(start + _subtree_bytes(start) < end for start in self._siblings)

    def _add_salt(self, followed_by: int = 0) -> None:
        """Make sure that the next `followed_by` bytes, or else the last byte, lie in one block after its salt."""
        last = self._offset + followed_by - 1
        if last - last % BLOCK_BYTES in self._salted:
            return
        salt = os.urandom(SALT_BYTES)
        left = -self._offset % BLOCK_BYTES
        self._add(self._encode(salt, left if left < len(self._encode(salt)) + followed_by else 0))
        self._salted.add((self._offset - 1) // BLOCK_BYTES * BLOCK_BYTES)

    def _fill_block(self) -> None:
        """Add filler and salt up to the next block boundary that leaves room for the salt."""
        salt = os.urandom(SALT_BYTES)
        self._add(self._encode(salt, -(self._offset + len(self._encode(salt))) % BLOCK_BYTES))
        self._salted.add(self._offset - BLOCK_BYTES)

    def _encode(self, payload: bytes, filler: int = 0) -> bytes:
        if self._stream is Stream.AUDIT:
            return b" " * filler + "".join(f"{byte:08b}" for byte in payload).encode().translate(_TO_SPACE)
        return box(b"free", bytes(filler), payload)

    def _add(self, data: bytes) -> None:
        self._parts.append(data)
        self._offset += len(data)
