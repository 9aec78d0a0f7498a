"""Draws seeded office work on a 1280×720 screen. All text is antialiased by subpixels, which costs the most tiles."""

import random
from collections.abc import Iterator, Sequence
from functools import cache
from itertools import count, islice
from pathlib import Path
from typing import Final

import numpy as np
from matplotlib import get_data_path
from PIL import Image, ImageDraw, ImageFont

from pipeline.video.tile_layer import Pixels

WIDTH, HEIGHT = 1280, 720
ACTIVITIES: Final = {
    "reading": 55,
    "typing": 55,
    "terminal": 30,
    "switching": 20,
    "photos": 20,
    "pointer": 15,
    "idle": 45,
}
"""The seconds of each activity in one round of four minutes."""
BRIEF_ACTIVITIES: Final = dict.fromkeys(ACTIVITIES, 1)

Colour = tuple[int, int, int]
Span = tuple[str, Colour]

_BAR, _LINE = 32, 18
_VIEW: Final = HEIGHT - _BAR
_SANS, _MONO = "DejaVuSans.ttf", "DejaVuSansMono.ttf"
_PAPER, _INK, _LINK = (255, 255, 255), (32, 33, 36), (26, 13, 171)
_EDITOR, _TERMINAL, _GREY = (30, 30, 30), (0, 0, 0), (212, 212, 212)
_SYNTAX: Final = (_GREY, (86, 156, 214), (206, 145, 120), (156, 220, 254), (220, 220, 170), (106, 153, 85))
_LISTING: Final = (_GREY, _GREY, (0, 0, 238), (0, 205, 0), (205, 0, 0), (205, 0, 205), (0, 205, 205))
_ARROW: Final = np.tri(18, 12, dtype=np.bool_)


@cache
def _glyph(letter: str, face: str) -> np.ndarray:
    """Return how much a 14 px letter covers each blue, green and red subpixel."""
    font = ImageFont.truetype(Path(get_data_path()) / "fonts/ttf" / face, 3 * 14)
    width = round(font.getlength(letter) / 3)
    large = Image.new("L", (3 * width, 3 * _LINE))
    ImageDraw.Draw(large).text((0, 0), letter, font=font, fill=255)
    rows = np.asarray(large).reshape(_LINE, 3, -1).mean(axis=1) / 255
    filtered = np.array([np.convolve(row, np.array([1, 2, 3, 2, 1]) / 9, "same") for row in rows])
    return filtered.reshape(_LINE, width, 3)[..., ::-1]


def _blank(height: int, colour: Colour) -> Pixels:
    return np.full((height, WIDTH, 4), (*colour[::-1], 255), np.uint8)


def _write(picture: Pixels, x: int, y: int, spans: Sequence[Span], face: str) -> int:
    """Draw a line of text, and return where it ends."""
    for text, colour in spans:
        cover = np.hstack([_glyph(letter, face) for letter in text])[:, : max(0, WIDTH - x)]
        region = picture[y : y + _LINE, x : x + cover.shape[1], :3]
        region[:] = np.rint(region * (1 - cover) + np.array(colour[::-1]) * cover)
        x += cover.shape[1]
    return x


def _scroll_up(picture: Pixels, colour: Colour) -> None:
    picture[:-_LINE] = picture[_LINE:]
    picture[-_LINE:] = _blank(_LINE, colour)


