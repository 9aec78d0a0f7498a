"""The clock for state machines: Unix milliseconds that never go backwards, whatever the wall clock does.

    now = wall clock at startup + CLOCK_BOOTTIME elapsed since      (which includes time spent suspended)

If the wall clock is set by a few seconds, or peers report that it is wrong, `now` slews towards the new time by at most
half a second per minute (docs/internals/protocol.md §6), so no deadline jumps. A larger step would take days to slew.
The daemon then rebuilds its components with a new clock (node/daemon/runner.py), which also sets every timer again.
"""

from collections.abc import Callable
from typing import Final

from consensus.ids import Millis
from pipeline.clock import uptime_ms, wall_ms

STEP_MS: Final = 1_000
"""Smaller differences count as drift and are slewed without being reported."""

TRUSTED_MS: Final = 2_000
"""Peers do not correct a wall clock that is this close to their time. Latency can explain the difference, and nodes
that followed each other's errors would drift away from the true time together."""

SLEW: Final = 120
"""Elapsed milliseconds per millisecond of correction, which gives half a second per minute."""


class SteadyClock:
    """A monotonic, slewed clock for one run. `elapsed` and `wall` return milliseconds."""

    def __init__(self, elapsed: Callable[[], int] = uptime_ms, wall: Callable[[], int] = wall_ms) -> None:
        self._elapsed = elapsed
        self._wall = wall
        self._last = elapsed()
        self._now = wall()
        self._offset = 0  # correction to the wall clock, according to peers
        self._behind = 0  # signed amount that remains to be slewed
        self._credit = 0  # elapsed milliseconds not yet converted into slewing

    def now(self) -> Millis:
        """Return the current time, which is never earlier than the previous result."""
        elapsed = self._elapsed()
        passed = max(0, elapsed - self._last)
        self._last = elapsed
        self._now += passed
        if self._behind:
            whole, self._credit = divmod(self._credit + passed, SLEW)  # whole ≤ passed, so time never reverses
            step = min(whole, abs(self._behind)) if self._behind > 0 else -min(whole, abs(self._behind))
            self._now += step
            self._behind -= step
        return Millis(self._now)

    def detect_step(self) -> int:
        """Return how far the wall clock has been stepped since the last call, in ms, or 0 if less than STEP_MS.

        Call this periodically.
        """
        ahead = self._wall() + self._offset - self.now()
        delta = ahead - self._behind
        self._behind = ahead
        return delta if abs(delta) >= STEP_MS else 0

    def correct(self, ms: int) -> None:
        """Slew by `ms` towards the time of our peers, replacing any earlier correction."""
        now = self.now()
        wall = now + self._behind - self._offset  # as last seen, so that a step since then is still detected
        offset = now + ms - wall
        self._offset = offset if abs(offset) > TRUSTED_MS else 0
        self._behind = wall + self._offset - now
