"""Encodes with FFmpeg's libraries, and tells libx264 which parts of a frame have changed."""

import ctypes
import struct
from collections.abc import Sequence
from fractions import Fraction
from typing import Any, Final

import av
import av._core
from av.video.frame import PictureType

from pipeline.sources.encoders import Encoder
from pipeline.sources.rectangles import Rect

_HINT: Final = struct.Struct("NNNi")
"""AVVideoHint: the number of rectangles, their offset and size, and their meaning. Source: libavutil/video_hint.h."""
_RECTANGLE: Final = struct.Struct("4I")
_CHANGED: Final = 1

_libavutil: Final = ctypes.CDLL(av._core.__file__)
_libavutil.av_video_hint_create_side_data.restype = ctypes.c_void_p
_libavutil.av_video_hint_create_side_data.argtypes = [ctypes.c_void_p, ctypes.c_size_t]


class LibraryEncoder:
    """An encoder from FFmpeg's libraries."""

    def __init__(self, chosen: Encoder, width: int, height: int, fps: int) -> None:
        context: Any = av.CodecContext.create(chosen.name, "w")
        context.width = width
        context.height = height
        context.pix_fmt = "yuv420p"
        context.time_base = Fraction(1, 1000)
        context.framerate = Fraction(fps)
        context.color_range = context.colorspace = context.color_primaries = context.color_trc = 1  # BT.709, limited
        context.options = dict(chosen.options)
        context.max_b_frames = 0
        context.gop_size = 1 << 20
        context.open()
        self._context = context
        self._takes_hints = "mb_info" in dict(chosen.options)
        self._hint: _ChangeHint | None = None

    def encode(
        self, picture: av.VideoFrame, at: int, *, key: bool, changed: Sequence[Rect] | None = None
    ) -> list[tuple[int, bytes]]:
        """Submit a frame, and return the time and byte stream of each frame that is ready.

        `changed` lists the parts that differ from the previous frame. The caller may overwrite the frame afterwards.
        """
        if self._takes_hints:
            if self._hint is None or self._hint.frame is not picture:
                self._hint = _ChangeHint(picture)
            self._hint.set([Rect(0, 0, picture.width, picture.height)] if changed is None else changed)
        else:  # a hardware encoder may still be reading its input when the next frame arrives
            picture = av.VideoFrame.from_ndarray(picture.to_ndarray().copy(), "yuv420p")
        picture.pts, picture.time_base = at, Fraction(1, 1000)
        picture.pict_type = PictureType.I if key else PictureType.NONE
        return [(packet.pts, bytes(packet)) for packet in self._context.encode(picture)]

    def close(self) -> None:
        """Do nothing: this encoder buffers no frames."""


class _ChangeHint:
    """The side data of a frame that lists its changed rectangles. PyAV has no interface for creating it."""

    def __init__(self, frame: av.VideoFrame) -> None:
        self.frame = frame
        self._capacity = frame.height // 16 + 1
        # av/frame.pxd: the AVFrame is the first field of the object, after Cython's table of methods.
        pointer = ctypes.c_void_p.from_address(id(frame) + object.__basicsize__ + ctypes.sizeof(ctypes.c_void_p))
        self._address = _libavutil.av_video_hint_create_side_data(pointer, self._capacity)
        if not self._address:
            raise MemoryError
        _, self._offset, _, _ = _HINT.unpack(ctypes.string_at(self._address, _HINT.size))

    def set(self, places: Sequence[Rect]) -> None:
        """Replace the rectangles. The encoder skips all other macroblocks without looking at them."""
        if len(places) > self._capacity:
            places = [Rect(0, 0, self.frame.width, self.frame.height)]
        head = _HINT.pack(len(places), self._offset, _RECTANGLE.size, _CHANGED).ljust(self._offset, b"\0")
        data = head + b"".join(_RECTANGLE.pack(place.left, place.top, *place.size) for place in places)
        ctypes.memmove(self._address, data, len(data))
