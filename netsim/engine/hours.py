"""The daily and weekly hours in which a computer is switched on. Scenarios and forecasts all take them from here.

A schedule has one byte per minute from the start of a simulation, which is 1 while the computer is on.
"""

import re
from argparse import ArgumentTypeError
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from functools import lru_cache
from typing import Final

from consensus.time_units import DAY_MINUTES, MINUTE_MS
from netsim.engine.fault_types import Hours
from netsim.engine.world import EPOCH

ALWAYS: Final = "00:00-24:00"


def read_week(hours: object, zone: str = "UTC") -> bytes:
    """Return the schedule of a week, with the zone's offset at the start of a simulation. Raise ValueError."""
    # These need compiled packages, and the rest of the engine is compared on interpreters that have none.
    from node.sharing.policies.policy_hours import read_hours
    from node.text.value_parsers import time_zone, zone_rules

    try:
        windows = read_hours(hours)
    except ValueError as error:
        raise ValueError(f"hours: {error}".replace("`clock`", "time_zone")) from error
    if not windows:
        raise ValueError('hours is empty: write hours such as "08:00-23:00", or remove the line for nodes that stay on')
    try:
        local = datetime.fromtimestamp(EPOCH / 1_000, UTC).astimezone(zone_rules(time_zone(zone)))
    except ArgumentTypeError as error:
        raise ValueError(str(error)) from error
    start = timedelta(days=local.weekday(), hours=local.hour, minutes=local.minute) // timedelta(minutes=1)
    week = bytearray(7 * DAY_MINUTES)
    for window in windows:
        for day in (day for day in range(7) if window.days >> day & 1):
            for minute in range((window.end - window.first) % DAY_MINUTES or DAY_MINUTES):
                week[(day * DAY_MINUTES + window.first + minute - start) % len(week)] = 1
    return bytes(week)


def format_hours(first_minute: int, minutes: int, days: str = "daily") -> str:
    """Return the text for a part of the day on some days, such as "Mon-Fri"."""
    first, end = (f"{minute // 60 % 24:02}:{minute % 60:02}" for minute in (first_minute, first_minute + minutes))
    return f"{days} {first}-{end}"


def gaps(schedule: bytes | bytearray) -> Iterator[tuple[int, int]]:
    """Yield the start and end in milliseconds of each time for which a schedule is off."""
    return ((gap.start() * MINUTE_MS, gap.end() * MINUTE_MS) for gap in re.finditer(b"\0+", schedule))


@lru_cache(maxsize=256)
def off_times(fault: Hours) -> tuple[tuple[int, int], ...]:
    """Return the start and end in milliseconds of each time for which some hours keep their nodes off."""
    week = read_week(fault.hours, fault.time_zone)
    weeks = -(-fault.until // (len(week) * MINUTE_MS))
    clipped = ((max(start, fault.at), min(end, fault.until)) for start, end in gaps(week * weeks))
    return tuple((start, end) for start, end in clipped if start < end)


def schedule_of(fault: Hours, minutes: int) -> bytearray:
    """Return the schedule that some hours give their nodes."""
    on = bytearray(b"\1" * minutes)
    for start, end in off_times(fault):
        first, last = (min(minutes, at // MINUTE_MS) for at in (start, end))
        on[first:last] = bytes(last - first)
    return on
