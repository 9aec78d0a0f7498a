"""Distributes the recorded frames to all viewers, and adapts the capture to their connections."""

from collections.abc import Awaitable, Callable, Sequence
from math import inf
from typing import Final, Protocol

import trio

from consensus.ids import Millis, NodeId
from node.sharing.connections.guests import Guest
from node.sharing.connections.input_pauses import InputPauses
from pipeline.sources.messages import HOLD_KEYFRAMES_MS
from pipeline.stream import Fragment
from pipeline.video.boxes import ACTIVE_KEY_MS, split_fragment

FPS_MIN: Final = 2
ACTIVE_FPS: Final = 5
"""The mean frame rate from which a screen is in use even without a guest's input. A blinking cursor causes less."""
KEY_FRAMES: Final = 600
KEY_REST_S: Final = 2.0
"""On a screen that is never still, a keyframe is due after KEY_FRAMES, or ACTIVE_KEY_MS of use. It would delay the
echo of a key, so it waits for a pause in the guests' input, and for a link that catches up within KEY_REST_S.
"""
FULL_LINK_REST_S: Final = 10.0
"""A nearly full link needs many seconds to catch up after a keyframe, so the pause must be this long."""


class FrameControl(Protocol):
    """The controls that a shared desktop needs from the capture."""

    def keyframe(self) -> None:
        """Request an immediate keyframe."""

    def hold_keyframes(self) -> None:
        """Leave the choice of the moment for keyframes to the caller, for the next HOLD_KEYFRAMES_MS."""

    def pace(self, fps: int) -> None:
        """Limit the frame rate to `fps`."""

    def fit_link(self, rate: float) -> None:
        """Keep large changes and tiles from blocking a link of `rate` bytes per second, or 0 if it is congested."""


class Broadcast:
    """Sends frames to viewers. `guests` is the desktop's own list, which changes as guests connect and leave."""

    def __init__(
        self, guests: list[Guest], pacing: FrameControl, fps: int, recipients: Callable[[], Sequence[Guest]]
    ) -> None:
        self._guests = guests
        self._recipients = recipients
        self._pacing = pacing
        self._fps_max = fps
        self._fps = fps
        self._owners = list[Guest]()
        """The owner's own viewers, which are not announced and sign nothing."""
        self._epoch = b""
        self.number = 0
        """The number of the newest frame."""
        self._slowed_at = 0.0
        self._since_key = 0
        self._key_at = inf
        self._key_bytes = 0
        self._input_at = self._held_at = -inf
        self._pauses = InputPauses()
        self._bytes_since_input = 0

    def join(self, guest: Guest) -> None:
        """Start the video for a new guest."""
        guest.expect(self._epoch)
        self._pacing.keyframe()

    @property
    def idle_s(self) -> float:
        """The time since a guest's last input, which is infinite before the first."""
        return trio.current_time() - self._input_at

    def note_input(self) -> None:
        """Note that a guest is waiting for the effect of a key or the mouse."""
        now = trio.current_time()
        if self._input_at > -inf:
            self._pauses.add(now - self._input_at)
        self._input_at = now
        self._bytes_since_input = 0
        if 1000 * (now - self._held_at) >= HOLD_KEYFRAMES_MS / 2:
            self._held_at = now
            self._pacing.hold_keyframes()

    def show(self, fragment: Fragment) -> bool:
        """Offer a recorded frame to all viewers, and return whether it starts a segment."""
        epoch, frame, is_key = split_fragment(fragment.data)
        self._epoch, self.number = epoch or self._epoch, self.number + 1
        for guest in (*self._recipients(), *self._owners):
            if epoch:
                guest.new_segment()
            guest.offer(self._epoch, self.number, frame, is_key=is_key)
        now = trio.current_time()
        self._since_key += 1
        self._bytes_since_input += len(frame)
        if is_key:
            self._since_key, self._key_at, self._key_bytes = 1, now, len(frame)
        elif self._is_keyframe_due(now) and self._is_pause_long_enough(now):
            self._since_key, self._key_at = 0, now
            self._pacing.keyframe()
        return bool(epoch)

    def _is_keyframe_due(self, now: float) -> bool:
        elapsed_s = now - self._key_at
        is_in_use = self._input_at > self._key_at or self._since_key >= ACTIVE_FPS * elapsed_s
        return self._since_key >= KEY_FRAMES or (is_in_use and 1000 * elapsed_s >= ACTIVE_KEY_MS)

    def _is_pause_long_enough(self, now: float) -> bool:
        """A short pause is enough if the links could have carried a keyframe beside that pause's frames."""
        pause_s = now - self._input_at
        if pause_s >= FULL_LINK_REST_S:
            return True
        if not self._pauses.is_good_moment(pause_s):
            return False
        sure_rate = self._link_rate / 2  # the estimate is the best of several samples, so it is often too high
        return (sure_rate - self._bytes_since_input / pause_s) * max(pause_s, KEY_REST_S) >= self._key_bytes

    @property
    def _link_rate(self) -> float:
        return min((guest.link_rate for guest in self._guests if not guest.watches), default=inf)

    async def serve_owner(self, owner: NodeId, now: Millis, send: Callable[[bytes], Awaitable[None]]) -> None:
        """Send the video to the owner's remote viewer until cancelled. `send` must block while its link is busy."""

        async def send_and_acknowledge(data: bytes) -> None:
            await send(data)
            viewer.acknowledge(self.number)

        viewer = Guest(owner, now, send_and_acknowledge, watches=True)
        self._owners.append(viewer)
        try:
            await viewer.serve()
        finally:
            self._owners.remove(viewer)

    def adapt(self) -> None:
        """Fit the capture to the connections of guests other than view-only observers. Call a few times a second."""
        wanted = min(self._fps + 1, self._fps_max)
        now = trio.current_time()
        if slow := [guest.lag_ms / 1000 for guest in self._guests if guest.slows]:
            wanted = self._fps
            if now - self._slowed_at > max(slow):  # the last reduction takes this long to show an effect
                wanted = max(FPS_MIN, self._fps * 3 // 4)
                self._slowed_at = now
        if wanted != self._fps:
            self._fps = wanted
            self._pacing.pace(wanted)
        self._pacing.fit_link(self._link_rate)
        self.ask_for_keyframe([*self._guests, *self._owners])

    def ask_for_keyframe(self, guests: Sequence[Guest]) -> None:
        """Ask the encoder for a keyframe if one of these guests is ready for it."""
        if any(guest.wants_keyframe() for guest in guests):
            self._pacing.keyframe()
