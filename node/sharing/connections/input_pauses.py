"""Learns when guests who have stopped typing are least likely to go on. This module does no I/O.

A keyframe occupies a slow link for a third of a second, and the echo of a key waits behind it. No fixed pause is safe:
someone who pauses for two seconds between sentences would go on just as it starts.
"""

from collections import deque
from typing import Final

WAITS_S: Final = (2.0, 1.75, 1.5, 1.25, 1.0, 0.75, 0.5)
"""The moments of a pause to choose from. The first applies while nothing speaks for another."""
START_S: Final = 0.6
"""How long after that moment a keyframe may still start. Even a still screen has a frame within this time."""
_BEFORE_S: Final = 0.25
_AFTER_S: Final = START_S + 0.5
"""The pauses that ended this near to a moment count against it."""
_REMEMBERED: Final = 256


class InputPauses:
    """The lengths of the recent pauses in the guests' input."""

    def __init__(self) -> None:
        self._pauses = deque[float](maxlen=_REMEMBERED)
        self._best_s: float | None = None

    def add(self, pause_s: float) -> None:
        """Note a pause that has ended."""
        if pause_s > min(WAITS_S) - _BEFORE_S:
            self._pauses.append(pause_s)
            self._best_s = None

    def is_good_moment(self, pause_s: float) -> bool:
        """Return whether to start a keyframe this far into a pause."""
        if pause_s < min(WAITS_S):
            return False
        if self._best_s is None:
            self._best_s = min(WAITS_S, key=self._risk)
        is_longest = pause_s >= max(WAITS_S) and all(earlier <= pause_s - _BEFORE_S for earlier in self._pauses)
        return is_longest or self._best_s <= pause_s < self._best_s + START_S

    def _risk(self, wait_s: float) -> float:
        """Estimate the chance that a pause which has lasted this long ends during a keyframe (Laplace's rule)."""
        lasting = [pause_s for pause_s in self._pauses if pause_s > wait_s - _BEFORE_S]
        return (sum(pause_s <= wait_s + _AFTER_S for pause_s in lasting) + 1) / (len(lasting) + 2)
