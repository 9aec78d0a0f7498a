"""Lowers the frame rate while the machine is overloaded or hot, so that the desktop itself stays usable."""

from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

WINDOW_MS: Final = 5_000
"""The interval between decisions."""
BUSY_PERCENT: Final = 75
RELAXED_PERCENT: Final = 25
"""The shares of the time spent on frames above which the rate is halved, and below which it is doubled again."""
FPS_MIN: Final = 2
THERMAL_ZONES: Final = Path("/sys/class/thermal")
PI_THROTTLES_AT: Final = 80_000
"""A Raspberry Pi's firmware slows the CPU from this temperature, in m°C, without a trip point in the kernel."""
COOLER_BY: Final = 5_000

OVERLOADED: Final = "the machine is overloaded"
HOT: Final = "the machine is hot"


class RateLimit(NamedTuple):
    """A limit on the frame rate and its reason, which is empty at the full rate."""

    fps: int
    reason: str = ""


class Thermometer:
    """Compares the machine's temperatures with those at which it slows its CPU.

    Source: Linux, Documentation/driver-api/thermal/sysfs-api.rst.
    """

    def __init__(self, zones: Path = THERMAL_ZONES) -> None:
        self._limits = {
            zone / "temp": min(limits)
            for zone in zones.glob("thermal_zone*")
            if (limits := [*_throttling_points(zone)])
        }
        self._is_hot = False

    def is_hot(self) -> bool:
        """Return whether a zone has reached its limit and has not cooled down since."""
        margin = COOLER_BY * self._is_hot
        self._is_hot = any(_number(sensor) >= limit - margin for sensor, limit in self._limits.items())
        return self._is_hot


class Throttle:
    """Derives the limit from the time that frames take, including any wait for a CPU."""

    def __init__(self, fps: int, now: int, is_hot: Callable[[], bool]) -> None:
        self._full = self._affordable = fps
        self._is_hot = is_hot
        self._since = now
        self._busy_ms = self._frames = 0
        self.limit = RateLimit(fps)

    def account(self, begun: int, ended: int, frames: int) -> bool:
        """Note a period of work, in ms, and its number of frames. Return whether `limit` has changed.

        An overloaded window halves the rate that was really achieved, since halving a limit that was not reached would
        change nothing. A relaxed one doubles the limit. Doubling a load below RELAXED_PERCENT stays well below
        BUSY_PERCENT, so the rate does not swing between two values. The lowest of the limits applies, with its reason.
        """
        self._busy_ms += ended - begun
        self._frames += frames
        if (elapsed := ended - self._since) < WINDOW_MS:
            return False
        lowest = min(FPS_MIN, self._full)
        if 100 * self._busy_ms > BUSY_PERCENT * elapsed:
            self._affordable = max(lowest, min(self._affordable, 1000 * self._frames // elapsed) // 2)
        elif 100 * self._busy_ms < RELAXED_PERCENT * elapsed:
            self._affordable = min(self._full, 2 * self._affordable)
        self._since, self._busy_ms, self._frames = ended, 0, 0
        limits = [RateLimit(self._full), RateLimit(self._affordable, OVERLOADED)]
        limits += [RateLimit(max(lowest, self._full // 3), HOT)] if self._is_hot() else []
        before, self.limit = self.limit, min(limits)
        return self.limit != before


def _throttling_points(zone: Path) -> Iterator[int]:
    with suppress(OSError):
        if (zone / "type").read_text(encoding="utf-8").strip() == "cpu-thermal":
            yield PI_THROTTLES_AT
        for kind in zone.glob("trip_point_*_type"):
            temperature = _number(kind.with_name(kind.name.removesuffix("type") + "temp"))
            if (
                kind.read_text(encoding="utf-8").strip() == "passive" and temperature > 0
            ):  # an unused trip point is 0 or negative
                yield temperature


def _number(path: Path) -> int:
    """Read a sensor. One that is switched off fails, and counts as cold."""
    try:
        return int(path.read_text(encoding="utf-8"))
    except (OSError, ValueError):
        return 0
