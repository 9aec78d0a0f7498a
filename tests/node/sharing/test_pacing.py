"""The pacing state machine against a model of the connection, the encoder and a browser's decoder."""

import random
from collections import deque
from itertools import pairwise
from math import inf
from types import SimpleNamespace

import pytest
import trio
from hypothesis import example, given
from hypothesis import strategies as st

from node.sharing.connections.broadcast import KEY_FRAMES, KEY_REST_S, Broadcast
from node.sharing.connections.pacing import RETRY_S, FramePacer
from pipeline.stream import Fragment
from pipeline.video import boxes
from pipeline.video.tiles import Region, TileImage, TileUpdate, pack_update

TICK_S = 0.02
DECODE_S = 0.04
STEER_TICKS = 12
"""The desktop checks for keyframe requests at this interval, and after each acknowledgement."""
PROCESSING_S = 0.15
"""The allowance for capture, decoding and the model's tick granularity."""
BUFFERED_BYTES = 500_000
"""What a Tor circuit holds before the sender has to wait."""


class Model:
    def __init__(self, round_trip, frame_ticks, sizes=(0, 0)):
        self.round_trip, self.frame_ticks, self.sizes = round_trip, frame_ticks, sizes
        self.tick, self.number, self.epoch, self.stalled_until = 0, 0, 0, 0.0
        self.captured, self.keyframes = {}, set()
        self.connect()

    @property
    def now(self):
        return self.tick * TICK_S

    def connect(self):
        self.pacer, self.key_is_due = FramePacer(), True
        self.down, self.up, self.decoding = deque(), deque(), deque()
        self.viewer_epoch = self.received = self.shown = None

    def resize(self):
        self.epoch, self.key_is_due = self.epoch + 1, True
        self.pacer.new_segment()

    def run(self, seconds):
        for _ in range(round(seconds / TICK_S)):
            self.tick += 1
            self._capture()
            while (frame := self.pacer.take(self.now)) is not None:
                self.down.append((self.now + self.round_trip / 2, frame))
            for frame in self._arrived(self.down):
                self._receive(frame)
            while self.decoding and self.decoding[0][0] <= self.now:
                self.shown = self.decoding.popleft()[1]
                self.up.append((self.now + self.round_trip / 2, self.shown))
            acknowledged = [*self._arrived(self.up)]
            for number in acknowledged:
                self.pacer.acknowledge(self.now, number)
            if acknowledged or not self.tick % STEER_TICKS:
                self.key_is_due |= self.pacer.wants_keyframe(self.now)

    def _capture(self):
        if self.key_is_due or not self.tick % self.frame_ticks:
            self.number += 1
            self.captured[self.number] = self.now, self.epoch
            if self.key_is_due:
                self.keyframes.add(self.number)
            size = self.sizes[self.key_is_due]
            data = boxes.frame(1, 0, bytes(size), key=self.key_is_due) if size else b""
            self.pacer.offer(self.now, b"%d" % self.epoch, self.number, data, is_key=self.key_is_due)
            self.key_is_due = False

    def _arrived(self, queue):
        while queue and max(queue[0][0], self.stalled_until) <= self.now:
            yield queue.popleft()[1]

    def _receive(self, frame):
        if frame.epoch:  # new decoder: frames queued in the old one are never acknowledged
            self.decoding.clear()
            self.viewer_epoch, self.received = int(frame.epoch), None
        assert self.viewer_epoch == self.captured[frame.number][1]
        assert frame.number in self.keyframes or self.received == frame.number - 1, "it cannot be decoded"
        self.received = frame.number
        self.decoding.append((self.now + DECODE_S, frame.number))


disturbances = st.lists(
    st.tuples(st.sampled_from(["stall", "resize", "reconnect"]), st.floats(0.1, 20), st.floats(0, 4)),
    min_size=1,
    max_size=6,
)


