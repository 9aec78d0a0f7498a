"""Long waits under virtual time, with a machine that is suspended or whose clock is set."""

import math

import pytest
import trio

from node.runtime import calendar_waits
from node.runtime.calendar_waits import LOOK_S, Countdown, wait_for_moment, wait_period


class Machine:
    skipped_s = 0

    def now(self):
        return round((trio.current_time() + self.skipped_s) * 1000)

    async def skip(self, after_s, seconds):
        await trio.sleep(after_s)
        self.skipped_s += seconds


@pytest.fixture
def machine(monkeypatch):
    machine = Machine()
    monkeypatch.setattr(calendar_waits, "uptime_ms", machine.now)
    return machine


@pytest.mark.parametrize(("slept_s", "awake_s"), [(0, 1000), (600, 400), (10**7, 100 + LOOK_S)])
async def test_period_includes_a_suspension(autojump_clock, machine, nursery, slept_s, awake_s):
    countdown = Countdown(1000)
    nursery.start_soon(machine.skip, 101, slept_s)
    await wait_period(1000)
    assert (trio.current_time(), countdown.left_s()) == (awake_s, 0)


@pytest.mark.parametrize(("set_by_s", "waited_s"), [(-500, 1500), (600, 400), (10**7, 100 + LOOK_S)])
async def test_moment_follows_a_clock_that_is_set(autojump_clock, machine, nursery, set_by_s, waited_s):
    nursery.start_soon(machine.skip, 101, set_by_s)
    await wait_for_moment(1_000_000, machine.now)
    assert trio.current_time() == waited_s


@pytest.mark.parametrize("seconds", [1000, math.inf])
async def test_event_ends_a_wait_at_once(autojump_clock, machine, nursery, seconds):
    event = trio.Event()

    async def set_event():
        await trio.sleep(13)
        event.set()

    nursery.start_soon(set_event)
    await wait_period(seconds, unless=event)
    assert trio.current_time() == 13
