"""The protocol between the recorder and the screen process (its child that captures frames), on two pipes.

to the parent   kind u8, flags u8, BOOTTIME in ms u64, length u32 (all big-endian), then the body
to the child    one byte: 0 requests a keyframe, up to 63 sets the frame rate, the rest a link's rate; EOF requests exit
"""

import math
import struct
from collections.abc import Iterator
from enum import IntEnum, IntFlag
from typing import Final, NamedTuple

from pipeline.proofs.wording import INVALID_MESSAGE
from pipeline.video.fmp4 import PIECE_BYTES_MAX, MalformedVideoError

KEYFRAME: Final = 0
HOLD_KEYFRAMES: Final = 63
HOLD_KEYFRAMES_MS: Final = 10_000
"""For this long after that request, a still screen is no reason for a keyframe, because guests may type on."""
CONGESTED_LINK: Final = 64
SLOWEST_LINK: Final = 65
UNLIMITED_LINK: Final = 255
RATE_MIN: Final = 64_000
"""The bytes per second for SLOWEST_LINK. However slow a guest claims to be, a 720p page is then sharp within 5 s."""
_STEPS: Final = 8
"""The codes for each doubling of a link's rate."""
GENERATED_DISPLAY: Final = "lucid-test-card"
"""The name of a display that the screen process draws itself, for a demonstration without a window system."""
NO_SERVER: Final = 3
"""Exit status of a single check if the display does not exist."""
NEEDS_PORTAL: Final = 4
"""Exit status of a single check if only the desktop portal can capture the display."""

_HEAD: Final = struct.Struct(">BBQI")
_DETAIL_BYTES: Final = 3_000  # with the fixed wording, less than the 4,096 bytes that a pipe delivers in one piece


def link_code(rate: float) -> int:
    """Return the request that limits the frames to a link of that many bytes per second. 0 means congested."""
    if not rate:
        return CONGESTED_LINK
    return round(min(UNLIMITED_LINK, SLOWEST_LINK + _STEPS * math.log2(max(rate, RATE_MIN) / RATE_MIN)))


def link_rate(code: int) -> float:
    """Return the bytes per second that a request stands for."""
    if code == CONGESTED_LINK:
        return 0
    return math.inf if code == UNLIMITED_LINK else RATE_MIN * math.pow(2, (code - SLOWEST_LINK) / _STEPS)


class MessageKind(IntEnum):
    """The type of a message from the screen process."""

    EPOCH = 1
    """The `ftyp` and `moov` boxes that start a new segment."""
    PICTURE = 2
    """One frame, as stored in `mdat`."""
    LOST = 3
    """Why no frame can be captured, in UTF-8. It is repeated every few seconds, so that silence indicates a hang."""
    RATE = 4
    """A new limit on the frame rate as one byte, then its reason in UTF-8, which is empty at the full rate."""


class Flag(IntFlag):
    """The flags of a frame, or of a message that reports an interrupted capture (LOST)."""

    KEY = 1
    CHANGED = 2
    """The frame differs from the previous one."""
    LAST = 4
    SEEN = 8
    """At least one frame was captured before the display was lost."""
    PUBLIC = 16
    """This is the fixed wording for the preceding LOST. Parents up to 0.5.0 ignore the flag, and sign the last text."""


class ScreenMessage(NamedTuple):
    """A message from the screen process."""

    kind: MessageKind
    at: int
    body: bytes
    flags: Flag = Flag(0)
    detail: bytes = b""
    """The private explanation of a LOST. It is sent in the same write, as a LOST of its own before this one."""

    def pack(self) -> bytes:
        """Encode the message for the pipe."""
        if self.detail:
            private = self._replace(body=self.detail[:_DETAIL_BYTES], detail=b"")
            return private.pack() + self._replace(flags=self.flags | Flag.PUBLIC, detail=b"").pack()
        return _HEAD.pack(self.kind, self.flags, self.at, len(self.body)) + self.body


_KINDS: Final = frozenset(int(kind) for kind in MessageKind)


class ScreenMessageParser:
    """An incremental parser for the messages of the screen process."""

    def __init__(self) -> None:
        self._pending = bytearray()

    def feed(self, data: bytes) -> Iterator[ScreenMessage]:
        """Yield the messages that `data` completes. Raises MalformedVideoError on reaching invalid data."""
        self._pending += data
        while len(self._pending) >= _HEAD.size:
            kind, flags, ms, length = _HEAD.unpack_from(self._pending)
            if kind not in _KINDS or length > PIECE_BYTES_MAX or ms >= 1 << 63:
                raise MalformedVideoError(INVALID_MESSAGE)
            end = _HEAD.size + length
            if end > len(self._pending):
                return
            body = bytes(self._pending[_HEAD.size : end])
            del self._pending[:end]
            yield ScreenMessage(MessageKind(kind), ms, body, Flag(flags & 31))
