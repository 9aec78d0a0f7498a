"""A recording's audit trail as the player shows it: searched as a whole, and shown one page at a time."""

import json
from collections.abc import Iterable, Iterator
from typing import Any, Final, NamedTuple

PAGE_EVENTS: Final = 5_000


class TrailPage(NamedTuple):
    """One page of the events that match a search."""

    events: list[dict[str, Any]]
    first: int
    """How many matching events come before this page."""
    matching: int
    total: int

    @property
    def earlier(self) -> int | None:
        """The index of the first event on the previous page, if there is such a page."""
        return max(0, min(self.first, self.matching) - PAGE_EVENTS) if self.first else None

    @property
    def later(self) -> int | None:
        """The index of the first event on the next page, if there is such a page."""
        after = self.first + PAGE_EVENTS
        return after if after < self.matching else None


def trail_page(chunks: Iterable[bytes], zero: int, first: int, search: str) -> TrailPage:
    """Read a trail one chunk at a time; `zero` is the time of the first frame, from which each event's seconds
    count.
    """
    events = list[dict[str, Any]]()
    matching = 0
    total = 0
    wanted = search.casefold()
    for line in _lines(chunks):
        total += 1
        if wanted and wanted not in "{kind} {said}".format(**_event(line, zero)).casefold():
            continue
        if first <= matching < first + PAGE_EVENTS:
            events.append(_event(line, zero))
        matching += 1
    return TrailPage(events, first, matching, total)


def _lines(chunks: Iterable[bytes]) -> Iterator[bytes]:
    rest = b""
    for chunk in chunks:
        *lines, rest = (rest + chunk).split(b"\n")
        yield from lines


def _event(line: bytes, zero: int) -> dict[str, Any]:
    event = json.loads(line)
    at = event.pop("t")
    kind = event.pop("k")
    details = " · ".join(f"{name} {_plain(value)}" for name, value in event.items() if name != "w")
    return {"at": at, "second": max(0, at - zero) / 1000, "kind": kind, "said": details}


def _plain(value: Any) -> str:
    """Format an event's value for display."""
    return ", ".join(f"{name} {count}" for name, count in value.items()) if isinstance(value, dict) else str(value)
