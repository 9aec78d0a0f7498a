"""The session clock against a fake kernel with three manually advanced clocks."""

import time
from collections.abc import Iterator
from dataclasses import dataclass, field

import pytest
from hypothesis import given
from hypothesis import strategies as st

from consensus.ids import Millis
from pipeline.clock import NOTABLE_MS, ClockSet, SessionClock, Suspended

BEGUN = 1_700_000_000_000
MS = 1_000_000


@dataclass
class Kernel:
    """Three clocks in ns. `slow` yields the delay of each reading in ms."""

    wall: int = BEGUN * MS
    awake: int = 5_000 * MS
    asleep: int = 77_000 * MS
    slow: Iterator[int] = field(default_factory=lambda: iter(()))

    def read(self, clock: int) -> int:
        self.run(next(self.slow, 0))
        return {
            time.CLOCK_REALTIME: self.wall,
            time.CLOCK_MONOTONIC: self.awake,
            time.CLOCK_BOOTTIME: self.awake + self.asleep,
        }[clock]

    def run(self, ms: int) -> None:
        self.wall += ms * MS
        self.awake += ms * MS

    def suspend(self, ms: int) -> None:
        self.wall += ms * MS
        self.asleep += ms * MS


def test_session_time_is_elapsed_time_and_ignores_clock_changes() -> None:
    kernel = Kernel()
    clock = SessionClock(kernel.read)
    assert clock.now() == BEGUN
    kernel.run(12_000)
    kernel.wall -= 3_600_000 * MS
    kernel.run(18_000)
    assert clock.now() == BEGUN + 30_000
    kernel.suspend(60_000)
    assert clock.now() == BEGUN + 90_000


def test_session_time_is_not_rounded_behind_the_wall_clock() -> None:
    kernel = Kernel(wall=BEGUN * MS + MS // 2)
    clock = SessionClock(kernel.read)
    kernel.wall += MS // 2
    kernel.awake += MS // 2
    assert clock.now() == BEGUN + 1


steps = st.lists(
    st.tuples(st.sampled_from(["run", "suspend", "set"]), st.integers(0, 10**7), st.booleans()), max_size=30
)


@given(steps)
def test_time_is_monotonic_and_each_suspend_or_change_reported_once(
    steps: list[tuple[str, int, bool]],
) -> None:
    kernel = Kernel()
    clock = SessionClock(kernel.read)
    passed = slept = moved = 0
    before, reported = clock.now(), list[Suspended | ClockSet]()
    for what, ms, back in steps:
        change = NOTABLE_MS + ms
        if what == "run":
            kernel.run(ms)
            passed += ms
        elif what == "suspend":
            kernel.suspend(change)
            passed, slept = passed + change, slept + change
        else:
            kernel.wall += (-change if back else change) * MS
            moved += -change if back else change
        assert clock.now() == BEGUN + passed >= before
        before = clock.now()
        events = clock.poll()
        assert [type(one) for one in events] == {"run": [], "suspend": [Suspended], "set": [ClockSet]}[what]
        reported += events
    assert clock.poll() == ()
    assert sum(one.last - one.first for one in reported if isinstance(one, Suspended)) == slept
    assert sum(one.shows - one.was for one in reported if isinstance(one, ClockSet)) == moved


def test_small_clock_changes_are_reported_when_they_add_up() -> None:
    kernel = Kernel()
    clock = SessionClock(kernel.read)
    reported: list[object] = []
    for _ in range(5):
        kernel.wall += 30 * MS
        reported += clock.poll()
    assert reported == [ClockSet(Millis(BEGUN), Millis(BEGUN), Millis(BEGUN + 120))]


@pytest.mark.parametrize("wait", range(18))
def test_delay_between_readings_is_not_reported_as_change(wait: int) -> None:
    kernel = Kernel()
    clock = SessionClock(kernel.read)
    kernel.slow = iter([0] * wait + [900])
    assert clock.poll() == ()
    kernel.slow = iter(())
    assert clock.poll() == ()


def test_system_clocks_are_used_by_default() -> None:
    clock = SessionClock()
    assert abs(clock.now() - time.time_ns() // MS) < 60_000
    assert clock.now() <= clock.now()
