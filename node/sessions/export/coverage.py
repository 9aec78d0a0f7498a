"""The times that an excerpt covers, as its preview and its verdict state them."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from node.text.console import clock
from pipeline.stream import Stream

Span = tuple[int, int]
"""A start and an end, in ms from the player's position 0:00."""


@dataclass(frozen=True, slots=True)
class ExcerptCoverage:
    """What an excerpt discloses of each of a recording's streams."""

    length_ms: int
    """The length of the whole recording."""
    disclosed: Mapping[Stream, tuple[Span, ...]]
    not_proven: tuple[str, ...]

    @property
    def withheld(self) -> tuple[Span, ...]:
        """The times without a picture."""
        return subtract([(0, self.length_ms)], self.disclosed[Stream.VIDEO])

    @property
    def headline(self) -> str:
        """A summary, such as "Excerpt: 10:00 to 12:00 of 58:00"."""
        return f"Excerpt: {format_spans(self.disclosed[Stream.VIDEO])} of {clock(self.length_ms / 1000)}"

    def to_json(self) -> dict[str, object]:
        """Return the field `excerpt` of a command's JSON."""
        disclosed = {stream.name.lower(): spans for stream, spans in self.disclosed.items()}
        return {"length_ms": self.length_ms, "disclosed": disclosed, "withheld": self.withheld}


def subtract(spans: Iterable[Span], removed: Iterable[Span]) -> tuple[Span, ...]:
    """Return the parts of `spans` that lie in none of `removed`."""
    for first, last in removed:
        sides = (side for start, end in spans for side in ((start, min(end, first)), (max(start, last), end)))
        spans = [(start, end) for start, end in sides if start < end]
    return tuple(spans)


def format_spans(spans: Iterable[Span]) -> str:
    """Format spans as the player shows their times."""
    return ", ".join(f"{clock(start / 1000)} to {clock(end / 1000)}" for start, end in spans) or "nothing"
