"""Settings of FFmpeg's libx264 encoder that change with each frame. PyAV has no interface for them.

They need FFmpeg's structures, whose addresses PyAV keeps private. Each address is checked before FFmpeg gets it. If
that fails, the encoder examines whole frames with the wide search, which costs more CPU time.
"""

import ctypes
import os
import struct
import sys
from collections.abc import Sequence
from typing import Any, Final

import av

from pipeline.sources.encoding.encoders import Search
from pipeline.sources.rectangles import Rect

_HINT: Final = struct.Struct("NNNi")
"""AVVideoHint: the number of rectangles, their offset and size, and their meaning. Source: libavutil/video_hint.h."""
_RECTANGLE: Final = struct.Struct("4I")
_CHANGED: Final = 1
_POINTER_BYTES: Final = ctypes.sizeof(ctypes.c_void_p)
_FIRST_FIELD: Final = object.__basicsize__ + _POINTER_BYTES
"""The offset of the first field of a PyAV object, after Cython's table of methods."""
_KNOWN_LIBAVCODEC: Final = (62, 63)
"""The major versions with these hints, whose private data of the encoder is a pointer and then x264's parameters."""


def _load_libraries() -> Any:
    """Return the FFmpeg that PyAV has loaded, or None if it has another version or lacks a function."""
    try:
        libraries = ctypes.CDLL(av._core.__file__)
        libraries.av_video_hint_create_side_data.restype = ctypes.c_void_p
        libraries.av_video_hint_create_side_data.argtypes = [ctypes.c_void_p, ctypes.c_size_t]
        libraries.av_opt_child_next.restype = ctypes.c_void_p
        libraries.avcodec_get_class.restype = ctypes.c_void_p
        libraries.x264_param_parse.argtypes = [ctypes.c_void_p, ctypes.c_char_p, ctypes.c_char_p]
    except (AttributeError, OSError):
        return None
    return libraries if av.library_versions["libavcodec"][0] in _KNOWN_LIBAVCODEC else None


_libraries: Final = _load_libraries()


def _pointer_at(address: int) -> int:
    """Return the pointer at an address, or 0 if it is unreadable. The kernel copies it, so this cannot crash."""
    reading, writing = os.pipe()
    try:
        os.write(writing, ctypes.c_void_p.from_address(address))
        return int.from_bytes(os.read(reading, _POINTER_BYTES), sys.byteorder)
    except OSError:
        return 0
    finally:
        os.close(reading)
        os.close(writing)


def _wrapped(wrapper: object, first_member: int) -> ctypes.c_void_p | None:
    """Return FFmpeg's structure behind a frame or a codec context, or None if it does not start as expected."""
    address = _pointer_at(id(wrapper) + _FIRST_FIELD)
    return ctypes.c_void_p(address) if _pointer_at(address) == first_member else None


class ChangeHint:
    """The side data of a frame that lists its changed rectangles."""

    def __init__(self, frame: av.VideoFrame) -> None:
        self.frame = frame
        self._capacity = frame.height // 16 + 1
        structure = _libraries and _wrapped(frame, frame.planes[0].buffer_ptr)
        self._address = structure and _libraries.av_video_hint_create_side_data(structure, self._capacity)

    def set(self, rects: Sequence[Rect]) -> bool:
        """Replace the rectangles. Return whether the encoder will skip all other macroblocks unseen."""
        if not self._address:
            return False
        _, offset, _, _ = _HINT.unpack(ctypes.string_at(self._address, _HINT.size))
        if len(rects) > self._capacity:
            rects = [Rect(0, 0, self.frame.width, self.frame.height)]
        head = _HINT.pack(len(rects), offset, _RECTANGLE.size, _CHANGED).ljust(offset, b"\0")
        data = head + b"".join(_RECTANGLE.pack(rect.left, rect.top, *rect.size) for rect in rects)
        ctypes.memmove(self._address, data, len(data))
        return True


class MotionSearch:
    """Switches an open encoder between the searches. With an unknown FFmpeg or PyAV, it stays wide."""

    def __init__(self, context: Any) -> None:
        self._context = context  # owns the structure
        self._search = Search.WIDE
        self._structure = _libraries and _wrapped(context, _libraries.avcodec_get_class())

    def set(self, search: Search) -> None:
        """Choose the search for the next frames. Source: libavcodec/libx264.c, reconfig_encoder."""
        if search != self._search and self._structure:
            self._search = search
            parameters = ctypes.c_void_p(_libraries.av_opt_child_next(self._structure, None) + _POINTER_BYTES)
            # FFmpeg passes all parameters to x264 again when it finds, and corrects, a buffer size that is not its own.
            for setting in (*search.split(":"), "vbv-bufsize=1"):
                _libraries.x264_param_parse(parameters, *setting.encode().split(b"="))
