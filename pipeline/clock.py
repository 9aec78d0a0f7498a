"""The wall clock, and the session clock: the wall time at a session's start plus the elapsed time, including suspends.

The latter never goes backwards or jumps when the wall clock is set (by NTP after boot, a VM's host or a user).

Comparing the kernel's three clocks shows what happened: BOOTTIME advances during a suspend, MONOTONIC does not, and
setting the wall clock moves it relative to both. The clocks cannot be read atomically, so they are sampled several
times and the quickest sample is used. This keeps a scheduling delay from being mistaken for a clock change.
"""

import time
from collections.abc import Callable
from typing import Final, NamedTuple

from consensus.ids import Millis

POLL_S: Final = 1.0
"""Maximum polling interval. A suspend is reported to last from the last poll before it to the first poll after it."""
NOTABLE_MS: Final = 100
"""Smallest difference between clocks to report. NTP slews smaller offsets, which moves all three clocks alike."""

_MS: Final = 1_000_000
_TRIES: Final = 3


def wall_ms() -> Millis:
    """Return the wall-clock time in Unix milliseconds. It jumps when the clock is set."""
    return Millis(time.time_ns() // _MS)


def uptime_ms() -> int:
    """Return the milliseconds since the machine started, including suspends. Setting the clock does not change it."""
    return time.clock_gettime_ns(time.CLOCK_BOOTTIME) // _MS


class Suspended(NamedTuple):
    """A period of system sleep, bounded by two readings of the session clock."""

    first: Millis
    last: Millis


class ClockSet(NamedTuple):
    """A change of the wall clock: it now reads `shows`, and would otherwise have read `was`."""

    at: Millis
    was: Millis
    shows: Millis


class SessionClock:
    """The clock of one session. Poll it from one thread only; `now` is thread-safe."""

    def __init__(self, read: Callable[[int], int] | None = None) -> None:
        self._read = read = read or time.clock_gettime_ns  # Unix only, so it cannot be the default
        self._begun = read(time.CLOCK_BOOTTIME)
        self._opened = read(time.CLOCK_REALTIME)
        self._ahead = 0
        """Offset of the wall clock from the session time, as last reported."""
        self._asleep = self._difference(time.CLOCK_MONOTONIC)
        self._seen = self.now()

    def now(self) -> Millis:
        """Return the session time: Unix milliseconds, provided that the wall clock was correct at the start."""
        return Millis((self._opened + self._read(time.CLOCK_BOOTTIME) - self._begun) // _MS)

    def poll(self) -> tuple[Suspended | ClockSet, ...]:
        """Return the system suspends and wall-clock changes since the last poll, in reporting order."""
        events: list[Suspended | ClockSet] = []
        asleep = self._difference(time.CLOCK_MONOTONIC)
        now = self.now()
        if asleep - self._asleep >= NOTABLE_MS * _MS:
            events.append(Suspended(self._seen, now))
            self._asleep = asleep
        ahead = (self._begun - self._difference(time.CLOCK_REALTIME) - self._opened) // _MS
        if abs(ahead - self._ahead) >= NOTABLE_MS:
            events.append(ClockSet(now, Millis(now + self._ahead), Millis(now + ahead)))
            self._ahead = ahead
        self._seen = now
        return tuple(events)

    def _difference(self, clock: int) -> int:
        """Return how far BOOTTIME is ahead of another clock, in nanoseconds."""
        readings = [
            (self._read(time.CLOCK_BOOTTIME), self._read(clock), self._read(time.CLOCK_BOOTTIME)) for _ in range(_TRIES)
        ]
        before, other, _ = min(readings, key=lambda reading: reading[2] - reading[0])
        return before - other