class Office:
    """A desktop with a browser, an editor and a terminal. Each activity draws one frame interval per step."""

    def __init__(self, seed: int, fps: int) -> None:
        self._rng = random.Random(seed)
        self._fps = fps
        self._screen = _blank(HEIGHT, _PAPER)
        self._pointer = (900, 400)
        self._editor, self._terminal = _blank(_VIEW, _EDITOR), _blank(_VIEW, _TERMINAL)
        self._browser = self._page(with_photos=False)[:_VIEW]
        for y in range(0, _VIEW - _LINE, _LINE):
            _write(self._editor, 60, y, self._code(), _MONO)

    def round(self, durations: dict[str, int]) -> Iterator[tuple[str, Pixels]]:
        """Yield the activity and the screen for each frame interval of one round."""
        activities = {
            "reading": self._read(with_photos=False),
            "typing": self._type(),
            "terminal": self._run_commands(),
            "switching": self._switch(),
            "photos": self._read(with_photos=True),
            "pointer": self._point(),
            "idle": self._idle(),
        }
        for name, seconds in durations.items():
            for window in islice(activities[name], seconds * self._fps):
                self._screen[_BAR:] = window
                x, y = self._pointer
                self._screen[y : y + 18, x : x + 12][_ARROW] = 128, 128, 128, 255
                yield name, self._screen

    def _word(self) -> str:
        letters = "eeeeeetttttaaaaooooiiiinnnnsssshhhrrrddllccuummwffggyppbvk"
        return "".join(self._rng.choices(letters, k=self._rng.randint(2, 9)))

    def _code(self) -> list[Span]:
        rng = self._rng
        words = [(self._word() + rng.choice(" (.,= "), rng.choice(_SYNTAX)) for _ in range(rng.randint(0, 11))]
        return [(" " * (1 + 4 * rng.randrange(3)), _GREY), *words]

    def _page(self, *, with_photos: bool) -> Pixels:
        rng, page, y = self._rng, _blank(6000, _PAPER), 20
        photo = Image.open(Path(get_data_path()) / "sample_data/grace_hopper.jpg")
        while y < len(page) - 500:
            if with_photos:
                for x in (160, 660):
                    left, top = rng.randrange(100), rng.randrange(250)
                    part = photo.resize((460, 320), box=(left, top, left + rng.randint(360, 410), top + 280))
                    page[y : y + 320, x : x + 460, :3] = np.asarray(part)[..., ::-1]
                y += 340
            for _ in range(rng.randint(3, 9)):
                words = [(f"{self._word()} ", _LINK if rng.random() < 0.05 else _INK) for _ in range(20)]
                _write(page, 160, y, words, _SANS)
                y += 22
            y += 22
        return page

    def _focus(self, title: str) -> None:
        self._screen[:_BAR] = _blank(_BAR, (53, 70, 100))
        _write(self._screen, 12, 7, [(f"{title}    File   Edit   View   Tools   Help", _PAPER)], _SANS)

    def _steps(self, low: float, high: float) -> range:
        """Return the frame intervals of a random duration in seconds."""
        return range(max(1, round(self._rng.uniform(low, high) * self._fps)))

    def _read(self, *, with_photos: bool) -> Iterator[Pixels]:
        """Read for 2 to 7 s, then scroll smoothly by up to two thirds of a screen."""
        while True:
            self._focus("Browser")
            page, top = self._page(with_photos=with_photos), 0
            while top < len(page) - 2 * _VIEW:
                self._browser = page[top : top + _VIEW]
                yield from (self._browser for _ in self._steps(2, 7))
                distance, steps = self._rng.randint(120, 480), self._steps(0.3, 0.8)
                yield from (page[top + distance * step // len(steps) :][:_VIEW] for step in steps)
                top += distance

    def _type(self) -> Iterator[Pixels]:
        """Type five characters a second, and think between lines while the cursor blinks."""
        self._focus("Editor")
        y = _VIEW - _LINE
        while True:
            _scroll_up(self._editor, _EDITOR)
            x = 60
            for text, colour in self._code():
                for letter in text:
                    x = _write(self._editor, x, y, [(letter, colour)], _MONO)
                    yield from self._blink(x, y, self._steps(0.08, 0.32))
            yield from self._blink(x, y, self._steps(0.5, 5))

    def _blink(self, x: int, y: int, steps: range) -> Iterator[Pixels]:
        with_cursor = self._editor.copy()
        with_cursor[y : y + _LINE, x : x + 2] = 255
        return (self._editor if 2 * step // self._fps % 2 else with_cursor for step in steps)

    def _run_commands(self) -> Iterator[Pixels]:
        """Type a command, get up to 60 lines of coloured output, and read them."""
        self._focus("Terminal")
        rng, window, y = self._rng, self._terminal, _VIEW - _LINE
        while True:
            _scroll_up(window, _TERMINAL)
            x = _write(window, 0, y, [("ann@office", (0, 205, 0)), (":~/reports$ ", (92, 92, 255))], _MONO)
            for letter in f"ls -l {self._word()}":
                x = _write(window, x, y, [(letter, _GREY)], _MONO)
                yield from (window for _ in self._steps(0.08, 0.25))
            for line in range(rng.randint(5, 60)):
                _scroll_up(window, _TERMINAL)
                details = f"-rw-r--r-- 1 ann staff {rng.randrange(10**6):7} Mar {rng.randint(1, 31):2} "
                _write(
                    window, 0, y, [(details, _GREY), (f"{self._word()}_{self._word()}", rng.choice(_LISTING))], _MONO
                )
                if line % 12 == 11:
                    yield window
            yield from (window for _ in self._steps(2, 6))

    def _switch(self) -> Iterator[Pixels]:
        """Bring another window to the front every 2 to 6 s."""
        while True:
            for title, window in (("Browser", self._browser), ("Editor", self._editor), ("Terminal", self._terminal)):
                self._focus(title)
                yield from (window for _ in self._steps(2, 6))

    def _point(self) -> Iterator[Pixels]:
        """Move the pointer over a page of text, with short rests."""
        page = self._browser = self._page(with_photos=False)[:_VIEW]
        while True:
            start, end = self._pointer, (self._rng.randrange(WIDTH - 12), self._rng.randrange(_BAR, HEIGHT - 18))
            for share in np.linspace(0, 1, len(self._steps(0.4, 1.2))):
                x, y = (round(first + share * (last - first)) for first, last in zip(start, end, strict=True))
                self._pointer = x, y
                yield page
            yield from (page for _ in self._steps(0.2, 1.5))

    def _idle(self) -> Iterator[Pixels]:
        return (self._browser for _ in count())
