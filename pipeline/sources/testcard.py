"""A test card for checking recordings: desktop-like motion with the current time burned in.

`python -m pipeline.sources.testcard --display :N [--seconds S] [--busy PERCENT]` fills a display with scrolling lines,
moving boxes and noise. The noise determines the bit rate: at 1280x720, 15 frames per second and the default level, one
minute fills about three chunks. `GeneratedScreen` draws the same card without a display.

The clock is a band of 2 x 28 squares along the top edge, white for 1: 48 bits of Unix milliseconds, most significant
first, then their CRC-8. Each square is 1/32 of the width, so the clock survives compression and scaling. Only the
middle half of a square is read, which avoids blur and ringing from its neighbours.
"""

import argparse
import random
import time
from collections.abc import Iterator, Sequence
from typing import Any, Final

import numpy as np
from Xlib import X

from consensus.ids import Millis
from pipeline.clock import wall_ms
from pipeline.programs import enter
from pipeline.sources.source import Picture
from pipeline.sources.x11.display import open_display
from pipeline.sources.x11.viewport import Area

COLUMNS: Final = 28
ROWS: Final = 2
TIME_BITS: Final = 48
BUSY_PERCENT: Final = 12
SIZE: Final = (1280, 720)

_PAPER: Final = 0xF4F4F4
_INK: Final = 0x202020
_DOUBTFUL: Final = range(96, 160)
_NOISE_SIDE: Final = 512
_PUT_BYTES: Final = 200_000  # below X11's largest request, 256 KiB


