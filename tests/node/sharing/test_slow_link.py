"""A guest who watches a scrolling page through a bottleneck, whose rate and round trip change."""

import random
from collections import deque
from statistics import median

import pytest
import trio

from consensus.ids import Millis, NodeId
from node.sharing.connections.guests import Guest
from node.sharing.connections.pacing import FramePacer
from node.sharing.protocol import SharingMessageKind
from pipeline.video import boxes

TICK_S = 0.01
FRAME_TICKS = 10
ADAPT_TICKS = 25
KEY_BYTES = 152_000
SOFT_SHARE = 0.4
MBIT = 125_000


class Scrolling:
    """The pacer between an encoder that softens its frames on request and a link with one queue."""

    def __init__(self, rate, round_trip, frame_bytes=6_500, jitter=0.0):
        self.rate, self.round_trip, self.frame_bytes, self.jitter = rate, round_trip, frame_bytes, jitter
        self.pacer, self.chance = FramePacer(), random.Random(1)
        self.pacer.note_answer(round_trip)
        self.tick, self.free_at, self.is_soft, self.needs_key = 0, 0.0, False, True
        self.acknowledgements = deque()

    def run(self, seconds):
        """Return the waits of the frames beyond the round trip, and the share of the time with soft frames."""
        waits, soft_ticks = [], 0
        for _ in range(round(seconds / TICK_S)):
            now = self.tick * TICK_S
            while self.acknowledgements and self.acknowledgements[0][0] <= now:
                self.pacer.acknowledge(now, self.acknowledgements.popleft()[1])
            if not self.tick % ADAPT_TICKS:
                self.is_soft = self.pacer.is_congested(now)
                self.needs_key |= self.pacer.wants_keyframe(now)
            if not self.tick % FRAME_TICKS:
                size = KEY_BYTES if self.needs_key else int(self.frame_bytes * (SOFT_SHARE if self.is_soft else 1))
                data = boxes.frame(1, 0, bytes(size), key=self.needs_key)
                self.pacer.offer(now, b"", self.tick, data, is_key=self.needs_key)
                self.needs_key = False
            while frame := self.pacer.take(now):
                self.free_at = max(self.free_at, now) + len(frame.data) / self.rate
                delay = self.round_trip + self.chance.uniform(0, self.jitter)
                self.acknowledgements.append((self.free_at + delay, frame.number))
                waits.append(self.free_at - frame.number * TICK_S)
            soft_ticks += self.is_soft
            self.tick += 1
        return waits, soft_ticks * TICK_S / seconds


@pytest.mark.parametrize("frame_bytes", [6_500, 11_500])
def test_queue_behind_the_first_keyframe_is_gone_soon_after_it_arrives(frame_bytes):
    link = Scrolling(MBIT, 0.3, frame_bytes)
    link.run(KEY_BYTES / MBIT + 1.3)
    waits, _ = link.run(6)
    assert median(waits) < 0.2
    assert 300 <= link.pacer.round_trip_ms < 400


def test_fast_link_never_softens_a_frame_for_a_joining_guest():
    assert Scrolling(4 * MBIT, 0.3).run(10)[1] == 0


def test_jitter_alone_softens_nothing():
    link = Scrolling(4 * MBIT, 0.3, jitter=0.2)
    link.run(3)
    assert link.run(120)[1] == 0


def test_queue_does_not_stand_after_the_rate_falls_below_what_small_frames_need():
    link = Scrolling(4 * MBIT, 0.3, frame_bytes=14_000)
    link.run(5)
    link.rate = MBIT
    waits, _ = link.run(60)
    assert median(waits) < 0.35
    assert max(waits) < 1


@pytest.mark.parametrize("round_trip", [0.1, 0.5, 0.7, 1.5])
def test_round_trip_and_rate_of_a_new_circuit_are_known_within_seconds(round_trip):
    link = Scrolling(MBIT, 0.3)
    link.run(10)
    link.round_trip = round_trip
    link.run(3 + 5 * round_trip)
    waits, soft = link.run(10)
    assert (soft, max(waits)) == (0, pytest.approx(0.05, abs=0.02))
    assert link.pacer.round_trip_ms == pytest.approx(1000 * round_trip + 50, abs=20)
    assert link.pacer.rate < 1.1 * MBIT


async def test_answer_to_the_welcome_is_the_first_round_trip(autojump_clock):
    async def send(_data):
        await trio.lowlevel.checkpoint()

    guest = Guest(NodeId(bytes(32)), Millis(0), send, watches=False)
    async with trio.open_nursery() as nursery:
        guest.note_welcome_answered()  # too early to be an answer
        guest.enqueue(SharingMessageKind.WELCOME, {})
        nursery.start_soon(guest.serve)
        guest.offer(b"", 1, boxes.frame(1, 0, bytes(KEY_BYTES), key=True), is_key=True)
        await trio.sleep(0.3)
        guest.note_welcome_answered()
        await trio.sleep(KEY_BYTES / MBIT)
        guest.acknowledge(1)
        guest.hang_up()
    assert (guest.lag_ms, guest.link_rate) == (pytest.approx(300, abs=1), pytest.approx(MBIT, rel=0.01))
