"""A synthetic desktop workload: `python -m tests.bench.desk --display :N LOAD` prints "ready" and runs until killed.

- rest: a static page of text.
- typing: a letter is added to the page every 150 ms.
- scrolling: the page moves ten times per second.
- video: a third of the screen changes smoothly, 25 times per second.

With --answer, a band of black and white squares along the top encodes the last letter typed and the frame number.
"""

import argparse
import select
import time
from collections.abc import Callable, Sequence
from pathlib import Path

import numpy as np
from matplotlib import get_data_path
from PIL import Image, ImageDraw, ImageFont
from Xlib import X

from pipeline.sources.display import open_display
from pipeline.sources.testcard import Card

LOADS = {"rest": 1.0, "typing": 0.15, "scrolling": 0.1, "video": 0.04}
FRAMES = 25
SCREENS, LINE = 8, 18
ROOT = Path(__file__).parents[2]
SQUARES, SIDE = 18, 32
"""Of the band, and their pixels."""


def squares(letter: int, picture: int) -> list[bool]:
    """A white and a black one, then eight for each number in Gray code: neighbours differ in one, so that half a band
    is no third number.
    """
    value = (letter ^ letter >> 1) << 8 | (picture % 256) ^ (picture % 256) >> 1
    return [True, False, *(bool(value >> shift & 1) for shift in reversed(range(16)))]


def told(lit: Sequence[bool]) -> tuple[int, int] | None:
    """What `squares` was given; None for what it never makes."""
    if lit[:2] != [True, False]:
        return None
    numbers = []
    for part in (lit[2:10], lit[10:]):
        number, bit = 0, False
        for one in part:
            bit ^= one
            number = number << 1 | bit
        numbers.append(number)
    return numbers[0], numbers[1]


class Desk(Card):
    """A page of the licence, which takes SCREENS to scroll through."""

    def __init__(self, display: str) -> None:
        super().__init__(open_display(display), 0)
        self._page = self._printed()
        self._window.copy_area(self._gc, self._page, 0, 0, self._width, self._height, 0, 0)
        self._connection.sync()

    def rest(self, _frame: int) -> None:
        """Nothing happens."""

    def typing(self, frame: int) -> None:
        """One more letter, in lines of 80."""
        self._gc.change(foreground=0x202020)
        self._window.fill_rectangle(self._gc, 40 + frame % 80 * 9, 60 + frame // 80 * 18 % 600, 6, 10)

    def scrolling(self, frame: int) -> None:
        """The page moves by two lines."""
        offset = frame * 2 * LINE % (self._height * (SCREENS - 1))
        self._window.copy_area(self._gc, self._page, 0, offset, self._width, self._height, 0, 0)

    def _printed(self) -> object:
        """Text as browsers show it, with soft edges."""
        width, height = self._width, self._height * SCREENS
        picture = Image.new("L", (width, height), 245)
        pen, words = ImageDraw.Draw(picture), (ROOT / "LICENSE").read_text().split()
        font = ImageFont.truetype(Path(get_data_path()) / "fonts/ttf/DejaVuSans.ttf", 13)
        for number in range(height // LINE):
            begin = number * (width // 60) % len(words)
            pen.text((10, number * LINE), " ".join((words + words)[begin : begin + width // 60]), 32, font)
        return self._kept(np.repeat(np.asarray(picture)[..., None], 4, 2))

    def _kept(self, pixels: np.ndarray) -> object:
        """A picture that the server keeps."""
        height, width, _ = pixels.shape
        picture = self._window.create_pixmap(width, height, self._depth)
        rows = 200_000 // (4 * width)
        for top in range(0, height, rows):
            part = pixels[top : top + rows]
            picture.put_image(self._gc, 0, top, width, len(part), X.ZPixmap, self._depth, 0, part.tobytes())
        self._connection.sync()
        return picture

    def film(self) -> list[object]:
        """Smooth waves of colour, as pictures that the server keeps."""
        width, height = self._width * 3 // 5, self._height * 3 // 5
        y, x = np.mgrid[0:height, 0:width].astype(np.float32)
        pictures = []
        for frame in range(FRAMES):
            turn = 2 * np.pi * frame / FRAMES
            waves = [np.sin(x / 90 + turn), np.sin(y / 70 + 2 * turn), np.sin((x + y) / 110 - turn)]
            pixels = np.zeros((height, width, 4), np.uint8)
            for channel, wave in enumerate(waves):
                pixels[..., channel] = 128 + 50 * (wave + waves[(channel + 1) % 3])
            pictures.append(self._kept(pixels))
        return pictures

    def answer(self) -> None:
        """Begin to tell what is typed."""
        self._band = self._window.create_window(
            0, 0, SQUARES * SIDE, SIDE, 0, self._depth, X.CopyFromParent, event_mask=X.KeyPressMask
        )
        self._drawn = self._band.create_pixmap(SQUARES * SIDE, SIDE, self._depth)
        self._band.map()
        self._band.set_input_focus(X.RevertToNone, X.CurrentTime)
        self._letter = 0

    def tell(self, picture: int) -> None:
        """Show the band, at one stroke."""
        for colour, which in ((0, False), (0xFFFFFF, True)):
            self._gc.change(foreground=colour)
            places = [n * SIDE for n, lit in enumerate(squares(self._letter, picture)) if lit is which]
            self._drawn.poly_fill_rectangle(self._gc, [(x, 0, SIDE, SIDE) for x in places])
        self._band.copy_area(self._gc, self._drawn, 0, 0, SQUARES * SIDE, SIDE, 0, 0)

    def hear(self, until: float, picture: int) -> None:
        """Answer each letter at once until then."""
        connection = self._connection
        while (left := until - time.monotonic()) > 0:
            select.select([connection.fileno()], [], [], left)
            while connection.pending_events():
                event = connection.next_event()
                if event.type == X.KeyPress:
                    self._letter = connection.keycode_to_keysym(event.detail, 0) - ord("a") + 1 & 0xFF
                    self.tell(picture)
                    connection.flush()


def main() -> None:
    """Work until somebody ends it."""
    parser = argparse.ArgumentParser(prog="python -m tests.bench.desk")
    parser.add_argument("--display", required=True)
    parser.add_argument("--answer", action="store_true")
    parser.add_argument("load", choices=LOADS)
    options = parser.parse_args()
    desk = Desk(options.display)
    film = desk.film() if options.load == "video" else []

    def video(frame: int) -> None:
        desk._window.copy_area(
            desk._gc, film[frame % FRAMES], 0, 0, desk._width * 3 // 5, desk._height * 3 // 5, 100, 80
        )

    act: Callable[[int], None] = video if film else getattr(desk, options.load)
    if options.answer:
        desk.answer()
        desk.tell(0)
        desk._connection.sync()
    print("ready", flush=True)
    begun, frame = time.monotonic(), 0
    while True:
        act(frame)
        if options.answer and options.load != "rest":
            desk.tell(frame)
        desk._connection.sync()
        frame += 1
        due = begun + frame * LOADS[options.load]
        if options.answer:
            desk.hear(due, (frame - 1) * (options.load != "rest"))
        else:
            time.sleep(max(0.0, due - time.monotonic()))


if __name__ == "__main__":
    main()
