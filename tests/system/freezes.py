"""Detects frozen video: a counter runs on the owner's screen, and is read back from the guest's canvas."""

from contextlib import closing
from typing import Final

import trio

from pipeline.sources.x11.display import open_display
from tests.browser import Browser

BITS, SQUARE = 24, 16
"""The counter is a row of black and white squares in the bottom left corner, above a row with its complement."""
TICK_S: Final = 0.5
FROZEN_S: Final = 15.0
"""The age at which a frame counts as frozen, not counting the time in which the link or the desktop was held up."""
UNMARKED_S: Final = 8.0
"""The age at which a frame must be marked as stale."""
_READ: Final = f"""
const canvas = document.querySelector("canvas")
const {{data}} = canvas.getContext("2d").getImageData(0, canvas.height - {2 * SQUARE}, {BITS * SQUARE}, {2 * SQUARE})
const isWhite = (bit, row) => data[4 * ((row + .5) * {SQUARE * BITS * SQUARE} + (bit + .5) * {SQUARE}) + 1] > 127
const bits = [...Array({BITS}).keys()]
const value = bits.every(bit => isWhite(bit, 0) !== isWhite(bit, 1)) ? bits.reduce((sum, bit) => sum + isWhite(bit, 0) * 2 ** bit, 0) : -1
return [value, document.body.dataset.stale === "true"]
"""  # noqa: E501


class PictureWatch:
    """The history of the counter and the stalls, against which the guest's video is checked. Times are trio's."""

    def __init__(self) -> None:
        self.drawn = list[float]()
        """When each value of the counter appeared on the owner's screen."""
        self.stalls = list[tuple[float, float]]()
        self.halts = list[tuple[float, float]]()
        """When the owner's X server or window manager was stopped."""
        self.recoveries = list[float]()
        """For each stall, the seconds from its end until the guest saw the screen of that moment."""
        self.ages = list[float]()
        self.is_stale = False
        self._shown = 0

    def observe(self, now: float, value: int, *, is_stale: bool) -> None:
        """Check one reading of the canvas; -1 is an unreadable counter. Raises AssertionError."""
        assert value < len(self.drawn), f"the guest sees the counter at {value}, which the owner's screen never showed"
        self._shown, self.is_stale = max(self._shown, value), is_stale
        replaced = min(now, self.drawn[self._shown + 1]) if self._shown + 1 < len(self.drawn) else now
        age = now - replaced
        stalled = self.held_up_s(replaced, now)
        self.ages.append(age)
        state = f"the guest sees the counter at {value} and the owner at {len(self.drawn) - 1}, {age:.1f} s later"
        assert age - stalled < FROZEN_S, f"the picture is frozen: {state}"
        assert is_stale or age < UNMARKED_S, f"an old picture is not marked as stale: {state}"
        self.recoveries += [now - end for _, end in self.stalls[len(self.recoveries) :] if end <= replaced]

    def held_up_s(self, since: float, until: float) -> float:
        """Return how much of an interval had a stall, a halt or both."""
        total = 0.0
        for start, end in sorted(self.stalls + self.halts):
            total += max(0, min(end, until) - max(start, since))
            since = max(since, end)
        return total

    def net_recoveries(self) -> list[float]:
        """Return the recoveries without the halts and the further stalls that fell into them."""
        pairs = zip(self.stalls, self.recoveries, strict=False)
        return [seconds - self.held_up_s(end, end + seconds) for (_, end), seconds in pairs]

    async def run_counter(self, display: str) -> None:
        width, height = BITS * SQUARE, 2 * SQUARE
        with closing(open_display(display)) as connection:
            screen = connection.screen()
            top = screen.height_in_pixels - height
            window = screen.root.create_window(0, top, width, height, 0, 0, override_redirect=True)
            pixmap = window.create_pixmap(width, height, screen.root_depth)
            black, white = (pixmap.create_gc(foreground=colour) for colour in (screen.black_pixel, screen.white_pixel))
            window.map()
            while True:
                value = len(self.drawn)
                squares = [(bit * SQUARE, 0 if value >> bit & 1 else SQUARE, SQUARE, SQUARE) for bit in range(BITS)]
                pixmap.fill_rectangle(black, 0, 0, width, height)
                pixmap.poly_fill_rectangle(white, squares)
                window.copy_area(black, pixmap, 0, 0, width, height, 0, 0)  # in one step, so no frame has half of it
                await trio.to_thread.run_sync(connection.sync)  # the server may be halted
                while connection.pending_events():
                    connection.next_event()
                self.drawn.append(trio.current_time())
                await trio.sleep(TICK_S)

    async def run_reader(self, page: Browser) -> None:
        while True:
            now = trio.current_time()  # before the reading, so that a slow driver does not add to the frame's age
            value, is_stale = await page.run(_READ)
            self.observe(now, value, is_stale=is_stale)
            await trio.sleep(TICK_S / 2)


async def shows_counter(page: Browser) -> bool:
    value, is_stale = await page.run(_READ)
    return value >= 0 and not is_stale
