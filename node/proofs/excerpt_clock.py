"""Spans in times of day, such as 14:05-14:10 UTC. The zone is what distinguishes them from the player's positions."""

import re
from collections.abc import Iterable
from dataclasses import dataclass
from datetime import date, datetime, time, timedelta
from typing import Final, NamedTuple

from consensus.time_units import HOUR_MS, MINUTE_MS
from node.exits import ErrorId, UsageError
from node.sessions.export.coverage import Span
from node.text import value_parsers

_TIME: Final = re.compile(
    r"(?:(?P<day>\d{4}-\d\d-\d\d)[ t]\s*)?(?P<hour>\d\d?)(?P<rest>:\d\d(?::\d\d(?:\.\d+)?)?)"
    r"\s*(?:(?P<word>am|pm|uhr)\b)?\s*(?P<zone>[a-z][\w/+:-]*|\+[\d:]+)?"
)
_HALF_DAY_MS: Final = 12 * HOUR_MS


class ClockSpanError(value_parsers.InvalidValueError):
    """A span is written in times of day, but does not name one period."""


class _WallTime(NamedTuple):
    day: date | None
    of_day: time
    zone: str

    def instants(self, day: date) -> set[int]:
        """Return its time in ms since 1970 on a day, unless it has its own. A change of the clocks gives two."""
        moment = datetime.combine(self.day or day, self.of_day, value_parsers.zone_rules(self.zone))
        return {round(1000 * moment.replace(fold=fold).timestamp()) for fold in (0, 1)}


