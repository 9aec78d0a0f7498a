"""A command's progress on stderr: the share that is done, the time left and, on a terminal, a run's key metric.

41.3%  24 m 47 s of 60 m  1,204,551 events, 21,300/s, 33 s left
mean peer directory completeness: 99.2 %  ▁▁▃▅▇█████▇▇████
"""

import shutil
import sys
import time
from collections.abc import Callable
from typing import Any, Final, NamedTuple, Self

from consensus.time_units import DAY_S, HOUR_S
from netsim.engine.checks import judge
from node.text.console import Console

EVERY_S: Final = 0.2
LOG_EVERY_S: Final = 30.0
"""The time between two lines in a log, and before the first, so that a short run prints none."""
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
    days = seconds // DAY_S
    hours = seconds // HOUR_S % 24
    minutes = seconds // 60 % 60
    if days:
        return f"{days} d {hours} h"
    if hours:
        return f"{hours} h {minutes} m"
    return f"{minutes} m {seconds % 60} s" if minutes else f"{seconds} s"


class RunProgress:
    """The progress of one command, as a context manager.

    A terminal shows it in place, and a log gets a line now and then. With `as_lines` (`--progress`), only the
    percentage is printed, once per second. After Ctrl-C, a last line says how far the command got.
    """

    def __init__(self, *, as_lines: bool = False) -> None:
        self._as_lines = as_lines
        self.is_live = sys.stderr.isatty() and not as_lines
        self._every_s = 1.0 if as_lines else EVERY_S if self.is_live else LOG_EVERY_S
        self._began = time.monotonic()
        self._due = self._began + (0 if as_lines or self.is_live else LOG_EVERY_S)
        self._share = 0.0
        self._detail = ""
        self._is_drawn = False

    def __enter__(self) -> Self:
        return self

    def __exit__(self, _kind: object, error: BaseException | None, _traceback: object) -> None:
        self.erase()
        if isinstance(error, KeyboardInterrupt):
            self.report_interruption()

    @property
    def elapsed_s(self) -> float:
        """The time since the work began."""
        return max(time.monotonic() - self._began, 1e-6)

    def report(self, share: float, detail: str, below: str = "") -> None:
        """Note that a share of the work, from 0 to 1, is done, and show it if that is due.

        `detail` says what is done, such as "3 of 8 seeds". Only a terminal shows `below`, as a second line.
        """
        self._share = min(share, 1.0)
        self._detail = detail
        now = time.monotonic()
        if now < self._due:
            return
        self._due = now + self._every_s
        if self._as_lines:
            Console().warn(f"{100 * self._share:.1f} %")
        elif self.is_live:
            width = max(20, shutil.get_terminal_size().columns - 1)
            self._is_drawn = True
            _draw(self._describe()[:width], below[:width])
        else:
            Console().warn(f"lucid-netsim: {self._describe()}")

    def report_interruption(self) -> None:
        """Say how far the work got, if it had begun."""
        self.erase()
        if self._detail:
            elapsed = format_duration(int(1000 * self.elapsed_s))
            Console().warn(f"lucid-netsim: interrupted after {elapsed} at {self._describe()}")

    def erase(self) -> None:
        """Clear the display on a terminal, so that something else can be printed."""
        if self._is_drawn:
            self._is_drawn = False
            _draw("", "")

    def _describe(self) -> str:
        left = format_duration(int(1000 * self.elapsed_s * (1 / self._share - 1))) if self._share else "unknown time"
        return f"{self._share:.1%}  {self._detail}, {left} left"


def _draw(first: str, second: str) -> None:
    print(f"\r\x1b[K{first}\n\x1b[K{second}\r\x1b[A", end="", file=sys.stderr, flush=True)


class KeyMetric(NamedTuple):
    """The key metric of a kind of simulation: its name, a function for its current value (or None), and its unit."""

    name: str
    value: Callable[[Any], float | None]
    unit: str = ""

    def play(self, made: Any, duration_ms: int, as_lines: bool) -> None:
        """Run a simulation under its checks while showing its progress, and on a terminal this metric's sparkline."""
        world = made.world
        begun = world.now
        curve = Curve()

        def update() -> None:
            played_ms = world.now - begun
            times = f"{format_duration(played_ms)} of {format_duration(duration_ms)}"
            events = world.events
            detail = f"{times}  {events:,} events, {events / progress.elapsed_s:,.0f}/s"
            progress.report(played_ms / duration_ms, detail, self._sample(made, curve) if progress.is_live else "")

        with RunProgress(as_lines=as_lines) as progress:
            world.every(max(1000, duration_ms // UPDATES), update)
            made.broken = judge(world, begun + duration_ms, made.checks)

    def _sample(self, made: Any, curve: Curve) -> str:
        """Add the metric's current value to its sparkline, and return both as a line."""
        value = self.value(made)
        if value is not None:
            curve.add(value)
        last = "not known yet" if value is None else f"{value:.3g}{self.unit}"
        return f"{self.name}: {last}  {curve.render()}"


def play_rows(made: Any, _duration_ms: int, as_lines: bool) -> None:
    """Run the simulations of an economy scenario, one per result row, showing the number of slots completed."""
    with RunProgress(as_lines=as_lines) as progress:
        made.play(lambda played, of: progress.report(played / of, f"{played:,} of {of:,} slots"))
