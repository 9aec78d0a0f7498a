"""Estimates a guest's round trip and rate from the acknowledgements of frames, without I/O.

A frame's delay is the round trip of the empty link, plus its own passage, plus its wait behind earlier frames. The
least delay so far stands for the first of these, so whatever exceeds it is taken for a queue. That needs one sample
from an empty link, and on a moving screen the frames may never leave it empty. Two other samples therefore count:

- The guest's answer to the welcome, which no frame precedes.
- A probe. When every frame has been late for a long time, either a queue stands or the path has become longer, and
  the delays look the same. The sender then lets the link run empty, and the next delay replaces the least one.

The ideas are those of CoDel (RFC 8289) for a standing queue, and of BBR's ProbeRTT for the probe.
"""

from collections import deque
from math import inf
from typing import Final, NamedTuple

UNKNOWN_S: Final = 9.0
"""The round trip before the first sample, which is longer than that of any usable circuit."""
CREEP: Final = 1.002
"""The growth of the round trip with each frame, which follows a change that is too small to cause a probe."""
QUEUE_S: Final = 0.15
"""How much longer than the round trip a frame may take before it counts as late."""
STANDING_S: Final = 1.0
"""How long all frames must be late for a standing queue. Those that waited out a stall arrive together."""
PROBE_S: Final = 2.5
"""How long all frames must be late for a probe. Since STANDING_S they were small, which would have drained a queue."""
SAMPLE_BYTES: Final = 20_000
"""The size from which a frame's delay says more about the link's rate than about its jitter."""
RATE_SAMPLES: Final = 4


class _Passage(NamedTuple):
    """A large frame's size, and the seconds until its acknowledgement from its sending and from the previous one."""

    size: int
    since_sent: float
    since_previous: float
    round_trip: float
    """The estimate at that time. A shorter one since is more exact, but a longer one belongs to another path."""


class LinkEstimate:
    """What is known about the connection to one guest. Times are seconds on a monotonic clock."""

    def __init__(self) -> None:
        self.round_trip = UNKNOWN_S
        self.mean = 0.0
        self.spread = 0.0
        """The moving average of the frames' delays, which is 0 before the first, and their deviation from it."""
        self._acknowledged_at = 0.0
        self._late_since = inf
        self._passages = deque[_Passage](maxlen=RATE_SAMPLES)

    @property
    def rate(self) -> float:
        """The best rate at which a recent large frame has passed, in bytes per second. Infinite until one has."""
        return max(map(self._rate_of, self._passages), default=inf)

    @property
    def has_standing_queue(self) -> bool:
        """Whether the frames have been late for longer than jitter or a single large frame explains."""
        return self._acknowledged_at - self._late_since >= STANDING_S

    @property
    def needs_probe(self) -> bool:
        """Whether the round trip must be measured again on an empty link."""
        return self._acknowledged_at - self._late_since >= PROBE_S

    def note_answer(self, took: float) -> None:
        """Note how long the guest took to answer a message. The round trip is no longer than that."""
        self.round_trip = min(self.round_trip, took)

    def note_frame(self, now: float, took: float, size: int, *, is_probe: bool) -> None:
        """Note the acknowledgement of a frame that was sent `took` seconds ago."""
        self.round_trip = took if is_probe else min(self.round_trip * CREEP, took)
        self.mean += (took - self.mean) / 8 if self.mean else took  # TCP's weights (RFC 6298)
        self.spread += (abs(took - self.mean) - self.spread) / 4
        if size >= SAMPLE_BYTES and not is_probe:
            self._passages.append(_Passage(size, took, now - self._acknowledged_at, self.round_trip))
        # A standing queue must shrink by half, or the smaller frames alone would seem to have ended it.
        is_late = took > self.round_trip + (QUEUE_S / 2 if self.has_standing_queue else QUEUE_S)
        self._late_since = min(self._late_since, now) if is_late else inf
        self._acknowledged_at = now

    def _rate_of(self, passage: _Passage) -> float:
        # A frame that waited behind another began to pass only when that one had, as the acknowledgements show.
        round_trip = min(self.round_trip, passage.round_trip)
        passing_s = min(passage.since_sent - round_trip, passage.since_previous)
        return passage.size / max(1e-6, passing_s)
