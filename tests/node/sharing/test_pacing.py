"""The pacing state machine against a model of the connection, the encoder and a browser's decoder."""

from collections import deque

from hypothesis import example, given
from hypothesis import strategies as st

from node.sharing.pacing import RETRY_S, FramePacer

TICK_S = 0.02
DECODE_S = 0.04
STEER_TICKS = 12
"""The desktop checks for keyframe requests at this interval, and after each acknowledgement."""
PROCESSING_S = 0.15
"""The allowance for capture, decoding and the model's tick granularity."""


class Model:
    def __init__(self, round_trip, frame_ticks):
        self.round_trip, self.frame_ticks = round_trip, frame_ticks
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
            self.pacer.offer(self.now, b"%d" % self.epoch, self.number, b"", is_key=self.key_is_due)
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


def test_unacknowledged_frames_do_not_stall_video_permanently():
    model = Model(0.3, 2)
    model.run(4)
    model.stalled_until = model.now + 3
    model.run(2.9)
    for queue in (model.down, model.up, model.decoding):
        queue.clear()
    model.run(RETRY_S + 1)
    assert model.captured[model.shown][0] > model.now - 1
