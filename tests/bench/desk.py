"""A synthetic desktop workload: `python -m tests.bench.desk --display :N LOAD` prints "ready" and runs until killed.

- rest: a static page of text.
- typing: a letter is added to the page every 150 ms.
- scrolling: the page moves ten times per second.
- video: a third of the screen changes smoothly, 25 times per second.

With --answer, a band of black and white squares along the bottom encodes the last letter typed and the frame number.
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

from pipeline.sources.testcard import Card
from pipeline.sources.x11.display import open_display

LOADS = {"rest": 1.0, "typing": 0.15, "scrolling": 0.1, "video": 0.04}
FRAMES = 25
SCREENS, LINE = 8, 18
ROOT = Path(__file__).parents[2]
SQUARES, SIDE = 18, 32
"""The number of squares in the band, and their side in pixels."""
MARKER, MAGENTA = 12, 0xFF00FF
"""The height and colour of the strip below the band, by which a guest finds the band in a browser's window."""


def band_top(height: int) -> int:
    """Return the band's first row on a screen of this height.

    Lucid's indicator covers the upper edge, and away from an edge the band would make scrolling text appear twice.
    """
    return height - SIDE - MARKER


def squares(letter: int, picture: int) -> list[bool]:
    """Encode the band: a white and a black square, then eight for each number.

    The numbers use Gray code. Consecutive values differ in one square, so a half-updated band never shows a third
    value.
    """
    value = (letter ^ letter >> 1) << 8 | (picture % 256) ^ (picture % 256) >> 1
    return [True, False, *(bool(value >> shift & 1) for shift in reversed(range(16)))]


def decode_band(lit: Sequence[bool]) -> tuple[int, int] | None:
    """Decode the numbers that `squares` encoded. Return None for an invalid band."""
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


class Workload(Card):
    """A desktop showing the licence text, which is SCREENS screens long."""

    def __init__(self, display: str) -> None:
        super().__init__(open_display(display), 0)
        self._page = self._printed()
        self._window.copy_area(self._gc, self._page, 0, 0, self._width, self._height, 0, 0)
        self._connection.sync()

    def rest(self, _frame: int) -> None:
        """Leave the screen unchanged."""

    def typing(self, frame: int) -> None:
        """Draw one more letter, 80 to a line."""
        self._gc.change(foreground=0x202020)
        self._window.fill_rectangle(self._gc, 40 + frame % 80 * 9, 60 + frame // 80 * 18 % 600, 6, 10)

    def scrolling(self, frame: int) -> None:
        """Scroll the page by two lines."""
        offset = frame * 2 * LINE % (self._height * (SCREENS - 1))
        self._window.copy_area(self._gc, self._page, 0, offset, self._width, self._height, 0, 0)

    def _printed(self) -> object:
        """Render the page with anti-aliased text, as browsers do."""
        width, height = self._width, self._height * SCREENS
        picture = Image.new("L", (width, height), 245)
        pen, words = ImageDraw.Draw(picture), (ROOT / "LICENSE").read_text().split()
        font = ImageFont.truetype(Path(get_data_path()) / "fonts/ttf/DejaVuSans.ttf", 13)
        for number in range(height // LINE):
            begin = number * (width // 60) % len(words)
            pen.text((10, number * LINE), " ".join((words + words)[begin : begin + width // 60]), 32, font)
        return self._kept(np.repeat(np.asarray(picture)[..., None], 4, 2))

    def _kept(self, pixels: np.ndarray) -> object:
        """Upload an image to a server-side pixmap."""
        height, width, _ = pixels.shape
        picture = self._window.create_pixmap(width, height, self._depth)
        rows = 200_000 // (4 * width)
        for top in range(0, height, rows):
            part = pixels[top : top + rows]
            picture.put_image(self._gc, 0, top, width, len(part), X.ZPixmap, self._depth, 0, part.tobytes())
            self._connection.sync()  # python-xlib takes quadratic time to send a long queue
        return picture

    def film(self) -> list[object]:
        """Render smooth colour waves as server-side pixmaps."""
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
        """Create the band and give it the keyboard focus."""
        top = band_top(self._height)
        self._band = self._window.create_window(
            0, top, SQUARES * SIDE, SIDE, 0, self._depth, X.CopyFromParent, event_mask=X.KeyPressMask
        )
        self._drawn = self._band.create_pixmap(SQUARES * SIDE, SIDE, self._depth)
        self._band.map()
        self._band.set_input_focus(X.RevertToNone, X.CurrentTime)
        self._window.create_window(
            0, top + SIDE, SQUARES * SIDE, MARKER, 0, self._depth, X.CopyFromParent, background_pixel=MAGENTA
        ).map()
        self._letter = 0

    def draw_band(self, picture: int) -> None:
        """Draw the band in a single operation."""
        for colour, which in ((0, False), (0xFFFFFF, True)):
            self._gc.change(foreground=colour)
            offsets = [n * SIDE for n, lit in enumerate(squares(self._letter, picture)) if lit is which]
            self._drawn.poly_fill_rectangle(self._gc, [(x, 0, SIDE, SIDE) for x in offsets])
        self._band.copy_area(self._gc, self._drawn, 0, 0, SQUARES * SIDE, SIDE, 0, 0)

    def echo_keys(self, until: float, picture: int) -> None:
        """Show each typed letter in the band immediately, until the deadline."""
        connection = self._connection
        while (left := until - time.monotonic()) > 0:
            if not connection.pending_events():  # a key that was read while drawing no longer shows on the socket
                select.select([connection.fileno()], [], [], left)
            while connection.pending_events():
                event = connection.next_event()
                if event.type == X.KeyPress:
                    self._letter = connection.keycode_to_keysym(event.detail, 0) - ord("a") + 1 & 0xFF
                    self.draw_band(picture)
                    connection.flush()


def main() -> None:
    """Run the workload until the process is killed."""
    parser = argparse.ArgumentParser(prog="python -m tests.bench.desk")
    parser.add_argument("--display", required=True)
    parser.add_argument("--answer", action="store_true")
    parser.add_argument("load", choices=LOADS)
    options = parser.parse_args()
    workload = Workload(options.display)
    film = workload.film() if options.load == "video" else []

    def video(frame: int) -> None:
        workload._window.copy_area(
            workload._gc, film[frame % FRAMES], 0, 0, workload._width * 3 // 5, workload._height * 3 // 5, 100, 80
        )

    act: Callable[[int], None] = video if film else getattr(workload, options.load)
    if options.answer:
        workload.answer()
        workload.draw_band(0)
        workload._connection.sync()
    print("ready", flush=True)
    begun, frame = time.monotonic(), 0
    while True:
        act(frame)
        if options.answer and options.load != "rest":
            workload.draw_band(frame)
        workload._connection.sync()
        frame += 1
        due = begun + frame * LOADS[options.load]
        if options.answer:
            workload.echo_keys(due, (frame - 1) * (options.load != "rest"))
        else:
            time.sleep(max(0.0, due - time.monotonic()))


if __name__ == "__main__":
    main()
