"""Writes fragmented MP4 with one H.264 track. Each frame is its own fragment, so no frame waits for the next.

    segment   `ftyp` `moov`, then its frames; a new one starts when the size or the encoder's settings change
    frame     `moof` `mdat`
    times     ms since the start of the session, monotonic across all segments

The time of the next frame is unknown when a frame is written, so each frame declares the maximum duration, and the next
frame's time corrects it. Source: ISO/IEC 14496-12 §8 (boxes), 14496-15 §5.3.3 (avcC), ITU-T H.264 §7.4.1 and annex B
(NAL units).
"""

import struct
from collections.abc import Sequence
from typing import Final

TIMESCALE: Final = 1000
BRAND: Final = b"lucd"
"""The compatible brand that marks a segment whose times are relative to the start of the session."""
STILL_MS: Final = 500
"""The maximum interval between frames while the capture is working."""
ACTIVE_KEY_MS: Final = 30_000
"""The time after which a screen that is in use is due for a keyframe, so that an excerpt can start there."""

MATRIX: Final = struct.pack(">9I", 0x10000, 0, 0, 0, 0x10000, 0, 0, 0, 0x40000000)
"""The identity transformation matrix."""
_DPI: Final = 72 << 16
_UNDEFINED: Final = 0x55C40000  # the language "und" and the field after it
_MAIN_PROFILES: Final = {66, 77, 88}
_HIGH_444: Final = 244
_SPS = 7
_PPS = 8
_DELIMITER = 9
_IDR = 5
_INTRA = 0x2000000
_INTER = 0x1010000  # sample flags: independent; dependent and not a sync sample
_BEFORE_DATA: Final = 108  # bytes of a fragment before the frame data


def box(name: bytes, *parts: bytes | int) -> bytes:
    """Encode an MP4 box. An integer part is written as a big-endian u32."""
    body = b"".join(part if isinstance(part, bytes) else struct.pack(">I", part) for part in parts)
    return struct.pack(">I4s", 8 + len(body), name) + body


def segment_header(parameters: Sequence[bytes], width: int, height: int, *, bt709: bool = True) -> bytes:
    """Return a segment's `ftyp` and `moov` boxes for these parameter sets. `bt709` means limited-range BT.709."""
    colours = box(b"colr", b"nclx", b"\0\1\0\1\0\1\0") if bt709 else b""
    # fmt: off
    entry = box(
        b"avc1", bytes(6), b"\0\1", bytes(16), struct.pack(">HHIIIH", width, height, _DPI, _DPI, 0, 1), bytes(32),
        b"\0\x18\xff\xff", box(b"avcC", _configuration(parameters)), colours,
    )
    # fmt: on
    empty = box(b"stts", 0, 0), box(b"stsc", 0, 0), box(b"stsz", 0, 0, 0), box(b"stco", 0, 0)
    table = box(b"stbl", box(b"stsd", 0, 1, entry), *empty)
    media = box(b"minf", box(b"vmhd", 1, 0, 0), box(b"dinf", box(b"dref", 0, 1, box(b"url ", 1))), table)
    handler = box(b"hdlr", 0, 0, b"vide", 0, 0, 0, b"\0")
    media = box(b"mdia", box(b"mdhd", 0, 0, 0, TIMESCALE, 0, _UNDEFINED), handler, media)
    shape = box(b"tkhd", 3, 0, 0, 1, 0, 0, 0, 0, 0, 0, MATRIX, width << 16, height << 16)
    head = box(b"mvhd", 0, 0, 0, TIMESCALE, 0, 0x10000, 0x1000000, 0, 0, MATRIX, bytes(24), 2)
    extends = box(b"mvex", box(b"trex", 0, 1, 1, 0, 0, 0))
    return box(b"ftyp", b"iso5", 512, b"iso5iso6mp41", BRAND) + box(b"moov", head, box(b"trak", shape, media), extends)


def frame(number: int, ms: int, picture: bytes, *, key: bool, lasts: int = STILL_MS) -> bytes:
    """Encode one frame as a fragment. `number` counts frames from 1 within a segment, and `key` marks a keyframe."""
    run = [0x701, 1, _BEFORE_DATA, lasts, len(picture), _INTRA if key else _INTER]
    track = box(b"traf", box(b"tfhd", 0x20000, 1), box(b"tfdt", 1 << 24, struct.pack(">Q", ms)), box(b"trun", *run))
    return box(b"moof", box(b"mfhd", 0, number), track) + box(b"mdat", picture)


def split_fragment(fragment: bytes) -> tuple[bytes, bytes, bool]:
    """Split a fragment into its segment header (possibly empty), its frame, and whether that is a keyframe."""
    at = 0
    while fragment[at + 4 : at + 8] != b"moof":
        at += int.from_bytes(fragment[at : at + 4], "big")
    flags = int.from_bytes(fragment[at + _BEFORE_DATA - 12 : at + _BEFORE_DATA - 8], "big")
    return fragment[:at], fragment[at:], flags == _INTRA


def picture_of(frame: bytes) -> bytes:
    """Return the length-prefixed NAL units in a frame's fragment."""
    return frame[_BEFORE_DATA:]


def time_of(frame: bytes) -> int:
    """Return a frame's capture time in ms since the start of the session."""
    return int.from_bytes(frame[60:68], "big")


def with_time(frame: bytes, ms: int) -> bytes:
    """Return a copy of a frame's MP4 fragment with a different timestamp."""
    return frame[:60] + ms.to_bytes(8, "big") + frame[68:]


def split_access_unit(stream: bytes) -> tuple[list[bytes], bytes, bool]:
    """Split an Annex B stream into parameter sets, the other NAL units with length prefixes, and a keyframe flag."""
    parameters = list[bytes]()
    picture = list[bytes]()
    key = False
    for unit in stream.split(b"\0\0\1")[1:]:
        whole = unit.rstrip(b"\0")  # the next start code may have a fourth byte, and a NAL unit never ends with zero
        kind = whole[0] & 31 if whole else _DELIMITER
        key |= kind == _IDR
        if kind in {_SPS, _PPS}:
            parameters.append(whole)
        elif kind != _DELIMITER:
            picture += struct.pack(">I", len(whole)), whole
    return parameters, b"".join(picture), key


def _configuration(parameters: Sequence[bytes]) -> bytes:
    """Build the decoder configuration record: profile and level, then the parameter sets."""
    sets = [[parameter for parameter in parameters if parameter[0] & 31 == kind] for kind in (_SPS, _PPS)]
    sequences, pictures = (b"".join(struct.pack(">H", len(one)) + one for one in ones) for ones in sets)
    profile = sets[0][0][1:4]
    # High profiles also state chroma format and bit depths: 4:4:4 or 4:2:0, 8 bits, and no SPS extensions.
    chroma = b"\xff" if profile[0] == _HIGH_444 else b"\xfd"
    high = b"" if profile[0] in _MAIN_PROFILES else chroma + b"\xf8\xf8\0"
    counts = bytes((0xE0 | len(sets[0]),)), bytes((len(sets[1]),))
    return b"\1" + profile + b"\xff" + counts[0] + sequences + counts[1] + pictures + high
