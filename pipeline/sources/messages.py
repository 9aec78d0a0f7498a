"""What the process that sees the screen tells its parent, and what it is asked: bytes on two pipes.

told    kind u8, flags u8, BOOTTIME in ms u64, length u32, all big-endian, then the body
asked   a byte: 0 for a keyframe now, else the pictures a second that are wanted; the end of the pipe asks for the end
"""

import struct
from collections.abc import Iterator
from enum import IntEnum, IntFlag
from typing import Final, NamedTuple

from pipeline.video.fmp4 import PIECE_BYTES_MAX, MalformedVideoError

KEYFRAME: Final = 0
NO_SERVER: Final = 3
"""How the process ends that was to look once, where there is no display to look at."""

_HEAD: Final = struct.Struct(">BBQI")


class MessageKind(IntEnum):
    """What a message holds."""

    EPOCH = 1
    """The beginning of an epoch, `ftyp` and `moov`: another one's pictures follow."""
    PICTURE = 2
    """One picture, as it stands in `mdat`."""
    LOST = 3
    """Why no picture can be had, in UTF-8; told again every few seconds, so that silence means something else."""


class Flag(IntFlag):
    """What is to be known of a picture, or of its loss."""

    KEY = 1
    CHANGED = 2
    """It differs from the one before."""
    LAST = 4
    SEEN = 8
    """The display was seen before it was lost."""


class ScreenMessage(NamedTuple):
    """One of them."""

    kind: MessageKind
    at: int
    body: bytes
    flags: Flag = Flag(0)

    def pack(self) -> bytes:
        """As it goes into the pipe."""
        return _HEAD.pack(self.kind, self.flags, self.at, len(self.body)) + self.body


_KINDS: Final = frozenset(int(kind) for kind in MessageKind)


class Inbox:
    """Bytes as they come, messages as they are complete."""

    def __init__(self) -> None:
        self._pending = bytearray()

    def feed(self, data: bytes) -> Iterator[ScreenMessage]:
        """The messages that these bytes complete. Raises MalformedVideo after the last one before something else."""
        self._pending += data
        while len(self._pending) >= _HEAD.size:
            kind, flags, ms, length = _HEAD.unpack_from(self._pending)
            if kind not in _KINDS or length > PIECE_BYTES_MAX or ms >= 1 << 63:
                raise MalformedVideoError("the process that sees the screen told nonsense")
            end = _HEAD.size + length
            if end > len(self._pending):
                return
            body = bytes(self._pending[_HEAD.size : end])
            del self._pending[:end]
            yield ScreenMessage(MessageKind(kind), ms, body, Flag(flags & 15))
