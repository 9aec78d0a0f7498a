"""Fragmented MP4 as we write it: one H.264 track whose every frame is a fragment of its own, so that none waits for the next.

    epoch     `ftyp` `moov`, then its frames; another one begins where the size or the encoder's settings change
    frame     `moof` `mdat`
    times     ms since the session's opening, through all epochs, never going back

A frame is said to last as long as a still picture may, since nobody knows yet when the next one comes: that one's time
corrects it. Source: ISO/IEC 14496-12 §8 (boxes), 14496-15 §5.3.3 (avcC), ITU-T H.264 §7.4.1 and annex B (units).
"""

import struct
from collections.abc import Sequence
from typing import Final

TIMESCALE: Final = 1000
BRAND: Final = b"lucd"
"""Among an epoch's compatible brands: its times count from the session's opening."""
STILL_MS: Final = 500
"""The longest time without a frame while the capture works."""

MATRIX: Final = struct.pack(">9I", 0x10000, 0, 0, 0, 0x10000, 0, 0, 0, 0x40000000)
"""No turning and no stretching."""
_DPI: Final = 72 << 16
_UNDEFINED: Final = 0x55C40000  # the language "und", and what follows it
_MAIN_PROFILES: Final = {66, 77, 88}
_SPS, _PPS, _DELIMITER, _IDR = 7, 8, 9, 5
_INTRA, _INTER = 0x2000000, 0x1010000  # sample flags: depends on no other; depends, and is no sync sample
_BEFORE_DATA: Final = 108  # a frame's bytes up to those of the picture


def box(name: bytes, *parts: bytes | int) -> bytes:
    """One box; a number stands for its four bytes."""
    body = b"".join(part if isinstance(part, bytes) else struct.pack(">I", part) for part in parts)
    return struct.pack(">I4s", 8 + len(body), name) + body


def beginning(parameters: Sequence[bytes], width: int, height: int, *, bt709: bool = True) -> bytes:
    """`ftyp` and `moov` of an epoch whose pictures need these parameter sets. `bt709` declares BT.709 in limited range."""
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
    """One frame as a fragment; `number` counts them from 1 within an epoch, `key`: it needs none before it."""
    run = [0x701, 1, _BEFORE_DATA, lasts, len(picture), _INTRA if key else _INTER]
    track = box(b"traf", box(b"tfhd", 0x20000, 1), box(b"tfdt", 1 << 24, struct.pack(">Q", ms)), box(b"trun", *run))
    return box(b"moof", box(b"mfhd", 0, number), track) + box(b"mdat", picture)


def parts_of(fragment: bytes) -> tuple[bytes, bytes, bool]:
    """An epoch's beginning, if it stands before the frame, the frame itself, and whether that one needs none before it."""
    at = 0
    while fragment[at + 4 : at + 8] != b"moof":
        at += int.from_bytes(fragment[at : at + 4], "big")
    flags = int.from_bytes(fragment[at + _BEFORE_DATA - 12 : at + _BEFORE_DATA - 8], "big")
    return fragment[:at], fragment[at:], flags == _INTRA


def time_of(frame: bytes) -> int:
    """When a frame was taken, in ms since the session's opening."""
    return int.from_bytes(frame[60:68], "big")


def at(frame: bytes, ms: int) -> bytes:
    """The same frame at another time."""
    return frame[:60] + ms.to_bytes(8, "big") + frame[68:]


def parameters_and_picture(stream: bytes) -> tuple[list[bytes], bytes, bool]:
    """An encoder's byte stream as MP4 holds it: parameter sets, the other units with their lengths, whether it is a keyframe."""
    parameters, picture, key = list[bytes](), list[bytes](), False
    for unit in stream.split(b"\0\0\1")[1:]:
        whole = unit.rstrip(b"\0")  # the next start code may have a fourth byte, and a unit never ends with zero
        kind = whole[0] & 31 if whole else _DELIMITER
        key |= kind == _IDR
        if kind in {_SPS, _PPS}:
            parameters.append(whole)
        elif kind != _DELIMITER:
            picture += struct.pack(">I", len(whole)), whole
    return parameters, b"".join(picture), key


def _configuration(parameters: Sequence[bytes]) -> bytes:
    """The record that a decoder is set up with: profile and level, then the parameter sets."""
    sets = [[one for one in parameters if one[0] & 31 == kind] for kind in (_SPS, _PPS)]
    sequences, pictures = (b"".join(struct.pack(">H", len(one)) + one for one in ones) for ones in sets)
    profile = sets[0][0][1:4]
    # High profiles repeat their chroma format and depths: 4:2:0 and 8 bits, no extensions of the sequence sets.
    high = b"" if profile[0] in _MAIN_PROFILES else b"\xfd\xf8\xf8\0"
    counts = bytes((0xE0 | len(sets[0]),)), bytes((len(sets[1]),))
    return b"\1" + profile + b"\xff" + counts[0] + sequences + counts[1] + pictures + high
