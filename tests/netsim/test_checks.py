"""Each check reports a failure if and only if its invariant is violated."""

from collections.abc import Callable, Sequence

import pytest

from consensus.ids import Millis
from netsim.engine.checks import Broken, Check, FaultsTook, TimeForward, judge
from netsim.engine.fault_injection import crash, step_clock
from netsim.engine.fault_types import Crash, Cut
from netsim.engine.faults import Plan, apply
from netsim.engine.world import World
from node.overlay.machine import Action, Event
from tests.netsim.toys import Converges, Puppet, Stage


def test_time_going_backwards_is_reported_except_after_restart() -> None:
    stage = Stage(1)
    stage.world.at(50, lambda: step_clock(stage.world, 0, -60_000))
    assert judge(stage.world, 100, [TimeForward(10)]) is None
    stage.world.at(150, lambda: crash(stage.world, 0))
    stage.world.at(160, lambda: stage.world.start(stage.world.nodes[0]))
    assert judge(stage.world, 300, [TimeForward(10)]) is None
    assert stage.world.nodes[0].now(stage.world.now) < 0

    def turn_back() -> None:
        clock = stage.world.nodes[0].clock
        assert clock is not None
        clock.node0 -= 1000

    stage.world.at(350, turn_back)
    broken = judge(stage.world, 400, [TimeForward(10)])
    assert broken is not None
    assert (broken.check, broken.now, broken.node) == ("TimeForward", 350, 0)


def test_planned_fault_that_never_happened_is_reported() -> None:
    plan = Plan((Crash(0, 500),))
    for until, happened in ((499, False), (500, True)):
        stage = Stage(2)
        apply(stage.world, plan)
        broken = judge(stage.world, until, [FaultsTook(plan)])
        assert (broken is None) == happened
        assert broken is None or broken.sentence == "crashes were planned, but none happened"


def test_partition_that_affected_no_traffic_is_reported() -> None:
    plan = Plan((Cut("x", 100, (0,), (1,)),))
    for talk in (False, True):
        stage = Stage(2)
        apply(stage.world, plan)
        if talk:
            stage.world.at(200, lambda: stage.send(0, 1, b"x"))  # noqa: B023 - called before the next one is made
        broken = judge(stage.world, 5000, [FaultsTook(plan)])
        assert (broken is None) == talk


@pytest.mark.parametrize(
    ("reached", "until", "sentence"),
    [
        (lambda now: now >= 1500, 3000, None),
        (lambda now: now >= 2000, 3000, None),
        (lambda now: now >= 2001, 3000, "the goal was not reached 1000 ms after the last fault"),
        (lambda now: now < 1500, 3000, "the goal held from 1000, but no longer holds"),
        (lambda now: now < 1500, 1400, "the run ended 600 ms before the goal was due"),
        (lambda now: now < 500 or now >= 1800, 3000, None),  # the state during the faults is ignored
    ],
)
def test_goal_must_be_reached_by_deadline_and_keep_holding(
    reached: Callable[[int], bool], until: int, sentence: str | None
) -> None:
    check = Converges("the goal", lambda world: reached(world.now), after=1000, within_ms=1000, every_ms=100)
    broken = judge(Stage(1).world, until, [check])
    assert (broken and broken.sentence) == sentence


def test_state_machine_exception_always_fails_run() -> None:
    class Faulty(Puppet):
        def handle(self, now: Millis, event: Event) -> Sequence[Action]:
            raise ZeroDivisionError

    stage = Stage(2, make=Faulty)
    stage.world.at(70, lambda: stage.act(1))
    broken = judge(stage.world, 1000, [])
    assert broken is not None
    assert (broken.check, broken.now, broken.node) == ("MachineRaised", 70, 1)


def test_first_violation_stops_run_at_its_timestamp() -> None:
    class Told(Check):
        def __init__(self, at: int) -> None:
            self.at = at

        def watch(self, world: World, report: Callable[[int, str], None]) -> None:
            world.at(self.at, lambda: report(0, f"at {self.at}"))

        def end(self, world: World, report: Callable[[int, str], None]) -> None:
            raise AssertionError("a run that broke has no end")

    stage = Stage(1)
    broken = judge(stage.world, 1000, [Told(300), Told(200), Told(201)])
    assert broken == Broken("Told", 200, 0, "at 200")
    assert stage.world.now == 200


def test_running_excludes_crashed_nodes() -> None:
    stage = Stage(3)
    crash(stage.world, 1)
    assert [node.index for node in stage.world.nodes if node.up] == [0, 2]
