"""The geometry of the charts. The template `charts.html` draws them as SVG and adds the words."""

import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import lru_cache
from itertools import groupby, pairwise
from pathlib import Path
from typing import Final

from consensus.time_units import DAY_MS, HOUR_MS, MINUTE_MS
from node.exits import UsageError
from node.health.history import PERIODS, Measures, load_history
from node.home.data_directory import Home
from pipeline.clock import wall_ms

HEIGHT: Final = 100
"""The height of a chart in SVG units. An interval is one unit wide."""
SERIES: Final = {
    "storage": ("own_bytes", "held_bytes"),
    "traffic": ("received", "sent"),
    "earnings": ("balance",),
    "finality": ("finality_ms",),
}
"""The measures of each chart, which are stacked in this order."""
_SMALLEST_TOP: Final = {"storage": 1_000, "traffic": 1_000, "earnings": 10**18, "finality": 1_000}

Window = Sequence[tuple[int, Measures | None]]


@dataclass(frozen=True, slots=True)
class ChartSeries:
    """One measure in a chart."""

    measure: str
    outline: str
    """The SVG path of the area below this series, including the series that it is stacked on."""
    last: int
    total: int


@dataclass(frozen=True, slots=True)
class Chart:
    """The stacked series of one subject."""

    name: str
    series: tuple[ChartSeries, ...]
    top: int
    """The value at the upper edge."""
    highest: int


@dataclass(frozen=True, slots=True)
class Charts:
    """The charts of one period. A chart is absent if the node has never measured its values in that period."""

    period: str
    interval_ms: int
    window: Window
    charts: tuple[Chart, ...]
    gaps: tuple[tuple[int, int], ...]
    """The first interval and the length of each time in which the node was off."""


def charts_of(home: Home, period: str) -> Charts:
    """Return the charts of a period that ends now. Blocks; raises UsageError."""
    if period not in PERIODS:
        raise UsageError(f"the period must be one of {', '.join(PERIODS)}")
    now = wall_ms()
    try:
        about = home.history.stat()
        written = about.st_ino, about.st_mtime_ns
    except OSError:
        written = 0, 0
    return _cached_charts(home.history, written, period, now - now % PERIODS[period].interval_ms)


@lru_cache(maxsize=len(PERIODS))
def _cached_charts(file: Path, _written: tuple[int, int], period: str, now: int) -> Charts:
    window = load_history(file).window(period, now)
    charts = tuple(chart for name in SERIES if (chart := _chart(name, window)) is not None)
    return Charts(period, PERIODS[period].interval_ms, window, charts, tuple(_gaps(window)))


def _chart(name: str, window: Window) -> Chart | None:
    columns = {measure: [getattr(values, measure, None) for _, values in window] for measure in SERIES[name]}
    columns = {measure: column for measure, column in columns.items() if any(value is not None for value in column)}
    if not columns:
        return None
    highest = max(sum(value or 0 for value in values) for values in zip(*columns.values(), strict=True))
    top = _round_up(max(highest, _SMALLEST_TOP[name]), _time_unit(highest) if name == "finality" else 1)
    series = []
    below = [0] * len(window)
    for measure, column in columns.items():
        below = [base + (value or 0) for base, value in zip(below, column, strict=True)]
        heights = [
            None if value is None else max(1, HEIGHT * stack // top) for value, stack in zip(column, below, strict=True)
        ]
        values = [value for value in column if value is not None]
        series.append(ChartSeries(measure, _outline(heights), values[-1], sum(values)))
    return Chart(name, tuple(series), top, highest)


def _time_unit(ms: int) -> int:
    """Return the largest of a day, an hour, a minute and a second that fits into a duration."""
    return next((unit for unit in (DAY_MS, HOUR_MS, MINUTE_MS) if ms >= unit), 1_000)


def _round_up(value: int, unit: int) -> int:
    """Return the next round number of units, for the end of an axis."""
    magnitude: int = unit * 10 ** int(math.log10(value / unit))
    return next(step * magnitude for step in (1, 2, 3, 4, 5, 6, 8, 10) if step * magnitude >= value)


def _outline(heights: Sequence[int | None]) -> str:
    """Return the path around columns of these heights. A column of None is left empty."""
    steps = (f"V{HEIGHT - (height or 0)}h{len([*run])}" for height, run in groupby(heights))
    return f"M0 {HEIGHT}{''.join(steps)}V{HEIGHT}z"


def _gaps(window: Window) -> Iterator[tuple[int, int]]:
    """Yield the runs of empty intervals between two samples."""
    sampled = [index for index, (_, values) in enumerate(window) if values is not None]
    for before, after in pairwise(sampled):
        if after > before + 1:
            yield before + 1, after - before - 1
