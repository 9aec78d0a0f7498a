"""How used bandwidth and energy recover. Pure.

A usage falls linearly to zero over its window, which is a day at first. When more is used, or a loan returns with its
usage, the new window is the mean of the two remaining ones, weighted by their amounts. Time is counted in slots, and
the roundings are java-tron's, because a unit can decide whether a call runs out of energy.

Source: java-tron 4.8.0, ResourceProcessor (`increase`, `increaseV2` and `unDelegateIncreaseV2`).
"""

from typing import Final, NamedTuple

from consensus.time_units import DAY_MS

SLOT_MS: Final = 3_000
_DAY_SLOTS: Final = DAY_MS // SLOT_MS
_RATE_SCALE: Final = 1_000_000
_WINDOW_SCALE: Final = 1_000
_FULL_WINDOW: Final = _DAY_SLOTS * _WINDOW_SCALE


class Usage(NamedTuple):
    """An amount that was in use at the time `ms`. Its window is in thousandths of a slot."""

    amount: int = 0
    ms: int = 0
    window: int = _FULL_WINDOW

    def at(self, ms: int) -> int:
        """Return the part that has not recovered at a later time."""
        return self._scaled_at(ms) // _RATE_SCALE

    def at_by_version_1(self, ms: int) -> int:
        """Return that part as the blocks of rules 1 calculate it."""
        return self.amount * max(0, DAY_MS - (ms - self.ms)) // DAY_MS

    def plus(self, amount: int, ms: int) -> "Usage":
        """Return the usage after a further use."""
        left = self.at(ms)
        total = (self._scaled_at(ms) + _ceil(amount * _RATE_SCALE, _DAY_SLOTS) * _DAY_SLOTS) // _RATE_SCALE
        if not left:
            return Usage(total, ms)
        remaining = self.window - self._slots_until(ms) * _WINDOW_SCALE
        return Usage(total, ms, min(_FULL_WINDOW, _ceil(left * remaining + amount * _FULL_WINDOW, total)))

    def joined(self, other: "Usage") -> "Usage":
        """Return the sum of two usages of the same time."""
        if not (total := self.amount + other.amount):
            return Usage(0, self.ms)
        window = _ceil(self.amount * self.window + other.amount * other.window, total)
        return Usage(total, self.ms, min(_FULL_WINDOW, window))

    def _slots_until(self, ms: int) -> int:
        return max(0, ms // SLOT_MS - self.ms // SLOT_MS)

    def _scaled_at(self, ms: int) -> int:
        """Return `at` in millionths. java-tron keeps a rate per slot, and lets that decay."""
        slots = max(1, self.window // _WINDOW_SCALE)
        rate = _ceil(self.amount * _RATE_SCALE, slots)
        return (2 * rate * max(0, slots - self._slots_until(ms)) + slots) // (2 * slots) * slots


def _ceil(dividend: int, divisor: int) -> int:
    return -(-dividend // divisor)
