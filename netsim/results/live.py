"""The live progress display: virtual time, event rate, remaining time and a sparkline of the key metric.

41.3%  24 m 47 s of 60 m  1,204,551 events, 21,300/s, 33 s left
mean peer directory completeness: 99.2 %  ▁▁▃▅▇█████▇▇████
"""

import shutil
import sys
import time
from collections.abc import Callable
from typing import Any, Final, NamedTuple, TextIO

from netsim.engine.checks import judge

EVERY_S: Final = 0.2
UPDATES: Final = 2_000
"""The number of progress updates, spread evenly over the run's virtual time."""
POINTS: Final = 48
BARS: Final = "▁▂▃▄▅▆▇█"


class Curve:
    """A sparkline of at most POINTS points. When it is full, neighbouring points are averaged."""

    def __init__(self) -> None:
        self.points: list[float] = []
        self._each = 1
        self._sum = 0.0
        self._count = 0

    def add(self, value: float) -> None:
        """Add a value."""
        self._sum, self._count = self._sum + value, self._count + 1
        if self._count < self._each:
            return
        self.points.append(self._sum / self._count)
        self._sum = 0.0
        self._count = 0
        if len(self.points) == POINTS:
            self.points = [(one + two) / 2 for one, two in zip(self.points[::2], self.points[1::2], strict=True)]
            self._each *= 2

    def render(self) -> str:
        """Render the points as bars, scaled from 0 (or a negative minimum) to the maximum."""
        if not self.points:
            return ""
        low = min(0.0, *self.points)
        high = max(self.points)
        scale = (len(BARS) - 1) / (high - low) if high > low else 0.0
        return "".join(BARS[round((value - low) * scale)] for value in self.points)


def format_duration(ms: int) -> str:
    """Format a duration with its two largest units."""
    seconds = ms // 1000
    days = seconds // 86_400
    hours = seconds // 3_600 % 24
    minutes = seconds // 60 % 60
    if days:
        return f"{days} d {hours} h"
    if hours:
        return f"{hours} h {minutes} m"
    return f"{minutes} m {seconds % 60} s" if minutes else f"{seconds} s"


class ProgressLines:
    """Prints one progress line per second for `--progress`."""

    def __init__(self, to: TextIO) -> None:
        self.to = to
        self.printed = time.monotonic() - 1

    def report(self, share: float) -> None:
        """Print the progress if a second has passed since the last line."""
        now = time.monotonic()
        if now - self.printed >= 1:
            self.printed = now
            print(f"{100 * share:.1f} %", file=self.to, flush=True)


class LiveProgress:
    """The progress display of one run. Without a terminal it prints nothing, unless `as_lines` is set."""

    def __init__(self, made: Any, until: int, watched: "KeyMetric", *, as_lines: bool) -> None:
        self.made = made
        self.until = until
        self.watched = watched
        self.to = sys.stderr
        self.began = time.monotonic()
        self.shown = 0.0
        self.curve = Curve()
        every = max(1000, (until - made.world.now) // UPDATES)
        begun = made.measures.begun
        if as_lines:
            lines = ProgressLines(self.to)
            made.world.every(every, lambda: lines.report((made.world.now - begun) / max(1, until - begun)))
        elif self.to.isatty():
            made.world.every(every, self.update)

    def update(self) -> None:
        """Sample the key metric, and redraw at most five times per second."""
        value = self.watched.value(self.made)
        if value is not None:
            self.curve.add(value)
        now = time.monotonic()
        if now - self.shown >= EVERY_S:
            self.shown = now
            first, second = (line[: self._width()] for line in self.lines(now - self.began))
            print(f"\r\x1b[K{first}\n\x1b[K{second}\r\x1b[A", end="", file=self.to, flush=True)

    def lines(self, elapsed: float) -> tuple[str, str]:
        """Return the two display lines after `elapsed` seconds."""
        world = self.made.world
        begun = self.made.measures.begun
        whole = max(1, self.until - begun)
        share = (world.now - begun) / whole
        left = format_duration(int(1000 * (elapsed / share - elapsed))) if share > 0 else "unknown time"
        name = self.watched.name
        value = self.watched.value(self.made)
        unit = self.watched.unit
        first = f"{share:6.1%}  {format_duration(world.now - begun)} of {format_duration(whole)}"
        rate = world.events / max(elapsed, 1e-6)
        last = "not known yet" if value is None else f"{value:.3g}{unit}"
        return f"{first}  {world.events:,} events, {rate:,.0f}/s, {left} left", f"{name}: {last}  {self.curve.render()}"

    def end(self) -> None:
        """Erase both lines."""
        if self.shown:
            print("\r\x1b[K\n\x1b[K\r\x1b[A", end="", file=self.to, flush=True)

    def _width(self) -> int:
        return max(20, shutil.get_terminal_size().columns - 1)


class KeyMetric(NamedTuple):
    """The key metric of a kind of simulation: its name, a function for its current value (or None), and its unit."""

    name: str
    value: Callable[[Any], float | None]
    unit: str = ""

    def play(self, made: Any, duration_ms: int, as_lines: bool) -> None:
        """Run a simulation under its checks while showing this metric as a sparkline."""
        until = made.world.now + duration_ms
        live = LiveProgress(made, until, self, as_lines=as_lines)
        try:
            made.broken = judge(made.world, until, made.checks)
        finally:
            live.end()


def overwrite(line: str) -> None:
    """Replace the current terminal line. An empty string erases it."""
    if sys.stderr.isatty():
        print(f"\r\x1b[K{line}", end="", file=sys.stderr, flush=True)


def play_rows(made: Any, _duration_ms: int, as_lines: bool) -> None:
    """Run the simulations of an economy scenario, one per result row, showing the number of slots completed."""
    lines = ProgressLines(sys.stderr)

    def show_progress(played: int, of: int) -> None:
        if as_lines:
            lines.report(played / of)
        else:
            overwrite(f"{played / of:6.1%}  {played:,} of {of:,} slots" if played < of else "")

    made.play(show_progress)
