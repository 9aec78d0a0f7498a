"""The spans that an owner chooses for an excerpt, in the player's times."""

import re
from dataclasses import dataclass
from typing import Final

from node.exits import ErrorId, UsageError
from node.sessions.export.coverage import Span, subtract
from node.text import value_parsers
from node.text.console import clock
from node.text.request_fields import check_type

_OPEN_END: Final = 10**12
_SHORTEST_MS: Final = 1_000
"""A shorter span is a slip, or seconds given as milliseconds, which would disclose what was to be withheld."""


@dataclass(frozen=True, slots=True)
class ExcerptSelection:
    """The spans to disclose, each a start and an end in ms. Invalid spans raise UsageError."""

    include: tuple[Span, ...] = ()
    """Disclose only these spans (default: the whole recording)."""
    withhold: tuple[Span, ...] = ()
    """Leave these spans out, even where they are included."""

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

    def within(self, length_ms: int) -> tuple[Span, ...]:
        """Return the chosen times of a recording, in order. Raises UsageError if a span lies outside it."""
        for start, _ in (*self.include, *self.withhold):
            if start >= length_ms:
                raise UsageError(
                    f"a span starts at {clock(start / 1000)}, but the recording ends at {clock(length_ms / 1000)}: "
                    "use the times that the player shows",
                    ErrorId.EXCERPT_BEYOND_END,
                    length=clock(length_ms / 1000),
                )
        whole = [(0, length_ms)]
        chosen = subtract(whole, [*subtract(whole, self.include or whole), *self.withhold])
        if not chosen:
            raise UsageError("everything is withheld: include more, or withhold less", ErrorId.EXCERPT_ALL_WITHHELD)
        return chosen


def split_spans(text: str) -> list[str]:
    """Split a list of spans at its commas and semicolons."""
    return [written.strip() for written in re.split("[,;]", text) if written.strip()]


def parse_span(text: str) -> Span:
    """Parse a span such as 10:00-12:00, 10m to 12m or 55:00-end. Raises InvalidValueError."""
    times = re.split(r"\s*(?:[-–—]|\.\.|\b(?:to|bis)\b)\s*", value_parsers.line(text).lower())
    if len(times) != 2 or not all(times):
        raise value_parsers.InvalidValueError(f"{text!r} is not a span: write 10:00-12:00 or 55:00-end")
    start, end = map(_position, times)
    if start >= end:
        raise value_parsers.InvalidValueError(f"{text!r} does not end after it starts: write the earlier time first")
    if end - start < _SHORTEST_MS:
        raise value_parsers.InvalidValueError(f"{text!r} is shorter than a second: choose a longer span")
    return start, end


def _position(text: str) -> int:
    if text == "end":
        return _OPEN_END
    if re.fullmatch(r"start|0[0:.]*[smh]?", text):
        return 0
    if re.fullmatch(r"[\d.,]+", text):  # taking minutes for seconds would disclose what was to be withheld
        raise value_parsers.InvalidValueError(f"{text!r} could be seconds or minutes: write a time like 10:00 or 90s")
    return round(1000 * value_parsers.duration(text))


def _is_span(span: object) -> bool:
    match span:
        case (int(start), int(end)):
            return 0 <= start <= end - _SHORTEST_MS
        case _:
            return False
