"""Settings of FFmpeg's libx264 encoder that change with each frame. PyAV has no interface for them."""

import ctypes
import struct
from collections.abc import Sequence
from typing import Any, Final

import av
import av._core

from pipeline.sources.encoding.encoders import Search
from pipeline.sources.rectangles import Rect

_HINT: Final = struct.Struct("NNNi")
"""AVVideoHint: the number of rectangles, their offset and size, and their meaning. Source: libavutil/video_hint.h."""
_RECTANGLE: Final = struct.Struct("4I")
_CHANGED: Final = 1
_POINTER_BYTES: Final = ctypes.sizeof(ctypes.c_void_p)
_KNOWN_LIBAVCODEC: Final = 62
"""The major version whose private data of the encoder is known to start with a pointer and then x264's parameters."""

_libraries: Final = ctypes.CDLL(av._core.__file__)
_libraries.av_video_hint_create_side_data.restype = ctypes.c_void_p
_libraries.av_video_hint_create_side_data.argtypes = [ctypes.c_void_p, ctypes.c_size_t]
_libraries.av_opt_child_next.restype = ctypes.c_void_p


def _wrapped(wrapper: object) -> ctypes.c_void_p:
    """Return FFmpeg's structure behind a frame or a codec context: its first field, after Cython's table of methods."""
    return ctypes.c_void_p.from_address(id(wrapper) + object.__basicsize__ + _POINTER_BYTES)


class ChangeHint:
    """The side data of a frame that lists its changed rectangles."""

    def __init__(self, frame: av.VideoFrame) -> None:
        self.frame = frame
        self._capacity = frame.height // 16 + 1
        self._address = _libraries.av_video_hint_create_side_data(_wrapped(frame), self._capacity)
        if not self._address:
            raise MemoryError
        _, self._offset, _, _ = _HINT.unpack(ctypes.string_at(self._address, _HINT.size))

    def set(self, rects: Sequence[Rect]) -> None:
        """Replace the rectangles. The encoder skips all other macroblocks without looking at them."""
        if len(rects) > self._capacity:
            rects = [Rect(0, 0, self.frame.width, self.frame.height)]
        head = _HINT.pack(len(rects), self._offset, _RECTANGLE.size, _CHANGED).ljust(self._offset, b"\0")
        data = head + b"".join(_RECTANGLE.pack(rect.left, rect.top, *rect.size) for rect in rects)
        ctypes.memmove(self._address, data, len(data))


class MotionSearch:
    """Switches an open encoder between the searches. With an unknown FFmpeg, it stays wide."""

    def __init__(self, context: Any) -> None:
        self._context = context
        self._search = Search.WIDE
        self._is_known = av.library_versions["libavcodec"][0] == _KNOWN_LIBAVCODEC

    def set(self, search: Search) -> None:
        """Choose the search for the next frames. Source: libavcodec/libx264.c, reconfig_encoder."""
        if search != self._search and self._is_known:
            self._search = search
            parameters = ctypes.c_void_p(_libraries.av_opt_child_next(_wrapped(self._context), None) + _POINTER_BYTES)
            # FFmpeg passes all parameters to x264 again when it finds, and corrects, a buffer size that is not its own.
            for setting in (*search.split(":"), "vbv-bufsize=1"):
                _libraries.x264_param_parse(parameters, *setting.encode().split(b"="))