@given(st.floats(0.05, 1.5), st.sampled_from([2, 5, 25]), disturbances)
@example(0.3, 2, [("stall", 3, 1), ("resize", 1, 0)])
@example(0.05, 2, [("stall", 2, 0)])
def test_screen_is_current_within_two_round_trips_of_any_disturbance(round_trip, frame_ticks, events):
    model = Model(round_trip, frame_ticks)
    model.run(4)
    for kind, length, pause in events:
        model.run(pause)
        if kind == "stall":
            model.stalled_until = max(model.stalled_until, model.now + length)
        elif kind == "resize":
            model.resize()
        else:
            model.connect()
    model.run(max(0, model.stalled_until - model.now))
    calm = model.now
    model.run(2 * round_trip + PROCESSING_S)
    at, epoch = model.captured[model.shown]
    assert epoch == model.epoch
    assert at >= calm - frame_ticks * TICK_S


def test_a_stall_causes_no_keyframe_until_it_ends():
    model = Model(0.3, 2)
    model.run(4)
    model.stalled_until = model.now + 10
    model.run(10)
    assert len(model.keyframes) == 1
    model.run(2)
    assert len(model.keyframes) == 2


@pytest.mark.parametrize(("frame_bytes", "keyframes"), [(200, 1), (3_000, 2)])
def test_frames_that_waited_out_a_stall_are_sent_if_they_cost_less_than_a_keyframe(frame_bytes, keyframes):
    model = Model(0.3, 5, (frame_bytes, 150_000))
    model.run(4)
    model.stalled_until = model.now + 10
    model.run(11)
    assert len(model.keyframes) == keyframes
    assert model.captured[model.shown][0] > model.now - 0.5


@pytest.mark.parametrize("sizes", [(0, 0), (200, 150_000)])
def test_unacknowledged_frames_do_not_stall_video_permanently(sizes):
    model = Model(0.3, 2, sizes)
    model.run(4)
    model.stalled_until = model.now + 3
    model.run(2.9)
    for queue in (model.down, model.up, model.decoding):
        queue.clear()
    model.run(RETRY_S + 1)
    assert model.captured[model.shown][0] > model.now - 1


@pytest.mark.parametrize(("mbit", "key_bytes"), [(0.5, 150_000), (1, 150_000), (1, 1_200_000), (4, 1_500_000)])
@pytest.mark.parametrize("tile_frames", [0, 12, 25, 40])
def test_keyframe_and_its_tiles_cause_no_further_keyframes_on_a_slow_link(mbit, key_bytes, tile_frames):
    tiles = pack_update(0, TileUpdate(images=(TileImage(Region(0, 0, 16, 16), b"t" * 16_000),)))
    pacer, acknowledgements = FramePacer(), deque()
    pacer.offer(0, b"", 0, b"", is_key=True)
    pacer.take(0)
    pacer.acknowledge(0.3, 0)
    free_at, keyframes, since_key = 0.0, 0, 0
    for tick in range(25, 1000):
        now = tick * 0.04
        while acknowledgements and acknowledgements[0][0] <= now:
            pacer.acknowledge(now, acknowledgements.popleft()[1])
        is_key = not keyframes or pacer.wants_keyframe(now)
        keyframes, since_key = keyframes + is_key, 0 if is_key else since_key + 1
        if since_key <= tile_frames or not tick % 12:
            picture = bytes(key_bytes) if is_key else tiles if since_key <= tile_frames else b""
            pacer.offer(now, b"", tick, boxes.frame(1, 0, picture, key=is_key), is_key=is_key)
        while (free_at - now) * mbit * 125_000 < BUFFERED_BYTES and (frame := pacer.take(now)):
            free_at = max(free_at, now) + len(frame.data) / (mbit * 125_000)
            acknowledgements.append((free_at + 0.3, frame.number))
    assert keyframes == 1


def noting_keyframes(times):
    return SimpleNamespace(keyframe=lambda: times.append(trio.current_time()), hold_keyframes=lambda: None)


@pytest.mark.parametrize("pauses_s", [(2, 3), (2.5, 3.5), (1.8, 2.4), (5, 6)])
@pytest.mark.parametrize("fps", [2, 10])
async def test_keyframes_avoid_the_moment_at_which_a_guest_types_on(autojump_clock, pauses_s, fps):
    asked, typed, chance = [], [], random.Random(1)
    broadcast = Broadcast([], noting_keyframes(asked), 25, list)

    async def type_sentences():
        while True:
            for _ in range(20):
                typed.append(trio.current_time())
                broadcast.note_input()
                await trio.sleep(chance.uniform(0.2, 0.4))
            await trio.sleep(chance.uniform(*pauses_s))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(type_sentences)
        for number in range(600 * fps):
            broadcast.show(Fragment(boxes.frame(number, 0, b"", key=not number), 0, 0))
            await trio.sleep(1 / fps)
        nursery.cancel_scope.cancel()
    assert max(later - earlier for earlier, later in pairwise([0, *asked, 600])) < 45
    assert [key for key in typed for at in asked if at <= key < at + 0.35] == []


