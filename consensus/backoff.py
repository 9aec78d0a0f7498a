"""Exponential backoff for every package, in the caller's unit of time. Integers stay integers."""

from typing import TypeVar

_Delay = TypeVar("_Delay", int, float)


def doubled(delay: _Delay, longest: _Delay, times: int = 1) -> _Delay:
    """Return `delay` after doubling it `times` times, but at most `longest`."""
    return min(delay * (1 << min(times, 64)), longest)  # a long outage must not overflow a float


class RetryDelays:
    """The delays of one retry loop: `first`, and then twice as long each time, up to `longest`."""

    def __init__(self, first: float, longest: float) -> None:
        self._first = first
        self._longest = longest
        self._doublings = -1

    def next(self, *, restart: bool = False) -> float:
        """Return the next delay. Pass `restart` after progress, to begin again with the first."""
        self._doublings = 0 if restart else self._doublings + 1
        return doubled(self._first, self._longest, self._doublings)
