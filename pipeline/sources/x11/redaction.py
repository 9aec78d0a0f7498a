"""Redaction: paints over windows and areas of an X screen before a frame is encoded.

    events ─ sync ─→ frame ─→ sync ─ events        every position that a window had in between is covered

If windows appeared, moved or were restacked while a frame was grabbed, the frame is covered for all of those layouts.
Painting lags behind the server's layout: applications must redraw exposed areas, and compositors must show the move. An
area therefore stays covered for LINGER_MS. pipeline.sources.x11.covered_windows decides which windows are covered.
"""

import time
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final

from Xlib import error

from pipeline.sources.rectangles import SCREEN, Rect, paint
from pipeline.sources.x11.covered_windows import RedactionRules
from pipeline.sources.x11.display import open_display
from pipeline.sources.x11.stacking import WindowTracker
from pipeline.sources.x11.viewport import NoXServerError

__all__ = ["LINGER_MS", "RedactionRules", "Redactor"]

LINGER_MS: Final = 1_000


class Redactor:
    """Redacts the frames of a display, using a separate X connection. All methods may raise NoDisplayError."""

    def __init__(self, display: str, hidden: RedactionRules) -> None:
        self._name = display
        self._hidden = hidden
        self._connection = open_display(display)
        self._windows = WindowTracker(self._connection, hidden)
        self._covered = set[Rect]()
        self._lingering = dict[Rect, int]()
        """The areas covered now, and previously covered areas with their expiry times."""
        self._update_layout(0)

    def close(self) -> None:
        """Close the connection."""
        with suppress(error.ConnectionClosedError, OSError):
            self._connection.close()

    def cover(self, grab: Callable[[], Any], x: int, y: int) -> Any:
        """Grab a frame whose top left corner is at x, y on the screen, and cover everything that must be hidden."""
        try:
            self._process_events()
            picture = grab()
            self._process_events()
        except (error.ConnectionClosedError, OSError) as problem:
            raise NoXServerError(f"the X server of {self._name} has gone") from problem
        zones = [Rect(left, top, left + width, top + height) for left, top, width, height in self._hidden.zones]
        paint(picture, [rect.moved(-x, -y) for rect in (*self._covered, *self._lingering, *zones)])
        return picture

    def _process_events(self) -> None:
        """Process all pending events, recording each intermediate layout."""
        self._connection.sync()
        now = time.monotonic_ns() // 1_000_000
        self._lingering = {rect: until for rect, until in self._lingering.items() if until > now}
        while self._connection.pending_events():
            if self._windows.update(self._connection.next_event()):
                self._update_layout(now)

    def _update_layout(self, now: int) -> None:
        covered = {*self._windows.stack.covers(SCREEN)}
        self._lingering |= {rect.rounded(): now + LINGER_MS for rect in self._covered - covered}
        self._covered = covered