def clock_bits(ms: Millis) -> tuple[bool, ...]:
    """Encode a time as the card's 56 squares: 48 bits of time, 8 of CRC. Raises ValueError if `ms` is out of range."""
    whole = ms.to_bytes(TIME_BITS // 8, "big") if 0 <= ms < 1 << TIME_BITS else b""
    if not whole:
        raise ValueError(f"the clock shows 0 to 2^{TIME_BITS} - 1 ms, not {ms}")
    value = ms << 8 | _crc(whole)
    return tuple(bool(value >> shift & 1) for shift in range(TIME_BITS + 7, -1, -1))


def squares(width: int) -> list[tuple[int, int, int, int]]:
    """Return x, y, width and height of each of the clock's squares in a frame of this width, in reading order."""
    edges = [(column + 2) * width // 32 for column in range(COLUMNS + 1)]
    rows = [row * width // 32 for row in range(ROWS + 1)]
    return [
        (edges[column], rows[row], edges[column + 1] - edges[column], rows[row + 1] - rows[row])
        for row in range(ROWS)
        for column in range(COLUMNS)
    ]


def read_clock(gray: bytes, width: int, height: int) -> Millis | None:
    """Read the test card's clock from a row-major 8-bit greyscale frame. Return None if it is unreadable."""
    if width < 128 or height < width // 16 or len(gray) < width * height:
        return None
    value = 0
    for x, y, w, h in squares(width):
        left = x + w // 4
        right = x + w - w // 4
        lines = range(y + h // 4, y + h - h // 4)
        mean = sum(sum(gray[row * width + left : row * width + right]) for row in lines) // (
            (right - left) * len(lines)
        )
        if mean in _DOUBTFUL:
            return None
        value = value << 1 | (mean >= _DOUBTFUL.stop)
    ms = value >> 8
    return Millis(ms) if _crc(ms.to_bytes(TIME_BITS // 8, "big")) == value & 0xFF else None


def _crc(data: bytes) -> int:
    """Compute CRC-8 with polynomial 0x07 and initial value 0x5A, so that an all-black or all-white band is invalid."""
    crc = 0x5A
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc << 1 ^ (0x107 if crc & 0x80 else 0)
    return crc


class Card:
    """The test card on one display. Each frame is drawn on a pixmap and copied at once, so no grab sees half of it."""

    def __init__(self, connection: Any, busy: int) -> None:
        screen = connection.screen()
        self._connection = connection
        self._depth = screen.root_depth
        self._width = screen.width_in_pixels
        self._height = screen.height_in_pixels
        self._window = screen.root.create_window(
            0, 0, self._width, self._height, 0, self._depth, X.CopyFromParent, override_redirect=1
        )
        self._window.map()
        self._gc = self._window.create_gc(graphics_exposures=0)
        self._random = random.Random(7)  # noqa: S311 - a picture, not a secret
        self._back = self._window.create_pixmap(self._width, self._height, self._depth)
        self._page = self._text()
        self._noise = self._static()
        self._noise_height = self._height * busy // 100

    def show(self, frame: int, ms: Millis) -> None:
        """Draw and show one frame with this time."""
        width = self._width
        height = self._height
        offset = frame * 3 % height
        self._back.copy_area(self._gc, self._page, 0, offset, width, height, 0, 0)
        for box in _moving_boxes(frame, width, height):
            self._box(*box)
        for x in range(0, width, _NOISE_SIDE):
            for y in range(height - self._noise_height, height, _NOISE_SIDE):
                part = min(_NOISE_SIDE, height - y)
                left = self._random.randrange(_NOISE_SIDE)
                top = self._random.randrange(_NOISE_SIDE)
                self._back.copy_area(self._gc, self._noise, left, top, _NOISE_SIDE, part, x, y)
        self._box(0, 0, 0, width, _clock_height(width))
        self._gc.change(foreground=0xFFFFFF)
        self._back.poly_fill_rectangle(self._gc, _lit_squares(width, ms))
        self._window.copy_area(self._gc, self._back, 0, 0, width, height, 0, 0)
        self._connection.sync()

    def _box(self, colour: int, x: int, y: int, width: int, height: int) -> None:
        self._gc.change(foreground=colour)
        self._back.fill_rectangle(self._gc, x, y, width, height)

    def _text(self) -> Any:
        """Draw a page two screens high with identical halves, so that scrolling wraps. Bars represent words."""
        page = self._window.create_pixmap(self._width, 2 * self._height, self._depth)
        self._gc.change(foreground=_PAPER)
        page.fill_rectangle(self._gc, 0, 0, self._width, 2 * self._height)
        self._gc.change(foreground=_INK)
        page.poly_fill_rectangle(self._gc, list(_words(self._random, self._width, self._height)))
        return page

    def _static(self) -> Any:
        """Draw grey noise twice as wide and high as the tiles copied from it, so that every copy differs."""
        side = 2 * _NOISE_SIDE
        noise = self._window.create_pixmap(side, side, self._depth)
        rows = _PUT_BYTES // (4 * side)
        for y in range(0, side, rows):
            height = min(rows, side - y)
            pixels = b"".join(bytes((level,)) * 4 for level in self._random.randbytes(side * height))
            noise.put_image(self._gc, 0, y, side, height, X.ZPixmap, self._depth, 0, pixels)
        return noise


class GeneratedScreen:
    """The test card as a ScreenSource, which moves on with each frame. It needs no window system and no font."""

    def __init__(self) -> None:
        width, height = SIZE
        self._random = random.Random(7)  # noqa: S311 - a picture, not a secret
        self._frame = 0
        self._page = np.full((2 * height, width), _PAPER, "<u4")
        for x, y, w, h in _words(self._random, width, height):
            self._page[y : y + h, x : x + w] = _INK

    def identity(self) -> str:
        """Return nothing: there is no window or monitor to choose."""
        return ""

    def area(self) -> Area:
        """Return the card's fixed size."""
        return Area(0, 0, *SIZE)

    def changed(self) -> bool:
        """Return True: every frame differs."""
        return True

    def change_fd(self) -> None:
        """Return None: a change is always pending."""

    def needs_polling(self) -> bool:
        """Return False: a change is always pending."""
        return False

    def grab(self, area: Area, *, whole: bool) -> Picture:
        """Draw the next frame, or with `whole` the current one again."""
        width, height = area.width, area.height
        self._frame += not whole
        offset = self._frame * 3 % height
        pixels = self._page[offset : offset + height].copy()
        pixels[: _clock_height(width)] = 0
        clock = [(0xFFFFFF, *square) for square in _lit_squares(width, wall_ms())]
        for colour, x, y, w, h in (*_moving_boxes(self._frame, width, height), *clock):
            pixels[y : y + h, x : x + w] = colour
        channels = pixels.view(np.uint8).reshape(height, width, 4)
        rows = height * BUSY_PERCENT // 100
        channels[-rows:] = np.frombuffer(self._random.randbytes(rows * width), np.uint8).reshape(rows, width, 1)
        return Picture(channels)

    def is_dark(self, area: Area) -> bool:  # noqa: ARG002 - shared interface
        """Return False: the card is never black."""
        return False

    def close(self) -> None:
        """Do nothing: the card holds only memory."""


def _words(chance: random.Random, width: int, height: int) -> Iterator[tuple[int, int, int, int]]:
    for y in range(6, height - 12, 18):
        x = 10
        while x < width - 20:
            length = chance.randrange(8, 90)
            yield from ((x, y, length, 9), (x, y + height, length, 9))
            x += length + 8


def _moving_boxes(frame: int, width: int, height: int) -> Iterator[tuple[int, int, int, int, int]]:
    for number, colour in enumerate((0xC03030, 0x3030C0, 0x30A030)):
        moved = frame * (5 + 2 * number)
        yield colour, _bounce(moved, width - 120), height // 3 + _bounce(moved // 2, height // 3), 120, 90


def _clock_height(width: int) -> int:
    return ROWS * (width // 32) + width // 64


def _lit_squares(width: int, ms: Millis) -> list[tuple[int, int, int, int]]:
    return [square for square, bit in zip(squares(width), clock_bits(ms), strict=True) if bit]


def _bounce(moved: int, room: int) -> int:
    return abs(moved % (2 * room) - room)


def main(arguments: Sequence[str] | None = None) -> None:
    """Show the card on a display for the given time, or until the process is killed."""
    parser = argparse.ArgumentParser(
        prog="python -m pipeline.sources.testcard", description="Show a moving test card with a clock."
    )
    parser.add_argument("--display", required=True)
    parser.add_argument("--seconds", type=float, default=float("inf"))
    parser.add_argument("--fps", type=int, default=15)
    parser.add_argument("--busy", type=int, default=BUSY_PERCENT, help="percent of the screen that is noise")
    options = parser.parse_args(arguments)
    connection = open_display(options.display)
    card = Card(connection, options.busy)
    begun = time.monotonic()
    frame = 0
    while (passed := time.monotonic() - begun) < options.seconds:
        card.show(frame, wall_ms())
        frame += 1
        time.sleep(max(0.0, frame / options.fps - passed))
    connection.close()


if __name__ == "__main__":
    enter(main)
