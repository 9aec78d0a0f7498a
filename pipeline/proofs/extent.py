"""A recording's length and gaps, as every output states them. page/trail.mjs and lucid_check.py have the same rules.

The texts of an exhibit depend on these functions, so a change of their results is a new version of that format.
"""

from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

from pipeline.proofs import wording
from pipeline.proofs.manifest import Chunk, GapNote, Opening, first_frame_time
from pipeline.stream import Stream

WAIT_REASONS: Final = frozenset({wording.AWAITING_GUEST, f"{wording.AWAITING_GUEST}; {wording.STARTING}"})


class JoinedGap(NamedTuple):
    """One interruption, such as a pause, which leaves a gap in each of several streams."""

    streams: tuple[Stream, ...]
    first: int
    last: int
    reason: str


def recorded_ms(opening: Opening, chunks: Sequence[Chunk], ended: int) -> int:
    """Return a recording's length: from position 0:00, its first picture or sound, to its end."""
    return max(0, ended - first_frame_time(opening, chunks))


def is_wait(gap: GapNote) -> bool:
    """Return whether a gap is only the wait for the first guest, which interrupts nothing."""
    return gap.reason in WAIT_REASONS


def waited_ms(gaps: Iterable[GapNote]) -> int:
    """Return how long a recording waited for its first guest, or 0 if it started at once."""
    return max((gap.last - gap.first for gap in gaps if is_wait(gap)), default=0)


def joined_gaps(gaps: Iterable[GapNote]) -> list[JoinedGap]:
    """Return the interruptions in order, without the wait for the first guest.

    Gaps of different streams are joined if they overlap and their first reasons agree. A stream may add why it was slow
    to resume.
    """
    joined = list[JoinedGap]()
    latest = dict[str, int]()
    for gap in sorted((gap for gap in gaps if not is_wait(gap)), key=lambda gap: gap.first):
        cause = gap.reason.partition("; ")[0]
        earlier = joined[latest[cause]] if cause in latest else None
        if earlier is not None and gap.first <= earlier.last and gap.stream not in earlier.streams:
            streams = tuple(sorted((*earlier.streams, gap.stream)))
            joined[latest[cause]] = earlier._replace(streams=streams, last=max(earlier.last, gap.last))
        else:
            latest[cause] = len(joined)
            joined.append(JoinedGap((gap.stream,), gap.first, gap.last, gap.reason))
    return joined
