"""The daily and weekly hours in which a computer is switched on. Scenarios and forecasts all take them from here.

A schedule has one byte per minute from the start of a simulation, which is 1 while the computer is on.
"""

import re
from argparse import ArgumentTypeError
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from functools import lru_cache
from typing import Final

from netsim.engine.fault_types import Hours
from netsim.engine.world import EPOCH
from node.sharing.policies.policy_hours import read_hours
from node.text.value_parsers import time_zone, zone_rules

MINUTE_MS: Final = 60_000
DAY: Final = 24 * 60
"""One day in minutes."""
ALWAYS: Final = "00:00-24:00"


def read_week(hours: object, zone: str = "UTC") -> bytes:
    """Return the schedule of a week, with the zone's offset at the start of a simulation. Raise ValueError."""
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
    week = bytearray(7 * DAY)
    for window in windows:
        for day in (day for day in range(7) if window.days >> day & 1):
            for minute in range((window.end - window.first) % DAY or DAY):
                week[(day * DAY + window.first + minute - start) % len(week)] = 1
    return bytes(week)


def format_hours(first_hour: int, length: int, days: str = "") -> str:
    """Return the text for `length` hours from a full hour on, on some days such as "Mon-Fri" or else daily."""
    span = f"{first_hour % 24:02}:00-{(first_hour + length) % 24:02}:00" if length < 24 else ALWAYS
    return f"{days} {span}".strip()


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


def slots_on(fault: Hours, slot_ms: int, slots: int) -> bytearray:
    """Return one byte per slot, which is 1 if some hours leave their nodes on at the start of that slot."""
    on = bytearray(b"\1" * slots)
    for start, end in off_times(fault):
        first, last = (min(slots, -(-at // slot_ms)) for at in (start, end))
        on[first:last] = bytes(last - first)
    return on
