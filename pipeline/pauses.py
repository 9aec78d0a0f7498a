"""What interrupts a session without ending it: a pause that its owner asked for, and the sleep of its machine.

    source ──→ Breaks.source ──→ writer        one for each stream; every stream gets a gap of its own

A pause ends the sources: what captures is not running, so nothing can slip through. They begin anew when it is over, and the
gap lasts until the first of them has something again. A suspend is noticed with the next piece of any stream, or within a
second, and the gap stands before that piece. Whatever else a source tells as a gap at that time is the same gap.
"""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Final

import trio

from consensus.ids import Millis
from pipeline.clock import LOOK_S, ClockSet, SessionClock, Suspended
from pipeline.session import Source, SourceLostError
from pipeline.stream import Fragment, Gap, Piece

SUSPENDED: Final = "the machine was suspended"
GRACE_MS: Final = 2_000
NOTABLE_MS: Final = 1_000

Capturing = Callable[[trio.MemorySendChannel[Piece], trio.Event], Awaitable[None]]
"""A source that ends soon after its event is set, with everything sent, and may be called again."""


class Breaks:
    """The breaks of one session; `stop` ends it."""

    def __init__(self, clock: SessionClock, stop: trio.Event, was_set: Callable[[ClockSet], None]) -> None:
        self._clock, self._stop, self._was_set = clock, stop, was_set
        self._suspends: list[Suspended] = []
        self._lines: list[_Line] = []
        self._pause = ""
        self._changed = trio.Event()

    @property
    def paused(self) -> str:
        """Why the session is paused; empty when it is not."""
        return self._pause

    @property
    def is_quiet(self) -> bool:
        """Whether nothing is being captured any more: a pause has taken hold."""
        return bool(self._pause) and not any(line.capturing for line in self._lines)

    def pause(self, reason: str) -> None:
        """Capture nothing until `resume`."""
        self._change(self._pause or reason)

    def resume(self) -> None:
        """Go on."""
        self._change("")

    def _change(self, reason: str) -> None:
        self._pause = reason
        self._wake()

    def _wake(self) -> None:
        self._changed.set()
        self._changed = trio.Event()

    async def settled(self) -> None:
        """Wait until a pause has taken hold, is over again, or the session ends."""
        await self._while(lambda: bool(self._pause) and not self.is_quiet)

    async def watch(self) -> None:
        """Look at the clocks often enough, until cancelled."""
        while True:
            await trio.sleep(LOOK_S)
            self.look()
            for line in tuple(self._lines):
                with suppress(
                    trio.BrokenResourceError, trio.ClosedResourceError
                ):  # its writer is gone, which is told elsewhere
                    await line.tell()

    def look(self) -> Sequence[Suspended]:
        """All suspends up to now."""
        for found in self._clock.look():
            match found:
                case Suspended():
                    self._suspends.append(found)
                case ClockSet():
                    self._was_set(found)
        return self._suspends

    def source(self, capturing: Capturing, passed: Callable[[Fragment], None] = lambda _fragment: None) -> Source:
        """The same source, going on after each break; `passed` hears of each fragment on its way out."""

        async def going_on(send: trio.MemorySendChannel[Piece]) -> None:
            line = _Line(send, self.look, self._clock.now, passed)
            self._lines.append(line)
            try:
                while reason := await self._capture(capturing, line):
                    line.away(reason)
                    await self._while(lambda: bool(self._pause))
                    if self._stop.is_set():
                        break
            except* SourceLostError:
                await line.close()
                raise
            finally:
                self._lines.remove(line)
            await line.close()

        return going_on

    async def _capture(self, capturing: Capturing, line: "_Line") -> str:
        """One run of the source; the reason of the pause that ended it, empty when it ended by itself or with the session."""
        ending, reason = trio.Event(), ""
        send, receive = trio.open_memory_channel[Piece](0)

        async def end() -> None:
            nonlocal reason
            await self._while(lambda: not self._pause)
            reason = self._pause
            ending.set()

        async def run() -> None:
            async with send:
                await capturing(send, ending)

        line.capturing = True
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(end)
                nursery.start_soon(run)
                async for piece in receive:
                    await line.take(piece)
                nursery.cancel_scope.cancel()
        finally:
            line.capturing = False
            self._wake()
        return reason

    async def _while(self, holds: Callable[[], bool]) -> None:
        """Wait until something no longer holds, or the session ends."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._cancel_at_stop, nursery.cancel_scope)
            while holds():
                await self._changed.wait()
            nursery.cancel_scope.cancel()

    async def _cancel_at_stop(self, scope: trio.CancelScope) -> None:
        await self._stop.wait()
        scope.cancel()


class _Line:
    """A stream's pieces with the gaps that breaks left in it."""

    def __init__(
        self,
        send: trio.MemorySendChannel[Piece],
        look: Callable[[], Sequence[Suspended]],
        now: Callable[[], Millis],
        passed: Callable[[Fragment], None],
    ) -> None:
        self._send, self._look, self._now, self._passed = send, look, now, passed
        self._lock = trio.Lock()
        self._last = now()  # up to when the stream has something
        self._missed = Millis(0)  # up to when it was told to have nothing
        self._told = len(look())
        self._away: Gap | None = None
        self.capturing = False

    def away(self, reason: str) -> None:
        """The source rests from now on, until its next piece."""
        self._away = self._away or Gap(self._now(), self._now(), reason)

    async def take(self, piece: Piece) -> None:
        """Send a piece, and before it what was missing."""
        async with self._lock:
            match piece:
                case Fragment():
                    await self._gap(piece.first, None)
                    self._passed(piece)
                    await self._send.send(piece)
                case Gap():
                    # A picture from before may come first after a suspend: then the source tells again what has been told.
                    rest = Gap(max(piece.first, self._missed), piece.last, piece.reason)
                    is_new = rest.first == piece.first or rest.last - rest.first >= NOTABLE_MS
                    await self._gap(piece.last, rest if is_new else None)
            self._last = max(self._last, piece.last)

    async def tell(self) -> None:
        """Send the gap of a suspend though the stream has nothing new, once its source had the time to say what it missed."""
        async with self._lock:
            slept = self._look()[self._told :]
            if self._away is None and slept and self._now() - slept[-1].last >= GRACE_MS:
                await self._gap(self._now(), None)

    async def close(self) -> None:
        """Send the gap that nothing has ended."""
        async with self._lock:
            await self._gap(self._now(), None)

    async def _gap(self, until: Millis, other: Gap | None) -> None:
        """One gap for all that was missing since the last piece; `other` is what the source itself tells."""
        slept = self._look()[self._told :]
        self._told += len(slept)
        missing = [Gap(max(self._last, one.first), one.last, SUSPENDED) for one in slept]
        if self._away is not None:
            missing.append(Gap(self._away.first, until, self._away.reason))
            self._away = None
        if other is not None:
            missing.append(other)
        if missing:
            last = max(one.last for one in missing)
            first = min(last, *(one.first for one in missing))
            self._missed = last
            await self._send.send(Gap(first, last, "; ".join(dict.fromkeys(one.reason for one in missing))))
