"""Pauses and suspends between sources and writers, tested in virtual time with a fake kernel."""

import math
import time
from collections.abc import Awaitable, Callable

import pytest
import trio
import trio.testing

from consensus.ids import Millis
from pipeline.clock import ClockSet, SessionClock
from pipeline.pauses import SUSPENDED, PauseController, RestartableSource
from pipeline.proofs.wording import AWAITING_GUEST, LOCKED, PAUSED, SHARING_RELEASED, STARTING, X_SILENT
from pipeline.session import SourceLostError
from pipeline.stream import Fragment, Gap, Piece

BEGUN = 1_700_000_000_000


class Machine:
    """A machine in virtual time that can be suspended and whose wall clock can be set."""

    def __init__(self) -> None:
        self.slept = self.ahead = 0.0
        self.stop, self.set = trio.Event(), list[ClockSet]()
        self.clock = SessionClock(self.read)
        self.opened = self.clock.now()
        self.breaks = PauseController(self.clock, self.stop, self.set.append)

    def read(self, clock: int) -> int:
        seconds = trio.current_time()
        if clock != time.CLOCK_MONOTONIC:
            seconds += self.slept
        if clock == time.CLOCK_REALTIME:
            seconds += BEGUN / 1000 + self.ahead
        return round(seconds * 1e9)

    def at(self) -> int:
        """Return the milliseconds since the opening."""
        return self.clock.now() - self.opened

    def steady(self, every: float, runs: list[tuple[int, int]]) -> RestartableSource:
        """Return a source that sends a fragment every `every` seconds and appends its capture intervals to `runs`."""

        async def source(send: trio.MemorySendChannel[Piece], ending: trio.Event) -> None:
            began = self.at()
            while not ending.is_set():
                await send.send(Fragment(b"x", self.clock.now(), self.clock.now()))
                with trio.move_on_after(every):
                    await ending.wait()
            runs.append((began, self.at()))

        return source

    async def play(self, *sources: RestartableSource, act: Callable[[], Awaitable[None]]) -> list[list[Piece]]:
        """Run the sources while `act` runs, and return the pieces from each."""
        pieces: list[list[Piece]] = [[] for _ in sources]
        async with trio.open_nursery() as watching:
            watching.start_soon(self.breaks.watch)
            async with trio.open_nursery() as nursery:
                for into, source in zip(pieces, sources, strict=True):
                    nursery.start_soon(self._collect, source, into)
                await act()
                self.stop.set()
            watching.cancel_scope.cancel()
        return pieces

    async def _collect(self, source: RestartableSource, into: list[Piece]) -> None:
        send, receive = trio.open_memory_channel[Piece](0)

        async def run() -> None:
            async with send:
                await self.breaks.source(source)(send)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(run)
            async for piece in receive:
                into.append(piece)


def gaps(pieces: list[Piece], opened: int) -> list[tuple[int, int, str]]:
    return [(one.first - opened, one.last - opened, one.reason) for one in pieces if isinstance(one, Gap)]


async def test_pause_stops_capture_and_leaves_gap_in_every_stream(
    autojump_clock: trio.testing.MockClock,
) -> None:
    machine, runs = Machine(), [list[tuple[int, int]](), list[tuple[int, int]]()]
    quiet: list[bool] = []

    async def act() -> None:
        await trio.sleep(3.2)
        machine.breaks.pause("lunch")
        quiet.append(machine.breaks.is_quiet)
        await trio.sleep(0.1)
        quiet.append(machine.breaks.is_quiet)
        await trio.sleep(59.9)
        machine.breaks.resume()
        await trio.sleep(3)

    streams = await machine.play(machine.steady(0.5, runs[0]), machine.steady(7, runs[1]), act=act)
    assert quiet == [False, True]
    for pieces, ran in zip(streams, runs, strict=True):
        assert ran == [(0, 3_200), (63_200, 66_200)]
        assert gaps(pieces, machine.opened) == [(3_200, 63_200, "lunch")]
        times = [one.first - machine.opened for one in pieces if isinstance(one, Fragment)]
        assert not [at for at in times if 3_200 < at < 63_200]
        # The gap is in order: all earlier pieces were captured before the pause.
        index = next(number for number, one in enumerate(pieces) if isinstance(one, Gap))
        assert all(one.last - machine.opened <= 3_200 for one in pieces[:index])


async def test_session_ending_in_a_pause_records_the_gap(autojump_clock: trio.testing.MockClock) -> None:
    machine = Machine()

    async def act() -> None:
        await trio.sleep(1)
        machine.breaks.pause("lunch")
        await trio.sleep(10)

    (pieces,) = await machine.play(machine.steady(0.5, []), act=act)
    assert gaps(pieces, machine.opened) == [(1_000, 11_000, "lunch")]


async def test_immediate_resume_does_not_end_stream(autojump_clock: trio.testing.MockClock) -> None:
    machine, runs = Machine(), list[tuple[int, int]]()

    async def slow(send: trio.MemorySendChannel[Piece], ending: trio.Event) -> None:
        await machine.steady(0.5, runs)(send, ending)
        await trio.sleep(0.3)  # like an encoder that flushes

    async def act() -> None:
        await trio.sleep(1)
        machine.breaks.pause("a slip")
        await trio.sleep(0.1)
        machine.breaks.resume()
        await trio.sleep(2)

    (pieces,) = await machine.play(slow, act=act)
    assert runs == [(0, 1_000), (1_300, 3_100)]
    assert len([one for one in pieces if isinstance(one, Gap)]) == 1


