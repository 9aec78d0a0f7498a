"""The times that an excerpt covers, as its preview and its verdict state them."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Final

from node.text.console import clock
from pipeline.stream import Stream

Span = tuple[int, int]
"""A start and an end, in ms from the player's position 0:00."""
_BESIDE_PICTURE: Final = {Stream.SOUND: "sound", Stream.AUDIT: "audit trail"}


@dataclass(frozen=True, slots=True)
class ExcerptCoverage:
    """What an excerpt discloses of each of a recording's streams."""

    length_ms: int
    """The length of the whole recording."""
    disclosed: Mapping[Stream, tuple[Span, ...]]
    not_proven: tuple[str, ...]
    origin: int
    """The time of position 0:00, in ms since 1970."""
    withheld_by_stream: Mapping[Stream, tuple[Span, ...]]
    """The times that are left out of each stream, other than the `unprovable` ones."""
    unprovable: tuple[Span, ...]
    """The last seconds before a crash, which no excerpt can contain."""

    @property
    def withheld(self) -> tuple[Span, ...]:
        """The times without a picture."""
        return subtract([(0, self.length_ms)], self.disclosed[Stream.VIDEO])

    @property
    def shortfalls(self) -> dict[Stream, int | None]:
        """For each stream that is withheld beside a disclosed picture: how many seconds, or None if it has no part."""
        shortfalls = dict[Stream, int | None]()
        for stream in _BESIDE_PICTURE:
            missing = intersect(self.withheld_by_stream.get(stream, ()), self.disclosed[Stream.VIDEO])
            if seconds := -(sum(start - end for start, end in missing) // 1000):
                shortfalls[stream] = seconds if self.disclosed[stream] else None
        return shortfalls

    @property
    def headline(self) -> str:
        """A summary, such as "Excerpt: 10:00 to 12:00 of 58:00 (2 s less sound, no audit trail)"."""
        picture = f"Excerpt: {format_spans(self.disclosed[Stream.VIDEO])} of {clock(self.length_ms / 1000)}"
        others = ", ".join(
            f"{seconds} s less {_BESIDE_PICTURE[stream]}" if seconds else f"no {_BESIDE_PICTURE[stream]}"
            for stream, seconds in self.shortfalls.items()
        )
        return f"{picture} ({others})" if others else picture

    def to_json(self) -> dict[str, object]:
        """Return the field `excerpt` of a command's JSON."""
        return {
            "length_ms": self.length_ms,
            "origin": self.origin,
            "disclosed": {stream.name.lower(): spans for stream, spans in self.disclosed.items()},
            "withheld": self.withheld,
            "withheld_by_stream": {stream.name.lower(): spans for stream, spans in self.withheld_by_stream.items()},
            "unprovable": self.unprovable,
        }


def subtract(spans: Iterable[Span], removed: Iterable[Span]) -> tuple[Span, ...]:
    """Return the parts of `spans` that lie in none of `removed`."""
    for first, last in removed:
        sides = (side for start, end in spans for side in ((start, min(end, first)), (max(start, last), end)))
        spans = [(start, end) for start, end in sides if start < end]
    return tuple(spans)


def intersect(spans: Iterable[Span], others: Iterable[Span]) -> tuple[Span, ...]:
    """Return the parts of `spans` that lie in one of `others`."""
    listed = tuple(spans)
    return subtract(listed, subtract(listed, others))


def format_spans(spans: Iterable[Span]) -> str:
    """Format spans as the player shows their times."""
    return ", ".join(f"{clock(start / 1000)} to {clock(end / 1000)}" for start, end in spans) or "nothing"
