"""The player's timeline: activity, guests and marks at a fixed resolution, whatever the length of the session."""

import math
import re
from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass
from itertools import pairwise
from typing import Final, NamedTuple

from pipeline.video.playback import SeekableMovie
from pipeline.video.samples import MS, rescale

WIDTH: Final = 400
"""The width of a lane in its SVG's units, each of which is one bucket of time."""
HEIGHT: Final = 20
MARKS: Final = 100
"""The number of places for marks in a lane. Events in the same place share a mark."""
GUEST_LANES_MAX: Final = 4
"""The number of guests with a lane of their own. All later guests share one more."""
STILL_BYTES: Final = 400
"""A frame up to this size shows little more than a blinking cursor or a clock."""
KEYFRAME_TOLERANCE: Final = 0.1
"""The share by which the sizes of two keyframes of the same picture may differ."""
IDLE_S: Final = 5
"""The shortest stretch that is skipped."""
MARGIN_S: Final = 2
"""The time before and after any activity that is not skipped."""

Span = tuple[int, int]


@dataclass(frozen=True, slots=True)
class VideoPeriod:
    """The time that a video covers."""

    origin: int
    """The time of its first frame, in ms."""
    seconds: float

    def second(self, at: int) -> float:
        """Convert a time to the position in the video that is closest to it."""
        return min(max(0, at - self.origin) / MS, self.seconds)

    def x(self, second: float) -> int:
        """Return the bucket of a position in the video."""
        return min(WIDTH - 1, int(WIDTH * second / self.seconds))

    def mark_of(self, at: int) -> int:
        """Return the number of the mark that stands for a time."""
        return self.x(self.second(at)) * MARKS // WIDTH

    def spans(self, times: Iterable[Span]) -> list[Span]:
        """Merge spans of time into runs of buckets, as first bucket and width. No span is too short to be seen."""
        covered = bytearray(WIDTH)
        for first, last in times:
            left, right = self.x(self.second(first)), self.x(self.second(max(first, last))) + 1
            covered[left:right] = b"\1" * (right - left)
        return [(run.start(), len(run[0])) for run in re.finditer(b"\1+", covered)]

    def position_spans(self, positions: Iterable[Span]) -> list[Span]:
        """Return `spans` for positions in the video, in ms."""
        return self.spans((self.origin + first, self.origin + last) for first, last in positions)

    def outline(self, amounts: Mapping[int, int]) -> str:
        """Return the SVG path of a bar chart of amounts by second. Its scale is a square root, so small ones show."""
        buckets = [0] * WIDTH
        for second, amount in amounts.items():
            left = self.x(second)
            for x in range(left, max(left + 1, min(WIDTH, int(WIDTH * (second + 1) / self.seconds)))):
                buckets[x] += max(0, amount)
        highest = max(1, *buckets)
        tops = [HEIGHT - math.ceil(HEIGHT * math.sqrt(amount / highest)) for amount in buckets]
        steps = [f"H{x}V{top}" for x, (before, top) in enumerate(pairwise([HEIGHT, *tops])) if top != before]
        return f"M0 {HEIGHT}{''.join(steps)}H{WIDTH}V{HEIGHT}Z"


class Mark(NamedTuple):
    """A point on the timeline, with the first of its events and the number of further ones."""

    x: int
    second: float
    text: str
    more: int = 0


class GuestPresence:
    """The times at which each guest was connected."""

    def __init__(self, period: VideoPeriod) -> None:
        self._period = period
        self._visits = dict[str, list[Span]]()
        self._connected = dict[str, list[int]]()

    def join(self, node: str, at: int) -> None:
        """Note a connection. A guest who reconnects may briefly have two."""
        self._visits.setdefault(node, [])
        self._connected.setdefault(node, []).append(at)

    def leave(self, node: str, at: int) -> None:
        """Note the end of a guest's oldest connection."""
        if self._connected.get(node):
            self._visits[node].append((self._connected[node].pop(0), at))

    def lanes(self) -> list[tuple[list[str], list[Span]]]:
        """Return each lane's guests and the runs of buckets in which they were present, in order of arrival."""
        end = self._period.origin + math.ceil(self._period.seconds * MS)
        visits = {node: [*ended, *((at, end) for at in self._connected[node])] for node, ended in self._visits.items()}
        nodes = [*visits]
        groups = [*([node] for node in nodes[:GUEST_LANES_MAX]), nodes[GUEST_LANES_MAX:]]
        return [
            (group, self._period.spans(span for node in group for span in visits[node])) for group in groups if group
        ]


def screen_changes(movie: SeekableMovie) -> Counter[int]:
    """Estimate how much the screen changes in each second of a video, from the sizes of its frames alone.

    A keyframe is large even if nothing has changed, so only its difference from the previous one counts.
    """
    samples, delay = movie.video_samples()
    sizes = samples.sizes[:]
    for earlier, key in pairwise(samples.keys):
        difference = abs(samples.sizes[key] - samples.sizes[earlier])
        sizes[key] = difference if difference > KEYFRAME_TOLERANCE * samples.sizes[earlier] else 0
    if samples.keys:
        sizes[samples.keys[0]] = min(sizes[samples.keys[0]], STILL_BYTES + 1)  # it would dwarf all changes
    shift = round((delay - rescale(samples.begins, samples.scale, MS)) / MS)
    changes = Counter[int]()
    for second, (first, after) in zip(samples.seconds, pairwise([*samples.chunks, len(sizes)]), strict=True):
        if max(sizes[first:after], default=0) > STILL_BYTES:
            changes[max(0, second + shift)] += sum(sizes[first:after])
    return changes


def idle_spans(busy: Collection[int], seconds: float) -> list[Span]:
    """Return the stretches of a video that can be skipped, given the seconds in which something happens."""
    edges = sorted({0, int(seconds), *busy})
    spans = [(before + 1 + MARGIN_S, after - MARGIN_S) for before, after in pairwise(edges)]
    return [(first, last) for first, last in spans if last - first >= IDLE_S]