async def test_suspend_leaves_gap_in_every_stream_even_if_idle(
    autojump_clock: trio.testing.MockClock,
) -> None:
    machine = Machine()

    async def silent(_send: trio.MemorySendChannel[Piece], ending: trio.Event) -> None:
        await ending.wait()

    async def act() -> None:
        await trio.sleep(4.25)
        machine.slept += 3_600
        await trio.sleep(5)

    busy, quiet = await machine.play(machine.steady(0.5, []), silent, act=act)
    (gap,) = gaps(busy, machine.opened)
    assert gap[2] == SUSPENDED
    assert 4_000 <= gap[0] <= 4_250
    assert 3_604_250 <= gap[1] <= 3_604_750
    ((first, last, reason),) = gaps(quiet, machine.opened)
    assert reason == SUSPENDED
    assert 3_250 <= first <= 4_250
    assert 3_604_250 <= last <= 3_605_250


async def test_source_gap_spanning_a_suspend_is_merged_with_it(autojump_clock: trio.testing.MockClock) -> None:
    machine = Machine()

    async def source(send: trio.MemorySendChannel[Piece], ending: trio.Event) -> None:
        await send.send(Fragment(b"a", machine.clock.now(), machine.clock.now()))
        before = machine.clock.now()
        await trio.sleep(5)
        await send.send(Gap(before, machine.clock.now(), X_SILENT))
        await send.send(Fragment(b"b", machine.clock.now(), machine.clock.now()))
        await ending.wait()

    async def act() -> None:
        await trio.sleep(4.99)
        machine.slept += 60
        await trio.sleep(3)

    (pieces,) = await machine.play(source, act=act)
    assert gaps(pieces, machine.opened) == [(0, 65_000, f"{SUSPENDED}; {X_SILENT}")]


@pytest.mark.parametrize("reason", [STARTING, SHARING_RELEASED, LOCKED])
async def test_slow_resume_is_part_of_the_pause(autojump_clock: trio.testing.MockClock, reason: str) -> None:
    machine = Machine()

    async def source(send: trio.MemorySendChannel[Piece], ending: trio.Event) -> None:
        if machine.at():
            resumed = machine.clock.now()
            await trio.sleep(3)
            await send.send(Gap(resumed, machine.clock.now(), reason, "private"))
        await ending.wait()

    async def act() -> None:
        await trio.sleep(1)
        machine.breaks.pause(PAUSED)
        await trio.sleep(10)
        machine.breaks.resume()
        await trio.sleep(5)

    ((gap,),) = await machine.play(source, act=act)
    assert gaps([gap], machine.opened) == [(1_000, 14_000, f"{PAUSED}; {LOCKED}" if reason == LOCKED else PAUSED)]
    assert gap.detail == "private"


async def test_wall_clock_change_is_reported_and_leaves_no_gap(autojump_clock: trio.testing.MockClock) -> None:
    machine = Machine()

    async def act() -> None:
        await trio.sleep(2.75)
        machine.ahead -= 3_600
        await trio.sleep(3)

    (pieces,) = await machine.play(machine.steady(0.5, []), act=act)
    assert gaps(pieces, machine.opened) == []
    times = [one.first - machine.opened for one in pieces]
    assert times == [*range(0, 5_750, 500)]
    (change,) = machine.set
    assert (change.at - machine.opened, change.shows - change.was) == (3_000, -3_600_000)


async def test_suspend_also_reported_by_source_is_one_gap(autojump_clock: trio.testing.MockClock) -> None:
    machine = Machine()

    async def source(send: trio.MemorySendChannel[Piece], ending: trio.Event) -> None:
        await trio.sleep(5.25)
        late = machine.clock.now()
        await send.send(Fragment(b"grabbed before", late, late))
        await send.send(Gap(Millis(machine.opened + 4_900), Millis(machine.clock.now() + 200), "it was suspended"))
        await ending.wait()

    async def act() -> None:
        await trio.sleep(5.1)
        machine.slept += 60
        await trio.sleep(5)

    (pieces,) = await machine.play(source, act=act)
    assert gaps(pieces, machine.opened) == [(5_000, 65_250, SUSPENDED)]


@pytest.mark.parametrize("pieces", [0, 1])
async def test_error_of_a_source_is_never_dropped(pieces: int) -> None:
    async def failing(send: trio.MemorySendChannel[Piece], _ending: trio.Event) -> None:
        for _ in range(pieces):
            await send.send(Gap(Millis(0), Millis(1), "the screen is gone"))
        raise SourceLostError("the screen is gone")

    for _ in range(50):  # trio runs the source and its receiver in a random order
        send, _receive = trio.open_memory_channel[Piece](math.inf)
        with pytest.RaisesGroup(SourceLostError, flatten_subgroups=True):
            await Machine().breaks.source(failing)(send)


@pytest.mark.parametrize(
    ("steps", "expected", "runs"),
    [
        ("pause resume begin", [(0, 30_000, AWAITING_GUEST)], [(30_000, 40_000)]),
        ("pause begin resume", [(0, 20_000, AWAITING_GUEST), (20_000, 30_000, PAUSED)], [(30_000, 40_000)]),
        ("pause resume pause", [(0, 40_000, AWAITING_GUEST)], []),
    ],
)
async def test_postponed_source_starts_only_when_it_is_begun_and_not_paused(autojump_clock, steps, expected, runs):
    machine, ran = Machine(), []
    breaks = machine.breaks
    breaks.postponed = AWAITING_GUEST

    async def act():
        for step in steps.split():
            await trio.sleep(10)
            {"pause": lambda: breaks.pause(PAUSED), "resume": breaks.resume, "begin": breaks.begin}[step]()
        await trio.sleep(10)

    (pieces,) = await machine.play(machine.steady(3, ran), act=act)
    assert (gaps(pieces, machine.opened), ran) == (expected, runs)
