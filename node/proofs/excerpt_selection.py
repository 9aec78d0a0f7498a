"""The spans that an owner chooses for an excerpt, in the player's positions or in times of day."""

import re
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from node.exits import ErrorId, UsageError
from node.proofs.excerpt_clock import ClockSpan, parse_clock_span
from node.sessions.export.coverage import Span, subtract
from node.text import value_parsers
from node.text.console import clock
from node.text.request_fields import check_type

ChosenSpan = Span | ClockSpan
_SEPARATOR: Final = re.compile(r"\s*(?:-->|[-–—]|\.\.|\b(?:to|bis)\b)\s*")
_DECIMAL_COMMA: Final = re.compile(r"(?<=\d:\d\d),(?=\d{3}(?![\d:]|\.\d|\s*[smh]))")
"""The comma before the milliseconds of a subtitle's time, 00:01:12,500."""
_STARTS: Final = frozenset({"start", "anfang"})
_ENDS: Final = frozenset({"end", "ende"})
_OPEN_END: Final = 10**12
_SHORTEST_MS: Final = 1_000
"""A shorter span is a slip, or seconds given as milliseconds, which would disclose what was to be withheld."""


@dataclass(frozen=True, slots=True)
class ExcerptSelection:
    """The spans to disclose, each a start and an end in ms. Invalid spans raise UsageError."""

    include: tuple[ChosenSpan, ...] = ()
    """Disclose only these spans (default: the whole recording)."""
    withhold: tuple[ChosenSpan, ...] = ()
    """Leave these spans out, even where they are included."""
    from_admission: bool = False
    """Include everything from the first guest's admission on, with the guest's consent, name and rights."""

    def __post_init__(self) -> None:
        for name, spans in (("include", self.include), ("withhold", self.withhold)):
            check_type(name, spans, tuple)
            if not all(map(_is_span, spans)):
                raise UsageError(
                    f"{name} must list spans in whole milliseconds, each with its start first and at least a second "
                    "long: write ((0, 90_000),)",
                    ErrorId.INVALID_FIELD,
                    field=name,
                )

    @property
    def zone(self) -> str | None:
        """The zone of its first span in times of day, if it has one."""
        return next((span.zone for span in (*self.include, *self.withhold) if isinstance(span, ClockSpan)), None)

    def within(self, length_ms: int) -> tuple[Span, ...]:
        """Return the chosen times of a recording, in order. Raises UsageError, also for times of day."""
        if self.zone is not None:
            raise UsageError("times of day depend on the recording's start: use `locate` instead of `within`")
        return self.locate(0, length_ms).chosen

    def locate(self, origin: int, length_ms: int, admitted: int | None = None) -> "LocatedSelection":
        """Return its positions in a recording that starts at `origin`. Raises UsageError if a span lies outside.

        `admitted` is the time of the first admission, if there was one.
        """
        include, withhold = (
            tuple(_locate(span, origin, length_ms) for span in spans) for spans in (self.include, self.withhold)
        )
        if self.from_admission:
            if admitted is None:
                raise UsageError("no guest was admitted to this session: export all of it, or choose a span")
            include += ((max(0, admitted - origin), length_ms),)
        whole = ((0, length_ms),)
        chosen = subtract(whole, [*subtract(whole, include or whole), *withhold])
        if not chosen:
            raise UsageError("everything is withheld: include more, or withhold less", ErrorId.EXCERPT_ALL_WITHHELD)
        positions = [span for span in (*self.include, *self.withhold) if not isinstance(span, ClockSpan)]
        readings = tuple(filter(None, (_as_times_of_day(span, origin, length_ms) for span in positions)))
        return LocatedSelection(length_ms, include or whole, withhold, chosen, readings)


@dataclass(frozen=True, slots=True)
class LocatedSelection:
    """A selection as positions in one recording."""

    length_ms: int
    include: tuple[Span, ...]
    withhold: tuple[Span, ...]
    chosen: tuple[Span, ...]
    """The included times that are not withheld, in order."""
    other_readings: tuple[str, ...]
    """The spelling in times of day of each span of positions that would also fit as such."""


