"""Windows and parts of an X screen that no picture shows: they are painted over before anything is encoded.

    events ─ sync ─→ picture ─→ sync ─ events        each place that a window had in between is covered, and for a while after

The rule: a picture that was taken while windows came, moved or changed their order is covered for all of these layouts. Painters
are slower than the server's layout: programs draw what was uncovered, compositors show what has moved. So what was covered
stays so for LINGER_MS. pipeline.sources.ownership decides which windows are covered.
"""

import time
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final

from Xlib import error

from pipeline.sources.display import open_display
from pipeline.sources.ownership import Hidden
from pipeline.sources.rectangles import SCREEN, Rect, paint
from pipeline.sources.stacking import WindowTracker
from pipeline.sources.viewport import NoXServerError

__all__ = ["LINGER_MS", "Hidden", "Shield"]

LINGER_MS: Final = 1_000


class Shield:
    """Covers a display's pictures, over a connection of its own. All of it may raise NoDisplay."""

    def __init__(self, display: str, hidden: Hidden) -> None:
        self._name, self._hidden = display, hidden
        self._connection = open_display(display)
        self._windows = WindowTracker(self._connection, hidden)
        self._covered, self._lingering = set[Rect](), dict[Rect, int]()
        """What is covered now; what was, and until when it stays so."""
        self._lay(0)

    def close(self) -> None:
        """Ends its connection."""
        with suppress(error.ConnectionClosedError, OSError):
            self._connection.close()

    def cover(self, grab: Callable[[], Any], x: int, y: int) -> Any:
        """A picture of the screen from this place on, with everything covered that nobody shall see."""
        try:
            self._listen()
            picture = grab()
            self._listen()
        except (error.ConnectionClosedError, OSError) as problem:
            raise NoXServerError(f"the X server of {self._name} has gone") from problem
        zones = [Rect(left, top, left + width, top + height) for left, top, width, height in self._hidden.zones]
        paint(picture, [place.moved(-x, -y) for place in (*self._covered, *self._lingering, *zones)])
        return picture

    def _listen(self) -> None:
        """Takes in all that has happened, one layout after the other."""
        self._connection.sync()
        now = time.monotonic_ns() // 1_000_000
        self._lingering = {place: until for place, until in self._lingering.items() if until > now}
        while self._connection.pending_events():
            if self._windows.update(self._connection.next_event()):
                self._lay(now)

    def _lay(self, now: int) -> None:
        covered = {*self._windows.stack.covers(SCREEN)}
        self._lingering |= {place.rounded(): now + LINGER_MS for place in self._covered - covered}
        self._covered = covered