async def test_periodic_keyframe_waits_while_a_guest_types(autojump_clock):
    asked = []
    broadcast = Broadcast([], noting_keyframes(asked), 25, list)
    for number in range(2 * KEY_FRAMES):
        if number < KEY_FRAMES + 100:
            broadcast.note_input()
            typed_at = trio.current_time()
        broadcast.show(Fragment(boxes.frame(number, 0, b"", key=not number), 0, 0))
        await trio.sleep(0.04)
    assert [at - typed_at for at in asked] == [pytest.approx(KEY_REST_S, abs=0.05)]


@pytest.mark.parametrize(("fps", "typing_s", "expected"), [(4, 5, [30]), (4, 40, [41.75]), (8, 0, [30]), (4, 0, [])])
async def test_keyframe_follows_30_seconds_of_use_once_typing_pauses(autojump_clock, fps, typing_s, expected):
    asked = []
    broadcast = Broadcast([], noting_keyframes(asked), 25, list)
    for number in range(55 * fps):
        if number < typing_s * fps:
            broadcast.note_input()
        broadcast.show(Fragment(boxes.frame(number, 0, b"", key=not number), 0, 0))
        await trio.sleep(1 / fps)
    assert asked == expected


@pytest.mark.parametrize(("link_rate", "pause_s"), [(500_000, 2), (300_000, 4.25), (190_000, 10), (0, 10)])
async def test_keyframe_waits_for_a_longer_pause_on_a_fuller_link(autojump_clock, link_rate, pause_s):
    asked = []
    guest = SimpleNamespace(link_rate=link_rate, watches=False)
    broadcast = Broadcast([guest], noting_keyframes(asked), 25, list)
    for number in range(55 * 4):
        picture = bytes(27_500 if number else 160_000)
        broadcast.show(Fragment(boxes.frame(number, 0, picture, key=not number), 0, 0))
        if number <= 35 * 4:
            broadcast.note_input()
        await trio.sleep(0.25)
    assert asked == [35 + pause_s]


@pytest.mark.parametrize("rate", [125_000, 500_000])
def test_link_rate_is_learnt_from_large_frames_even_if_they_queue(rate):
    pacer, free_at, round_trip = FramePacer(), 0.0, 0.3
    assert pacer.rate == inf
    acknowledgements = []
    for number, size in enumerate([180_000, 500, 500, 90_000, 90_000, 90_000, 90_000, 500], 1):
        now = 0.0 if number == 1 else 3 + 0.01 * number
        pacer.offer(now, b"", number, boxes.frame(number, number, bytes(size), key=number == 1), is_key=number == 1)
        assert pacer.take(now)
        free_at = max(free_at, now) + size / rate
        acknowledgements.append((free_at + round_trip, number))
        if number == 1:
            pacer.acknowledge(*acknowledgements.pop())
    for acknowledgement in acknowledgements:
        pacer.acknowledge(*acknowledgement)
    assert pacer.rate == pytest.approx(rate, rel=0.1)


@pytest.mark.parametrize(
    ("size", "waited_s", "is_congested"),
    [(11_000, 0.5, True), (11_000, 0.4, False), (500, 3.0, False)],
    ids=["queue", "burst within a round trip", "stall"],
)
def test_link_is_congested_only_if_frames_are_both_late_and_too_many(size, waited_s, is_congested):
    pacer, rate, round_trip = FramePacer(), 125_000, 0.3

    def send(now, number, size):
        pacer.offer(now, b"", number, boxes.frame(number, number, bytes(size), key=number == 1), is_key=number == 1)
        assert pacer.take(now)

    for number, known in enumerate([150_000, 0], 1):
        send(2 * number, number, known)
        pacer.acknowledge(2 * number + round_trip + known / rate, number)
    for number in range(3, 10):
        send(10, number, size)
    assert pacer.is_congested(10 + waited_s) is is_congested