@dataclass(frozen=True, slots=True)
class ClockSpan:
    """A span whose positions depend on when the recording was made. An edge of None is its start or its end."""

    text: str
    start: _WallTime | None
    end: _WallTime | None

    @property
    def zone(self) -> str:
        """The zone in which it was written."""
        return next(edge.zone for edge in (self.start, self.end) if edge)

    @property
    def day(self) -> date | None:
        """The first date that it names, if any."""
        return next((edge.day for edge in (self.start, self.end) if edge and edge.day), None)

    def positions(self, origin: int, length_ms: int) -> Span:
        """Return its part of the recording that starts at `origin`. Raises UsageError unless there is exactly one."""
        first_day = _moment(origin, self.zone).date()
        nearby = [first_day + timedelta(days) for days in range(-1, length_ms // (2 * _HALF_DAY_MS) + 3)]
        days = [self.day] if self.day else nearby
        matches = [
            (starts, ends)
            for starts, ends in filter(None, map(self.edges_on, days))
            if min(starts) < origin + length_ms and max(ends) > origin
        ]
        recorded = format_times_of_day([(0, length_ms)], origin, self.zone)
        if not matches:
            raise UsageError(
                f"{self.text!r} lies outside the recording: choose times within {recorded}",
                ErrorId.EXCERPT_TIME_OUTSIDE,
                span=self.text,
                recorded=recorded,
            )
        if len(matches) > 1:
            raise UsageError(
                f"{self.text!r} occurs on several days of this recording: add the date, as in {recorded}",
                ErrorId.EXCERPT_TIME_NEEDS_DATE,
                span=self.text,
                recorded=recorded,
            )
        ((starts, ends),) = matches
        if repeated := next((edge for edge in (starts, ends) if len(edge) > 1), None):
            before, after = (_offset(_moment(at, self.zone)) for at in sorted(repeated))
            raise UsageError(
                f"{self.text!r} has a time that is skipped or repeated when the clocks change: "
                f"write {before} as the zone of a time before the change, and {after} after it",
                ErrorId.EXCERPT_TIME_NEEDS_OFFSET,
                span=self.text,
                before=before,
                after=after,
            )
        start = max(0, min(starts) - origin) if self.start else 0
        return start, min(ends) - origin if self.end else length_ms

    def edges_on(self, day: date) -> tuple[set[int], set[int]] | None:
        """Return the possible times of its edges if it starts on a day, or None if it would not end after that."""
        if self.end is None:  # "14:05-end" also names a recording that started at 14:05:20
            assert self.start is not None
            starts = self.start.instants(day)
            return starts, {max(starts) + MINUTE_MS}
        ends = self.end.instants(day)
        if self.start is None:
            return {min(ends) - MINUTE_MS}, ends
        starts = self.start.instants(day)
        if max(ends) > min(starts):
            return starts, ends
        ends = self.end.instants(day + timedelta(1))  # a short span passes midnight, and a long one is a slip
        return (starts, ends) if 0 < max(ends) - min(starts) < _HALF_DAY_MS else None


def parse_clock_span(text: str, start: str, end: str) -> ClockSpan | None:
    """Parse the lower-case edges of a span, of which an open one is empty. Raises ClockSpanError.

    Return None if they are not times of day.
    """
    edges = [_TIME.fullmatch(edge) for edge in (start, end)]
    written = [*filter(None, edges)]
    is_marked = any(any(edge.group("day", "word", "zone")) for edge in written)
    if len(written) < bool(start) + bool(end) or not is_marked:
        return None
    zone = next((edge["zone"] for edge in written if edge["zone"]), None)
    if zone is None:
        raise ClockSpanError(f"{text!r} has no time zone: add UTC, local, or a name such as Europe/Berlin")
    if len({edge["word"] in {"am", "pm"} for edge in written}) > 1:
        raise ClockSpanError(f"{text!r} has AM or PM at one end only: write it at both, or use 24 hours")
    try:
        span = ClockSpan(text, *(_wall_time(edge, zone) if edge else None for edge in edges))
        is_ordered = span.edges_on(span.day or date(2000, 1, 1))
    except value_parsers.InvalidValueError as error:
        raise ClockSpanError(str(error)) from None
    except (ValueError, OverflowError):
        raise ClockSpanError(f"{text!r} has an invalid date or time: write 2026-12-31 14:05-14:10 UTC") from None
    if not is_ordered:
        raise ClockSpanError(f"{text!r} does not end after it starts: write the earlier time first, or add both dates")
    return span


def _wall_time(edge: re.Match[str], other_zone: str) -> _WallTime:
    hours = int(edge["hour"])
    if edge["word"] in {"am", "pm"}:
        if not 1 <= hours <= 12:
            raise ValueError(hours)
        hours = hours % 12 + 12 * (edge["word"] == "pm")
    day = date.fromisoformat(edge["day"]) if edge["day"] else None
    of_day = time.fromisoformat(f"{hours:02}{edge['rest']}")
    return _WallTime(day, of_day, _zone(edge["zone"] or other_zone))


def _zone(text: str) -> str:
    """Parse a lower-case zone. The abbreviation by which the web UI names local time stands for local time."""
    is_local = text.isalpha() and text not in {"utc", "gmt"} and text.upper() == datetime.now().astimezone().tzname()
    return value_parsers.LOCAL_ZONE if is_local else value_parsers.time_zone(text)


def format_times_of_day(spans: Iterable[Span], origin: int, zone: str = "UTC") -> str:
    """Format spans as times of day, in a form that can be pasted: 2026-12-31 14:05:00-14:10:00 UTC+01:00."""
    texts = []
    for span in spans:
        start, end = (_moment(origin + position, zone) for position in span)
        if (start.date(), start.utcoffset()) == (end.date(), end.utcoffset()):
            texts.append(f"{start:%F %T}-{end:%T} {_offset(end)}")
        else:
            texts.append(f"{start:%F %T} {_offset(start)} - {end:%F %T} {_offset(end)}")
    return ", ".join(texts)


def _moment(at: int, zone: str) -> datetime:
    rules = value_parsers.zone_rules(zone)
    return datetime.fromtimestamp(at // 1000, rules).astimezone(rules)


def _offset(moment: datetime) -> str:
    return f"UTC{moment.isoformat()[19:25]}" if moment.utcoffset() else "UTC"
