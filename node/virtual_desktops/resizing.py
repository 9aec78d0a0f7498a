"""Resizes a fresh desktop to a guest's window.

Windows are first moved into the new size. The capture then starts a new video segment, which also updates the
guests' list of monitors, and the window manager adjusts the maximised windows.
"""

import math
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Final

import trio

from node.runtime.nursery import bare_nursery
from node.virtual_desktops.sandbox.enclosure import Enclosure
from node.virtual_desktops.windows import make_room
from node.virtual_desktops.x_server import resize_display, virtual_display
from pipeline.sources.x11.display import NoDisplayError

FRESH_SIZE: Final = (1280, 720)
SIDE_MIN: Final = 240
SIDE_MAX: Final = 2560
"""The limits of the width and the height. The X server allocates a square of SIDE_MAX, which takes 26 MB."""
PIXELS_MAX: Final = 2560 * 1440
"""A larger desktop takes too long to encode, and to decode without WebCodecs."""
INTERVAL_S: Final = 1.0
"""The minimum time between two changes, each of which costs a keyframe in the recording and for every guest."""
_REQUESTED_SIDES: Final = range(1, 1 << 16)


def fit_size(width: int, height: int) -> tuple[int, int] | None:
    """Return the desktop size for a window, or None if no window has that size.

    A window that is too large gets a smaller desktop of the same shape. Both sides are even, as H.264 requires.
    """
    if any(type(side) is not int or side not in _REQUESTED_SIDES for side in (width, height)):
        return None
    scale = min(1.0, SIDE_MAX / max(width, height), math.sqrt(PIXELS_MAX / (width * height)))
    return _fit_side(width * scale), _fit_side(height * scale)


def _fit_side(pixels: float) -> int:
    whole = int(round(pixels, 6))  # a product such as 2559.9999999 means 2560
    return max(SIDE_MIN, whole - whole % 2)


class DisplayResizer:
    """Applies guests' size requests to a virtual display, at most one per INTERVAL_S. The latest request wins."""

    def __init__(self, display: str, warn: Callable[[str], None]) -> None:
        """Create the resizer for a display that was started with SIDE_MAX as its width and height."""
        self.display = display
        self._warn = warn
        self._wanted = (0, 0)
        self._requested = trio.Event()
        self.applied = trio.Event()
        """Set once the first request has been dealt with."""

    def request(self, width: int, height: int) -> None:
        """Ask for the size that fits a window, without blocking. An invalid size is ignored."""
        if size := fit_size(width, height):
            self._wanted = size
            self._requested.set()

    async def run(self) -> None:
        """Apply the requests until cancelled. One that a large window prevents is repeated until that has closed."""
        while True:
            await self._requested.wait()
            self._requested = trio.Event()
            try:
                if not await trio.to_thread.run_sync(self._apply, *self._wanted, abandon_on_cancel=True):
                    self._requested.set()
            except NoDisplayError as error:
                self._warn(f"the desktop keeps its size: {error}")
            self.applied.set()
            await trio.sleep(INTERVAL_S)

    def _apply(self, width: int, height: int) -> bool:
        """Get as close to a size as the windows allow, and return whether it was reached."""
        if size := fit_size(*make_room(self.display, width, height)):
            resize_display(self.display, *size)
        return size == (width, height)


@asynccontextmanager
async def resizable_display(
    width: int, height: int, warn: Callable[[str], None], enclosure: Enclosure | None = None
) -> AsyncIterator[DisplayResizer]:
    """Start a virtual display of an initial size, and yield its running resizer. Raises NoDisplayError."""
    async with virtual_display(SIDE_MAX, SIDE_MAX, enclosure=enclosure) as display:
        await trio.to_thread.run_sync(resize_display, display, width, height)
        async with running_resizer(display, warn) as resizer:
            yield resizer


@asynccontextmanager
async def running_resizer(display: str, warn: Callable[[str], None]) -> AsyncIterator[DisplayResizer]:
    """Run a resizer for a display that `resizable_display` has started, here or in another process."""
    async with bare_nursery() as nursery:
        resizer = DisplayResizer(display, warn)
        nursery.start_soon(resizer.run)
        yield resizer
        nursery.cancel_scope.cancel()
