"""The node's storage, traffic, earnings and finality over time, for the charts of the web UI.

The health monitor adds a sample every five minutes. Each sample is merged into one interval of each period, from 15
minutes for the last day to 30 days for the last ten years, so the file never grows beyond a few hundred intervals. An
interval in which the node was off is absent.

A period discards the intervals that were updated longest ago, not those with the earliest time. A clock that is wrong
for an hour, in either direction, therefore costs a few intervals instead of the whole history.
"""

import json
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final, NamedTuple

from consensus.time_units import DAY_MS, MINUTE_MS
from node.files.state_file import OnDamage, StateFile
from pipeline import durable

_VERSION: Final = 1
_SPARE_INTERVALS: Final = 16
"""Intervals that are stored beyond those shown, so that those of a wrong clock displace none that are shown."""


class ChartPeriod(NamedTuple):
    """The time that a chart covers: `length` intervals of `interval_ms`."""

    interval_ms: int
    length: int


PERIODS: Final[Mapping[str, ChartPeriod]] = {
    "day": ChartPeriod(15 * MINUTE_MS, 96),
    "month": ChartPeriod(DAY_MS // 4, 120),
    "year": ChartPeriod(3 * DAY_MS, 122),
    "decade": ChartPeriod(30 * DAY_MS, 122),
}


class Measures(NamedTuple):
    """The values of one sample or one interval. A value is None if it does not apply, as without a network."""

    own_bytes: int
    """The size of the owner's recordings on this disk; of an interval, the last value."""
    held_bytes: int | None = None
    """The size of the replicas stored for other nodes; of an interval, the last value."""
    received: int | None = None
    sent: int | None = None
    """The traffic in bytes: of a sample, in the calendar month so far; of an interval, during it."""
    balance: int | None = None
    """The LUCID of the node's account, in base units; of an interval, the last value."""
    finality_ms: int | None = None
    """The time by which the last finalised epoch precedes the current one; of an interval, the maximum."""

    def followed_by(self, later: "Measures") -> "Measures":
        """Return the values of an interval that includes a later part."""
        delays = [delay for delay in (self.finality_ms, later.finality_ms) if delay is not None]
        return later._replace(
            received=_sum(self.received, later.received),
            sent=_sum(self.sent, later.sent),
            finality_ms=max(delays, default=None),
        )


@dataclass(frozen=True, slots=True)
class History:
    """The stored intervals of each period by their number since 1970, and the last sample."""

    intervals: Mapping[str, Mapping[int, Measures]] = field(default_factory=dict)
    last: Measures | None = None

    def adding(self, now: int, sample: Measures) -> "History":
        """Return the history with one more sample."""
        last = self.last or sample
        part = sample._replace(received=_growth(last.received, sample.received), sent=_growth(last.sent, sample.sent))
        intervals = {}
        for name, period in PERIODS.items():
            known = dict(self.intervals.get(name, {}))
            number = now // period.interval_ms
            known[number] = known.pop(number).followed_by(part) if number in known else part
            intervals[name] = dict([*known.items()][-period.length - _SPARE_INTERVALS :])
        return History(intervals, sample)

    def window(self, name: str, now: int) -> list[tuple[int, Measures | None]]:
        """Return the start time and values of each interval of a period that ends now, oldest first."""
        interval_ms, length = PERIODS[name]
        known = self.intervals.get(name, {})
        newest = now // interval_ms
        return [(number * interval_ms, known.get(number)) for number in range(newest - length + 1, newest + 1)]


def _sum(first: int | None, second: int | None) -> int | None:
    return second if first is None else first + (second or 0)


def _growth(before: int | None, after: int | None) -> int | None:
    """Return the increase of a counter that restarts at 0 each month."""
    if after is None:
        return None
    return after - before if before is not None and before <= after else after


def _parse(data: bytes) -> History:
    stored = json.loads(data)
    if stored["version"] != _VERSION:
        raise ValueError("the history is from another version")
    intervals = {name: {int(row[0]): _measures(row[1:]) for row in stored[name]} for name in PERIODS}
    return History(intervals, _measures(stored["last"]))


HISTORY: Final = StateFile("history", _parse, OnDamage.REBUILD, "the charts of the web UI start again")


def load_history(file: Path) -> History:
    """Read the history. A missing or damaged file counts as an empty history."""
    return HISTORY.read(file) or History()


def _measures(values: list[Any]) -> Measures:
    own, *others = values
    if own is None or not all(value is None or (isinstance(value, int) and value >= 0) for value in values):
        raise ValueError("a value of the history is not a count")
    return Measures(own, *others)


def record_sample(file: Path, now: int, sample: Measures) -> None:
    """Add a sample to the history in a file. Raises OSError."""
    history = load_history(file).adding(now, sample)
    rows = {name: [[number, *values] for number, values in known.items()] for name, known in history.intervals.items()}
    durable.replace(file, json.dumps({"version": _VERSION, "last": sample, **rows}, separators=(",", ":")).encode())
