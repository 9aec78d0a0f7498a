"""Interruptions that do not end a session: a pause, a suspend of the machine, and the wait before a late start.

    source ──→ PauseController.source ──→ writer        one per stream; each stream records its own gap

A pause stops the sources, so nothing can be captured by accident. They restart on resume, and the gap lasts until they
deliver data again. A suspend is detected with the next piece of any stream, or within a second, and its gap is placed
before that piece. A gap that a source reports for the same period is merged with it.
"""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Final

import trio

from consensus.ids import Millis
from pipeline.channels import send_promptly
from pipeline.clock import POLL_S, ClockSet, SessionClock, Suspended
from pipeline.proofs.wording import SHARING_RELEASED, STARTING, SUSPENDED, Wording, join_reasons
from pipeline.session import Source, SourceLostError
from pipeline.stream import Fragment, Gap, Piece

GRACE_MS: Final = 2_000
NOTABLE_MS: Final = 1_000
_PART_OF_PAUSE: Final = (STARTING, SHARING_RELEASED)
"""Reasons that a source gives while it resumes. Naming them would make one pause look like two interruptions."""

RestartableSource = Callable[[trio.MemorySendChannel[Piece], trio.Event], Awaitable[None]]
"""A source that sends its remaining data and returns soon after its event is set. It can be called again."""


