"""The SPA "POD" values with which a PipeWire stream negotiates its format and buffers.

Source: PipeWire's public headers spa/pod/pod.h, spa/utils/type.h and spa/param/.
"""

import struct
from typing import Final, NamedTuple

PARAM_FORMAT: Final = 4
META_CROP: Final = 2
META_CURSOR: Final = 5
SIDE_MAX: Final = 16_384
POINTER_SIDE_MAX: Final = 1_024
IS_RGB: Final = {8: False, 12: False, 7: True, 11: True}
"""The supported pixel formats (BGRx, BGRA, RGBx, RGBA), and whether their first byte is red instead of blue."""

_ID, _INT, _RECTANGLE, _FRACTION, _OBJECT, _CHOICE = 3, 4, 10, 11, 15, 19
_RANGE, _ENUM, _FLAGS = 1, 3, 4
_OBJECT_FORMAT, _OBJECT_BUFFERS, _OBJECT_META = 0x40003, 0x40004, 0x40005
_PARAM_ENUM_FORMAT, _PARAM_BUFFERS, _PARAM_META = 3, 5, 6
_MEDIA_TYPE, _MEDIA_SUBTYPE, _FORMAT, _SIZE, _RATE, _RATE_MAX = 1, 2, 0x20001, 0x20003, 0x20004, 0x20005
_VIDEO, _RAW = 2, 1
_DATA_TYPE, _META_TYPE, _META_SIZE = 6, 1, 2
_SHARED_MEMORY: Final = 0b110
"""MemPtr and MemFd. A DMA-BUF could only be read with the GPU's driver."""
_CROP_BYTES, _CURSOR_HEADER_BYTES = 16, 48


class VideoFormat(NamedTuple):
    """The format on which both ends of a stream have agreed."""

    width: int
    height: int
    is_rgb: bool


def acceptable_formats(fps: int) -> bytes:
    """Return the offer of raw video of any size, sent when something changes and at most `fps` times a second."""
    properties = {
        _MEDIA_TYPE: _number(_ID, _VIDEO),
        _MEDIA_SUBTYPE: _number(_ID, _RAW),
        _FORMAT: _choice(_ENUM, _ID, next(iter(IS_RGB)), *IS_RGB),
        _SIZE: _choice(_RANGE, _RECTANGLE, 1280, 720, 1, 1, SIDE_MAX, SIDE_MAX),
        _RATE: _choice(_RANGE, _FRACTION, 0, 1, 0, 1, 1000, 1),
        _RATE_MAX: _choice(_RANGE, _FRACTION, fps, 1, 1, 1, fps, 1),
    }
    return _object(_OBJECT_FORMAT, _PARAM_ENUM_FORMAT, properties)


def buffer_requirements() -> list[bytes]:
    """Return the request for buffers in shared memory, with the crop and the pointer as metadata."""
    cursor_sizes = [_CURSOR_HEADER_BYTES + 4 * side * side for side in (64, 1, POINTER_SIDE_MAX)]
    metas = {META_CROP: _number(_INT, _CROP_BYTES), META_CURSOR: _choice(_RANGE, _INT, *cursor_sizes)}
    return [
        _object(_OBJECT_BUFFERS, _PARAM_BUFFERS, {_DATA_TYPE: _choice(_FLAGS, _INT, _SHARED_MEMORY)}),
        *(
            _object(_OBJECT_META, _PARAM_META, {_META_TYPE: _number(_ID, kind), _META_SIZE: size})
            for kind, size in metas.items()
        ),
    ]


def parse_format(body: bytes) -> VideoFormat | None:
    """Decode the body of a format object. Return None if it is not one of the acceptable formats."""
    values = dict[int, bytes]()
    at = 8  # after the object's type and ID
    try:
        while at < len(body):
            key, _flags, size, kind = struct.unpack_from("=4I", body, at)
            value = body[at + 16 : at + 16 + size]
            values[key] = value[16:] if kind == _CHOICE else value  # a fixed value may be a choice of one
            at += 16 + size + -size % 8
        width, height = struct.unpack_from("=II", values[_SIZE])
        return VideoFormat(width, height, IS_RGB[struct.unpack_from("=I", values[_FORMAT])[0]])
    except (KeyError, struct.error):
        return None


def _pod(kind: int, body: bytes) -> bytes:
    return struct.pack("=II", len(body), kind) + body + bytes(-len(body) % 8)


def _number(kind: int, value: int) -> bytes:
    return _pod(kind, struct.pack("=I", value))


def _choice(how: int, kind: int, *numbers: int) -> bytes:
    """Encode a choice, whose first value is the preferred one."""
    value_bytes = 8 if kind in {_RECTANGLE, _FRACTION} else 4
    return _pod(_CHOICE, struct.pack(f"=4I{len(numbers)}I", how, 0, value_bytes, kind, *numbers))


def _object(kind: int, parameter: int, properties: dict[int, bytes]) -> bytes:
    encoded = (struct.pack("=II", key, 0) + value for key, value in properties.items())
    return _pod(_OBJECT, struct.pack("=II", kind, parameter) + b"".join(encoded))
