"""The first guest's admission, and the parts of the audit trail that an excerpt from that moment keeps.

The trail can be cut only every ten seconds, so the events of an admission share their parts with earlier ones. A part
with an earlier window title or file name is never kept.
"""

import json
from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from typing import Any, Final, NamedTuple

from node.exits import CommandError
from node.proofs.excerpt_cuts import TrailPart
from node.sessions.export.coverage import Span, intersect
from node.sessions.export.playback import Recording
from pipeline.proofs.manifest import first_frame_time
from pipeline.sealing.restore import DamagedChunkError
from pipeline.stream import Stream

_ADMISSIONS: Final = frozenset({"admit", "guest"})
_ENTRY: Final = _ADMISSIONS.union({"arrive", "wait", "name", "again", "allow", "deny"})
"""The kinds of events that belong to an admission, with the consent, the name and the rights."""
_ACTIVITY: Final = frozenset({"key", "button", "focus", "clipboard", "program", "chat"})
_NOTABLE_MS: Final = 2_000
"""A guest who is already waiting needs this long to connect to a recording that starts for them."""


class _Event(NamedTuple):
    offset: int
    at: int
    kind: str
    fields: dict[str, Any]


class AdmissionTrail(NamedTuple):
    """The ranges of the trail to disclose, and how they fall short of the admission and nothing else."""

    ranges: tuple[tuple[int, int], ...]
    has_earlier_activity: bool
    is_incomplete: bool


def admission_time(trail: Iterable[bytes]) -> int | None:
    """Return when the first guest was admitted, in ms since 1970, given the audit trail's chunks."""
    return next((event.at for event in _events(trail) if event.kind in _ADMISSIONS), None)


def recorded_before(admitted: int | None, origin: int) -> int:
    """Return how many ms were recorded before an admission, or 0 if that is not worth mentioning."""
    return admitted - origin if admitted is not None and admitted - origin >= _NOTABLE_MS else 0


def recorded_before_guest(recording: Recording) -> int:
    """Return `recorded_before` for a recording. A trail that cannot be read gives 0. Blocks."""
    if Stream.AUDIT in recording.opening.streams:
        with suppress(DamagedChunkError, CommandError):  # exporting or verifying the chunk reports it
            origin = first_frame_time(recording.opening, recording.chunks)
            return recorded_before(admission_time(trail_chunks(recording)), origin)
    return 0


def trail_chunks(recording: Recording) -> Iterator[bytes]:
    """Yield the chunks of the audit trail, with their padding."""
    return (recording.decrypt_chunk(each) for each in recording.chunks if each.stream is Stream.AUDIT and each.plain)


def add_admission(
    trail: Iterable[bytes],
    parts: Iterable[TrailPart],
    ranges: Sequence[tuple[int, int]],
    wait: Span,
    withheld: Sequence[Span],
) -> AdmissionTrail:
    """Add the admission to the ranges of a trail. `wait` lasts from it to the first picture, in ms since 1970."""
    admitted, pictured = wait
    events = [each for each in _events(trail) if each.at < admitted or (each.at <= pictured and each.kind in _ENTRY)]
    needed = {event.offset for event in events if event.kind in _ENTRY}
    offsets = [event.offset for event in events]
    merged = list[tuple[int, int]]()
    has_activity = False
    for part in parts:
        inside = events[bisect_left(offsets, part.start) : bisect_left(offsets, part.stop)]
        if not intersect([(part.start, part.stop)], ranges):
            is_wanted = part.last > admitted or any(event.offset in needed for event in inside)
            is_private = intersect([(part.first, part.last)], withheld) or any(map(_names_content, inside))
            if part.first >= pictured or not is_wanted or is_private:
                continue
            has_activity |= any(event.kind in _ACTIVITY for event in inside)
        needed -= {event.offset for event in inside}
        is_adjacent = merged and merged[-1][1] == part.follows
        merged.append((merged.pop()[0] if is_adjacent else part.start, part.stop))
    return AdmissionTrail(tuple(merged), has_activity, bool(needed))


def _names_content(event: _Event) -> bool:
    return bool(event.fields.get("title") or event.fields.get("path"))


def _events(trail: Iterable[bytes]) -> Iterator[_Event]:
    end = 0
    for chunk in trail:
        for line in chunk.splitlines(keepends=True):
            end += len(line)
            with suppress(ValueError, RecursionError):
                match json.loads(line):
                    case {"t": int(at), "k": str(kind)} as fields:
                        yield _Event(end - len(line.lstrip()), at, kind, fields)
                    case _:
                        pass
