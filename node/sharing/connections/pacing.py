"""Decides which frames a guest gets and when, without I/O.

    offer ──→ waiting ── take ──→ in flight ── acknowledge
                 └─ too old: dropped, and the guest continues with a keyframe

A viewer may discard frames without acknowledging them when a new segment replaces its decoder. A segment header is
therefore sent only together with its keyframe, whose acknowledgement covers every earlier frame.
"""

from collections import deque
from typing import Final, NamedTuple

from node.sharing.connections.link_estimate import QUEUE_S, LinkEstimate
from pipeline.video.boxes import picture_of
from pipeline.video.tiles import payloads

BEHIND_S: Final = 0.3
"""How much longer than the best round trip a frame may be in flight before the next ones wait."""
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
    is_probe: bool


class FramePacer:
    """The frame queue of one guest. Times are seconds on a monotonic clock."""

    def __init__(self) -> None:
        self._waiting = deque[_Waiting]()
        self._in_flight = dict[int, _InFlight]()
        self._needs_key = self._needs_epoch = True
        self._sent_at = self._cleared_at = 0.0
        """When the last frame was sent, and when the last heavy frame was acknowledged."""
        self._key_bytes = 0
        self._link = LinkEstimate()

    @property
    def round_trip_ms(self) -> int:
        """The best recent time from here to the guest's screen and back; 0 until it is known."""
        return round(1000 * self._link.round_trip) if self._link.mean else 0

    @property
    def rate(self) -> float:
        """The link's rate in bytes per second; infinite until it is known."""
        return self._link.rate

    @property
    def has_waiting(self) -> bool:
        """Whether frames are queued."""
        return bool(self._waiting)

    def note_answer(self, took: float) -> None:
        """Note how long the guest took to answer a message that no frame preceded."""
        self._link.note_answer(took)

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
        self._in_flight[frame.number] = _InFlight(now, len(frame.data), is_probe=self._is_probe_due)
        self._sent_at = now
        needs_epoch = self._needs_epoch
        self._needs_epoch = False
        return frame if needs_epoch else frame._replace(epoch=b"")

    def acknowledge(self, now: float, number: int) -> None:
        """Note that the viewer is done with this frame and all earlier ones."""
        if (sent := self._in_flight.get(number)) is not None:
            self._link.note_frame(now, now - sent.at, sent.size, is_probe=sent.is_probe)
            if sent.size > HEAVY_BYTES:
                self._cleared_at = now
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
        jitter = min(2 * self._link.spread, 1.0)  # over Tor no two round trips are alike
        patience = self._link.round_trip + BEHIND_S + jitter
        patience += sent.size / RATE if sent.size > HEAVY_BYTES else 0
        return now - max(sent.at, self._cleared_at) > patience

    def is_congested(self, now: float) -> bool:
        """Return whether a queue stands, or the frames are late and too many for the link. Jitter is only lateness."""
        if not self._in_flight:
            return False
        if self._link.has_standing_queue:  # the rate may have fallen, which only large frames would show
            return True
        oldest = next(iter(self._in_flight.values()))
        allowed_s = self._link.round_trip + QUEUE_S
        if now - oldest.at <= allowed_s:
            return False
        rate = self.rate
        if oldest.size > HEAVY_BYTES:  # it shows a slow link before it arrives, while a backlog can still be avoided
            rate = min(rate, oldest.size / (now - oldest.at - self._link.round_trip))
        size = sum(sent.size for sent in self._in_flight.values()) + sum(len(one.frame.data) for one in self._waiting)
        return size > rate * allowed_s

    @property
    def _is_probe_due(self) -> bool:
        return self._link.needs_probe and not any(sent.is_probe for sent in self._in_flight.values())

    def _is_blocked(self, now: float) -> bool:
        # Some decoders acknowledge a frame only when the next one arrives, so neither wait is unlimited.
        quiet_s = now - self._sent_at
        if self._is_probe_due and self._in_flight and quiet_s < self._link.mean + BEHIND_S:
            return True
        return self.is_behind(now) and quiet_s < RETRY_S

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
