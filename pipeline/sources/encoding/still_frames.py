"""Frames of an unchanged screen, made without libx264, whose cost for any frame grows with the size of the screen.

Such a frame skips every macroblock, so two of them differ only in `frame_num`. One from the encoder is kept and sent
again. The encoder does not count the copies, so all frames are renumbered. Source: ITU-T H.264 §7.3.3 and §8.2.1.3.
"""

from typing import Final

_START: Final = b"\0\0\0\1\x41"
"""The start code and the header of a NAL unit with a slice of a reference frame that is not a keyframe."""
_SLICE: Final = 0b1_00110_1
"""The first seven bits of a slice: it starts at macroblock 0, has type P, and uses parameter set 0."""
_NUMBERS: Final = 16
_NUMBER_SHIFT: Final = 5
"""`frame_num` has four bits, which follow those seven."""
_HEAD_END: Final = len(_START) + 2


class StillFrames:
    """Follows all frames of an encoder that has one reference frame and no B-frames. Others get no copies."""

    def __init__(self) -> None:
        self._encoded = self._sent = 0
        """The number of frames since the last keyframe, without and with the copies."""
        self._is_understood = True
        self._previous = self._still = b""

    def copy(self) -> bytes | None:
        """Return the next frame of an unchanged picture, or None if the encoder must make it."""
        if not (self._still and self._encoded and self._is_understood):  # the frame after a keyframe refines it
            return None
        self._sent += 1
        return _numbered(self._still, self._sent)

    def follow(self, stream: bytes, *, is_key: bool, is_still: bool) -> bytes:
        """Return a frame from the encoder as it must be sent."""
        if is_key:
            self._encoded = self._sent = 0
            self._previous = b""
            return stream
        self._encoded += 1
        self._sent += 1
        self._is_understood &= stream == _numbered(stream, self._encoded)
        if not self._is_understood:
            return stream
        content = _numbered(stream, 0) if is_still else b""
        if content and content == self._previous:  # a frame that still improved the picture would not be repeated
            self._still = content
        self._previous = content
        return _numbered(stream, self._sent)


def _numbered(stream: bytes, number: int) -> bytes:
    rest = int.from_bytes(stream[len(_START) : _HEAD_END], "big") % (1 << _NUMBER_SHIFT)
    head = (_SLICE * _NUMBERS + number % _NUMBERS) << _NUMBER_SHIFT | rest
    return _START + head.to_bytes(2, "big") + stream[_HEAD_END:]
