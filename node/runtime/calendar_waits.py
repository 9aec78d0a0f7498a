"""Long waits, which also count the time for which the machine is suspended.

trio's clock stops while a laptop sleeps, so a day on it can take weeks. These waits look at a clock that goes on.
However many periods were missed, a wait ends once. Timeouts stay on trio's clock, since nothing could answer meanwhile.
"""

import math
from collections.abc import Callable
from typing import Final

import trio

from consensus.ids import Millis
from pipeline.clock import uptime_ms

LOOK_S: Final = 10.0
"""How late a wait may end after a suspension. Waits look at different moments, which spreads their work."""


class Countdown:
    """A period that starts now. Setting the wall clock does not change its length."""

    def __init__(self, seconds: float) -> None:
        self._uptime_end = uptime_ms() / 1000 + seconds
        self._trio_end = trio.current_time() + seconds  # it comes first only in virtual time

    def left_s(self) -> float:
        """Return the seconds that remain, or 0 once the period is over."""
        return max(0, min(self._uptime_end - uptime_ms() / 1000, self._trio_end - trio.current_time()))


async def wait_period(seconds: float, *, unless: trio.Event | None = None) -> None:
    """Wait for a period, or until an event is set."""
    await _wait(Countdown(seconds).left_s, unless)


async def wait_for_moment(moment: int, now: Callable[[], Millis], *, unless: trio.Event | None = None) -> None:
    """Wait until a clock reaches a moment, even if it is set or slewed meanwhile, or until an event is set."""
    await _wait(lambda: (moment - now()) / 1000, unless)


async def _wait(left_s: Callable[[], float], event: trio.Event | None) -> None:
    event = trio.Event() if event is None else event
    await trio.lowlevel.checkpoint()
    while not event.is_set() and (left := left_s()) > 0:
        with trio.move_on_after(min(left, LOOK_S) if left < math.inf else left):
            await event.wait()
