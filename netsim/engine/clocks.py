"""A node's clock, which can drift and be stepped but never runs backwards for its state machine.

A state machine's `now` is a fixed start time plus monotonic time. When the wall clock is stepped, the host sends
`ClockStepped` and slews `now` until the two agree again (see machine.py). This model does the same at SLEW_PPM.
"""

from typing import Final

SLEW_PPM: Final = 100_000
"""The slew rate after a step. Correcting one minute takes ten."""

DRIFT_PPM_MAX: Final = 500_000
"""Far more than any quartz crystal (about 100 ppm), yet the clock still runs forward while slewing."""

_MILLION: Final = 1_000_000


class Clock:
    """A piecewise linear clock in integer milliseconds. `read` and `when` are exact inverses."""

    __slots__ = ("behind", "drift_ppm", "node0", "ppm", "world0")

    def __init__(self, now: int) -> None:
        self.world0 = self.node0 = now
        self.ppm = self.drift_ppm = 0
        self.behind = 0  # how far the wall clock is ahead of the state machine's

    def read(self, now: int) -> int:
        """Convert a simulation time to the node's time."""
        past = now - self.world0
        return self.node0 + past + past * self.ppm // _MILLION

    def when(self, at: int) -> int:
        """Return the earliest simulation time at which the node's clock reads at least `at`."""
        rate = _MILLION + self.ppm
        return self.world0 - ((self.node0 - at) * _MILLION // rate)

    def drift(self, now: int, ppm: int) -> int:
        """Set the clock's drift in ppm. Return the simulated ms until `settle` must be called, or 0 if never."""
        self.settle(now)
        self.drift_ppm = ppm
        self._turn(now)
        return self._left()

    def step(self, now: int, delta: int) -> int:
        """Step the wall clock by `delta` ms. Return the simulated ms until `settle` must be called, or 0 if never."""
        self.settle(now)
        self.behind += delta
        self._turn(now)
        return self._left()

    def settle(self, now: int) -> int:
        """Apply the gradual correction after a clock jump up to `now`.

        Return the simulated milliseconds until the next call is due, or 0 if none is.
        """
        past = now - self.world0
        wall = self.node0 + self.behind + past + past * self.drift_ppm // _MILLION
        self.behind = wall - self.read(now)
        self._turn(now)
        return self._left()

    def boot(self, now: int) -> None:
        """Reset to the wall clock, as a restarted process does. The state machine's time may jump backwards."""
        self.settle(now)
        self.node0 += self.behind
        self.behind = 0
        self._turn(now)

    def _left(self) -> int:
        return -(-abs(self.behind) * _MILLION // SLEW_PPM)

    def _turn(self, now: int) -> None:
        self.world0, self.node0 = now, self.read(now)
        self.ppm = self.drift_ppm + (SLEW_PPM if self.behind > 0 else -SLEW_PPM if self.behind < 0 else 0)