class PauseController:
    """Handles the pauses and suspends of one session. `stop` is set when the session ends."""

    def __init__(self, clock: SessionClock, stop: trio.Event, was_set: Callable[[ClockSet], None]) -> None:
        self._clock = clock
        self._stop = stop
        self._was_set = was_set
        self._suspends: list[Suspended] = []
        self._lines: list[_GapInserter] = []
        self._pause: Wording | None = None
        self.postponed: Wording | None = None
        """Why no source has started yet. Set it before they run. Only `begin` ends the wait, and `resume` does not."""
        self._changed = trio.Event()
        self._next_poll = trio.CancelScope()

    @property
    def paused(self) -> str:
        """The reason for the current pause, or an empty string if the session is not paused."""
        return str(self._pause or "")

    @property
    def is_quiet(self) -> bool:
        """Whether a pause has taken effect, so that no source is capturing."""
        return bool(self._pause) and not any(line.capturing for line in self._lines)

    def pause(self, reason: Wording) -> None:
        """Stop all capture until `resume` is called."""
        self._change(self._pause or reason)

    def resume(self) -> None:
        """Resume capture."""
        self._change(None)

    def begin(self) -> None:
        """Let postponed sources start, unless the session is paused."""
        self.postponed = None
        self._wake()

    def _change(self, reason: Wording | None) -> None:
        self._pause = reason
        self._wake()

    def _wake(self) -> None:
        self._changed.set()
        self._changed = trio.Event()

    async def wait_changed(self) -> None:
        """Wait until `paused`, `is_quiet` or `postponed` may have changed."""
        await self._changed.wait()

    async def wait_settled(self) -> None:
        """Wait until the pause has taken effect or is over, or the session ends."""
        await self._wait_while(lambda: bool(self._pause) and not self.is_quiet)

    async def watch(self) -> None:
        """Poll the clocks and report suspends until cancelled."""
        while True:
            with trio.move_on_after(POLL_S) as self._next_poll:
                await trio.sleep_forever()
            self.poll()
            for line in tuple(self._lines):
                with suppress(
                    trio.BrokenResourceError, trio.ClosedResourceError
                ):  # the writer has exited, which is reported elsewhere
                    await line.report_suspend()

    def poll(self) -> Sequence[Suspended]:
        """Poll the session clock, and return all periods of system sleep so far."""
        for event in self._clock.poll():
            match event:
                case Suspended():
                    self._suspends.append(event)
                case ClockSet():
                    self._was_set(event)
        if not any(line.reported < len(self._suspends) for line in self._lines):
            self._next_poll.deadline = trio.current_time() + POLL_S  # while data flows, `watch` need not wake up
        return self._suspends

    def source(
        self, capturing: RestartableSource, passed: Callable[[Fragment], None] = lambda _fragment: None
    ) -> Source:
        """Wrap a source so that it restarts after each pause. `passed` is called with each outgoing fragment."""

        async def going_on(send: trio.MemorySendChannel[Piece]) -> None:
            line = _GapInserter(send, self.poll, self._clock.now, passed)
            self._lines.append(line)
            try:
                is_wanted = await self._wait_for_begin(line)
                while is_wanted and (reason := await self._capture(capturing, line)):
                    line.start_gap(reason)
                    await self._wait_while(lambda: bool(self._pause))
                    is_wanted = not self._stop.is_set()
            except* SourceLostError:
                await line.close()
                raise
            finally:
                self._lines.remove(line)
            await line.close()

        return going_on

    async def _wait_for_begin(self, line: "_GapInserter") -> bool:
        """Wait until a postponed source may start. Return False if the session has ended instead."""
        if self.postponed is None:
            return True
        line.start_gap(self.postponed)
        await self._wait_while(lambda: bool(self.postponed))
        if (pause := self._pause) and not self._stop.is_set():  # the rest must not pass for the wait
            await line.close()
            line.start_gap(pause)
            await self._wait_while(lambda: bool(self._pause))
        return not self._stop.is_set()

    async def _capture(self, capturing: RestartableSource, line: "_GapInserter") -> Wording | None:
        """Run the source once. Return the reason for the pause that stopped it, or None if it was not paused."""
        ending = trio.Event()
        reason: Wording | None = None
        send, receive = trio.open_memory_channel[Piece](0)

        async def end() -> None:
            nonlocal reason
            await self._wait_while(lambda: not self._pause)
            reason = self._pause
            ending.set()

        async def run() -> None:
            with send:  # `async with` would let the cancellation that follows the closing replace the source's error
                await capturing(send, ending)

        line.capturing = True
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(end)
                nursery.start_soon(run)
                async for piece in receive:
                    await line.forward(piece)
                nursery.cancel_scope.cancel()
        finally:
            line.capturing = False
            self._wake()
        return reason

    async def _wait_while(self, holds: Callable[[], bool]) -> None:
        """Wait until `holds` returns False or the session ends."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._cancel_at_stop, nursery.cancel_scope)
            while holds():
                await self._changed.wait()
            nursery.cancel_scope.cancel()

    async def _cancel_at_stop(self, scope: trio.CancelScope) -> None:
        await self._stop.wait()
        scope.cancel()


class _GapInserter:
    """Forwards the captured data of one stream, and inserts gap markers for pauses and system suspends."""

    def __init__(
        self,
        send: trio.MemorySendChannel[Piece],
        look: Callable[[], Sequence[Suspended]],
        now: Callable[[], Millis],
        passed: Callable[[Fragment], None],
    ) -> None:
        self._send = send
        self._look = look
        self._now = now
        self._passed = passed
        self._lock = trio.Lock()
        self._last = now()  # end of the last piece
        self._missed = Millis(0)  # end of the last reported gap
        self.reported = len(look())
        self._away: Gap | None = None
        self.capturing = False

    def start_gap(self, reason: Wording) -> None:
        """Start a gap in the recording that lasts until the source next sends anything."""
        self._away = self._away or Gap(self._now(), self._now(), reason)

    async def forward(self, piece: Piece) -> None:
        """Send a source's data fragment or gap marker to the writer, preceded by any pending gap."""
        try:
            self._lock.acquire_nowait()  # each wait, however short, costs a round of the scheduler for every frame
        except trio.WouldBlock:
            await self._lock.acquire()
        try:
            match piece:
                case Fragment():
                    await self._send_gap(piece.first, None)
                    self._passed(piece)
                    await send_promptly(self._send, piece)
                case Gap():
                    # The first frame after a suspend may have been captured before it. The source then reports a gap
                    # that has already been sent.
                    rest = replace(piece, first=max(piece.first, self._missed))
                    is_new = rest.first == piece.first or rest.last - rest.first >= NOTABLE_MS
                    await self._send_gap(piece.last, rest if is_new else None)
            self._last = max(self._last, piece.last)
        finally:
            self._lock.release()

    async def report_suspend(self) -> None:
        """Send the gap of a suspend on an idle stream, after giving the source time to report a gap itself."""
        async with self._lock:
            slept = self._look()[self.reported :]
            if self._away is None and slept and self._now() - slept[-1].last >= GRACE_MS:
                await self._send_gap(self._now(), None)

    async def close(self) -> None:
        """Send the gap that is still open, if any."""
        async with self._lock:
            await self._send_gap(self._now(), None)

    async def _send_gap(self, until: Millis, other: Gap | None) -> None:
        """Send one gap marker for all the time since the last output. `other` is a gap reported by the source."""
        slept = self._look()[self.reported :]
        self.reported += len(slept)
        missing = [Gap(max(self._last, one.first), one.last, SUSPENDED) for one in slept]
        if self._away is not None:
            missing.append(Gap(self._away.first, until, self._away.reason))
            if other is not None and other.reason in _PART_OF_PAUSE:
                other = replace(other, reason=self._away.reason)
            self._away = None
        if other is not None:
            missing.append(other)
        if missing:
            last = max(one.last for one in missing)
            first = min(last, *(one.first for one in missing))
            self._missed = last
            reason = join_reasons(one.reason for one in missing)
            await self._send.send(Gap(first, last, reason, other.detail if other else ""))