def _locate(span: ChosenSpan, origin: int, length_ms: int) -> Span:
    if isinstance(span, ClockSpan):
        return span.positions(origin, length_ms)
    if span[0] < length_ms:
        return span
    length = clock(length_ms / 1000)
    cause = f"a span starts at {clock(span[0] / 1000)}, but the recording ends at {length}"
    if reading := _as_times_of_day(span, origin, length_ms):
        raise UsageError(
            f"{cause}: for times of day, write '{reading}'",
            ErrorId.EXCERPT_BEYOND_END,
            length=length,
            times_of_day=reading,
        )
    raise UsageError(
        f"{cause}: use the times that the player shows, or times of day with their zone, as in '14:05-14:10 UTC'",
        ErrorId.EXCERPT_BEYOND_END,
        length=length,
        times_of_day="",
    )


def _as_times_of_day(span: Span, origin: int, length_ms: int) -> str | None:
    """Return a span with a zone added, if it then names a part of the recording."""
    start, end = map(format_position, span)
    for zone in ("UTC", value_parsers.LOCAL_ZONE):
        text = f"{start}-{'end' if span[1] == _OPEN_END else end} {zone}"
        with suppress(value_parsers.InvalidValueError, UsageError):
            if span[0] and _locate(parse_span(text), origin, length_ms):
                return text
    return None


def format_position(position: int) -> str:
    """Format a position exactly, so that it can be pasted into a span."""
    return clock(position // 1000) + f".{position % 1000:03}".rstrip("0").rstrip(".")


def split_spans(text: str) -> list[str]:
    """Split a list of spans at its commas and semicolons."""
    return [written.strip() for written in re.split("[,;]", _DECIMAL_COMMA.sub(".", text)) if written.strip()]


def parse_span(text: str) -> ChosenSpan:
    """Parse a span such as 10:00-12:00, 10m to 12m, 55:00-end or 14:05-14:10 UTC. Raises InvalidValueError."""
    plain = _DECIMAL_COMMA.sub(".", value_parsers.line(text).lower())
    splits = [(plain[: dash.start()], plain[dash.end() :]) for dash in _SEPARATOR.finditer(plain)]
    for first, last in filter(all, splits):  # dates and zones contain dashes too
        word, _, zone = last.partition(" ")
        edges = (f"{first} {zone}".strip(), "") if word in _ENDS else ("" if first in _STARTS else first, last)
        if span := parse_clock_span(text, *edges):
            return span
    if len(splits) != 1 or not all(splits[0]):
        raise value_parsers.InvalidValueError(
            f"{text!r} is not a span: write 10:00-12:00, 55:00-end or, for times of day, 14:05-14:10 UTC"
        )
    start, end = map(_position, splits[0])
    if start >= end:
        raise value_parsers.InvalidValueError(
            f"{text!r} does not end after it starts: write the earlier time first, or add a zone to times of day"
        )
    if end - start < _SHORTEST_MS:
        raise value_parsers.InvalidValueError(f"{text!r} is shorter than a second: choose a longer span")
    return start, end


def _position(text: str) -> int:
    if text in _ENDS:
        return _OPEN_END
    if text in _STARTS or re.fullmatch(r"0[0:.]*[smh]?", text):
        return 0
    if re.fullmatch(r"[\d.,]+", text):  # taking minutes for seconds would disclose what was to be withheld
        raise value_parsers.InvalidValueError(f"{text!r} could be seconds or minutes: write a time like 10:00 or 90s")
    return round(1000 * value_parsers.duration(text))


def _is_span(span: object) -> bool:
    match span:
        case (int(start), int(end)):
            return 0 <= start <= end - _SHORTEST_MS
        case _:
            return isinstance(span, ClockSpan)
