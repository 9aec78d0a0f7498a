"""One hour of a desktop that prints a line every second, in the recording formats of Lucid, Guacamole and asciinema."""

import json
import random
import struct
import zlib
from base64 import b64encode
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import Final

from pipeline.video.boxes import frame
from pipeline.video.fmp4 import boxes
from pipeline.video.samples import read
from tests.pipeline.films import ffmpeg

WIDTH, HEIGHT, LINE = 1280, 720, 16
LETTERS, LINES = 80, HEIGHT // LINE
DRAW: Final = random.Random(7)
TEXTS: Final = ["".join(DRAW.choices("abcdefghijklmnopqrstuvwxyz ", k=LETTERS)) for _ in range(60)]
"""The line printed in each second of a minute. The screen is cleared when it is full and when a minute starts."""


def _glyph(letter: str) -> list[bytes]:
    """Render a letter as rows of eight grey pixels, with a unique combination of up to five strokes."""
    strokes = 0 if letter == " " else ord(letter) - 96
    rows = [bytearray(8) for _ in range(LINE)]
    for number, at in enumerate((1, 5)):
        for row in rows[3:13] if strokes >> number & 1 else ():
            row[at] = row[at + 1] = 255
    for number, at in enumerate((3, 7, 12), 2):
        if strokes >> number & 1:
            rows[at][1:7] = b"\xff" * 6
    return [bytes(row) for row in rows]


@cache
def _rows(text: str) -> list[bytes]:
    """Render a line of text as rows of grey pixels."""
    glyphs = [_glyph(letter) for letter in text]
    return [b"".join(glyph[row] for glyph in glyphs) for row in range(LINE)]


def as_film(folder: Path) -> bytes:
    """Encode one minute as Lucid records it, with two frames per second and a keyframe every 20 s."""
    screen, raw = [bytes(WIDTH)] * HEIGHT, folder / "minute.raw"
    with raw.open("wb") as file:
        for second, text in enumerate(TEXTS):
            at = second % LINES * LINE
            screen = [bytes(WIDTH)] * HEIGHT if not at else screen
            screen[at : at + LINE] = [row.ljust(WIDTH, b"\0") for row in _rows(text)]
            file.write(2 * b"".join(screen))
    source = ["-f", "rawvideo", "-pix_fmt", "gray", "-s", f"{WIDTH}x{HEIGHT}", "-r", "2", "-i", str(raw)]
    encoder = ["-c:v", "libx264", "-preset", "ultrafast", "-tune", "zerolatency", "-pix_fmt", "yuv420p", "-g", "40"]
    try:
        return ffmpeg(*source, *encoder)
    finally:
        raw.unlink()


def of_frames(minute: bytes, minutes: int) -> Iterator[bytes]:
    """Repeat one minute of video as Lucid records it, with one fragment per frame and timestamps in ms."""
    samples = read([minute], {})
    keys, times = set(samples.keys), list[int]()
    for duration in samples.durations:
        times.append((times[-1] if times else 0) + duration)
    frames = [minute[offset : offset + size] for offset, size in zip(samples.offsets, samples.sizes, strict=True)]
    starts = [1000 * (time - samples.durations[0]) // samples.scale for time in times]
    first = next(offset for name, offset, _, _ in boxes([minute]) if name == b"moof")
    scaled = bytearray(minute[:first])
    struct.pack_into(">I", scaled, scaled.index(b"mdhd") + 16, 1000)
    yield bytes(scaled.replace(b"iso6", b"lucd"))
    for number in range(minutes):
        yield b"".join(
            [
                frame(number * len(frames) + count, number * 60_000 + ms, data, key=count in keys)
                for count, (ms, data) in enumerate(zip(starts, frames, strict=True))
            ]
        )


def as_instructions(minutes: int) -> Iterator[str]:
    """Yield the recording in guacd's format: images of the changed areas."""
    yield _instruction("size", 0, WIDTH, HEIGHT)
    for second in range(60 * minutes):
        text = TEXTS[second % 60]
        at = second % 60 % LINES * LINE
        if not at:
            yield _instruction("rect", 0, 0, 0, WIDTH, HEIGHT) + _instruction("cfill", 14, 0, 0, 0, 0, 255)
        yield _instruction("img", 1, 14, 0, "image/png", 0, at)
        yield _instruction("blob", 1, _png(text)) + _instruction("end", 1)
        yield _instruction("sync", 1_700_000_000_000 + 1000 * second)


def as_cast(minutes: int) -> Iterator[str]:
    """Yield the recording in asciinema's format: the terminal's output."""
    yield json.dumps({"version": 2, "width": WIDTH // 8, "height": LINES}) + "\n"
    for second in range(60 * minutes):
        clear = "" if second % 60 % LINES else "\x1b[2J\x1b[H"
        yield json.dumps([second, "o", f"{clear}{TEXTS[second % 60]}\r\n"]) + "\n"


def _instruction(*words: str | int) -> str:
    return ",".join(f"{len(str(word))}.{word}" for word in words) + ";"


@cache
def _png(text: str) -> str:
    """Render a line of text as a base64-encoded PNG (ISO/IEC 15948)."""
    rows = _rows(text)
    size = struct.pack(">IIBBBBB", len(rows[0]), len(rows), 8, 0, 0, 0, 0)
    content = zlib.compress(b"".join(b"\0" + row for row in rows))
    parts = [(b"IHDR", size), (b"IDAT", content), (b"IEND", b"")]
    framed = [
        struct.pack(">I", len(data)) + name + data + struct.pack(">I", zlib.crc32(name + data)) for name, data in parts
    ]
    return b64encode(b"\x89PNG\r\n\x1a\n" + b"".join(framed)).decode()
