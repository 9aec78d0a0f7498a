"""Decides which frames a guest gets and when, without I/O.

    offer ──→ waiting ── take ──→ in flight ── acknowledge
                 └─ too old: dropped, and the guest continues with a keyframe

A viewer may discard frames without acknowledging them when a new segment replaces its decoder. A segment header is
therefore sent only together with its keyframe, whose acknowledgement covers every earlier frame.
"""

from collections import deque
from math import inf
from typing import Final, NamedTuple

from pipeline.video.boxes import picture_of
from pipeline.video.tiles import payloads

BEHIND_S: Final = 0.3
"""How much longer than the best round trip a frame may be in flight before the next ones wait."""
QUEUE_S: Final = 0.15
"""How much more than a round trip's worth of frames may be under way before the link counts as congested."""
LOST_S: Final = 1.5
"""The age at which waiting frames are dropped, unless that would gain nothing."""
TILES_BYTES: Final = 4_000
"""The size from which a frame that consists mostly of tiles counts as part of a burst."""
RETRY_S: Final = 15.0
"""After this long without an acknowledgement another keyframe is sent, in case the viewer lost a frame."""
HEAVY_BYTES: Final = 40_000
"""The size of a keyframe or a full-screen change. It takes longer, so the frames behind it do not count as late."""
RATE: Final = 125_000
"""Bytes per second that any usable connection carries."""
SAMPLE_BYTES: Final = 20_000
"""The size from which a frame's delay says more about the link's rate than about its jitter."""
RATE_SAMPLES: Final = 4


class OutgoingFrame(NamedTuple):
    """A video frame for a guest, and the MP4 header that must precede it after an encoder restart."""

    epoch: bytes
    number: int
    data: bytes


class _Waiting(NamedTuple):
    at: float
    frame: OutgoingFrame
    is_tiles: bool


class _InFlight(NamedTuple):
    at: float
    size: int


class _Passage(NamedTuple):
    """A large frame's size, and the seconds until its acknowledgement from its sending and from the previous one."""

    size: int
    since_sent: float
    since_previous: float


class FramePacer:
    """The frame queue of one guest. Times are seconds on a monotonic clock."""

    def __init__(self) -> None:
        self._waiting = deque[_Waiting]()
        self._in_flight = dict[int, _InFlight]()
        self._needs_key = self._needs_epoch = True
        self._sent_at = self._cleared_at = 0.0
        """When the last frame was sent, and when the last heavy frame was acknowledged."""
        self._key_bytes = 0
        self._best = 9.0
        self._mean = 0.0
        self._spread = 0.0
        self._acknowledged_at = 0.0
        self._passages = deque[_Passage](maxlen=RATE_SAMPLES)

    @property
    def round_trip_ms(self) -> int:
        """The best recent time from here to the guest's screen and back; 0 until it is known."""
        return round(1000 * self._best) if self._mean else 0

    @property
    def rate(self) -> float:
        """The best rate at which a recent large frame has passed, in bytes per second. Infinite until one has."""
        rates = (one.size / max(1e-6, min(one.since_sent - self._best, one.since_previous)) for one in self._passages)
        return max(rates, default=inf)

    @property
    def has_waiting(self) -> bool:
        """Whether frames are queued."""
        return bool(self._waiting)

    def new_segment(self) -> None:
        """Note that the encoder has restarted, so the queued frames are obsolete."""
        self._waiting.clear()
        self._needs_key = self._needs_epoch = True

    def offer(self, now: float, epoch: bytes, number: int, data: bytes, *, is_key: bool) -> None:
        """Queue a recorded frame, unless the guest is missing one that it depends on."""
        self._drop_late(now)
        self._needs_key &= not is_key
        self._key_bytes = len(data) if is_key else self._key_bytes
        if not self._needs_key:
            self._waiting.append(_Waiting(now, OutgoingFrame(epoch, number, data), _is_mostly_tiles(data)))

    def take(self, now: float) -> OutgoingFrame | None:
        """Return the next frame if the connection has capacity for it."""
        self._drop_late(now)
        if not self._waiting or self._is_blocked(now):
            return None
        frame = self._waiting.popleft().frame
        self._in_flight[frame.number] = _InFlight(now, len(frame.data))
        self._sent_at = now
        needs_epoch = self._needs_epoch
        self._needs_epoch = False
        return frame if needs_epoch else frame._replace(epoch=b"")

    def acknowledge(self, now: float, number: int) -> None:
        """Note that the viewer is done with this frame and all earlier ones."""
        if (sent := self._in_flight.get(number)) is not None:
            took = now - sent.at
            self._best = min(self._best * 1.002, took)  # creeps up to follow a connection that stays slower
            self._mean += (took - self._mean) / 8 if self._mean else took
            self._spread += (abs(took - self._mean) - self._spread) / 4
            if sent.size > HEAVY_BYTES:
                self._cleared_at = now
            if sent.size >= SAMPLE_BYTES:
                self._passages.append(_Passage(sent.size, took, now - self._acknowledged_at))
            self._acknowledged_at = now
        self._in_flight = {later: sent for later, sent in self._in_flight.items() if later > number}

    def wants_keyframe(self, now: float) -> bool:
        """Return whether a keyframe would be sent at once. During a stall it would only go stale in the queue."""
        self._drop_late(now)
        return self._needs_key and not self._is_blocked(now)

    def is_behind(self, now: float) -> bool:
        """Return whether more frames are in flight than the connection carries in time."""
        if not self._in_flight:
            return False
        sent = next(iter(self._in_flight.values()))
        patience = self._best + BEHIND_S + min(2 * self._spread, 1.0)  # over Tor no two round trips are alike
        patience += sent.size / RATE if sent.size > HEAVY_BYTES else 0
        return now - max(sent.at, self._cleared_at) > patience

    def is_congested(self, now: float) -> bool:
        """Return whether the frames are late, and too many for the link's rate. Jitter alone is only the former."""
        if not self._in_flight:
            return False
        allowed_s = self._best + QUEUE_S
        size = sum(sent.size for sent in self._in_flight.values()) + sum(len(one.frame.data) for one in self._waiting)
        return now - next(iter(self._in_flight.values())).at > allowed_s and size > self.rate * allowed_s

    def _is_blocked(self, now: float) -> bool:
        return self.is_behind(now) and now - self._sent_at < RETRY_S

    def _drop_late(self, now: float) -> None:
        age = now - self._waiting[0].at if self._waiting else 0
        is_given_up = max(age, now - self._sent_at) >= RETRY_S
        if age > LOST_S and (is_given_up or not self._is_worth_waiting()):
            self._waiting.clear()
            self._needs_key = True

    def _is_worth_waiting(self) -> bool:
        """Return whether the late frames cost less than the keyframe that would replace them.

        On a slow link that keyframe would make the next frames late too. Tiles do not count, because all of them are
        sent again after a keyframe.
        """
        return sum(len(late.frame.data) for late in self._waiting if not late.is_tiles) < self._key_bytes


def _is_mostly_tiles(frame: bytes) -> bool:
    return len(frame) >= TILES_BYTES and 2 * sum(map(len, payloads(picture_of(frame)))) > len(frame)
