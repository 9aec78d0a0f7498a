"""A failed run can be reproduced from its recipe, from its replay file and with a shrunk fault plan."""

import json
import re
import sys
from collections.abc import Iterable, Sequence
from dataclasses import replace
from importlib import import_module
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from consensus.encoding import encode
from consensus.ids import Millis, NodeId
from netsim.engine.checks import Broken, Check
from netsim.engine.fault_types import Churn, Crash, Cut, Fault, Restart
from netsim.engine.faults import Plan
from netsim.engine.nodes import Make
from netsim.engine.replay import (
    Build,
    InvalidReplayError,
    LifeOnTape,
    Recipe,
    ReplayDivergedError,
    Tape,
    _pack,
    capture,
    code_digest,
    perform,
    read,
    replay,
    shrink,
    sources,
    write,
)
from netsim.engine.seeds import derive
from netsim.engine.world import World
from node.overlay.machine import Action, Event, TimerFired
from tests.netsim.toys import Gossiper, Heard, Publish, gossip_world, gossipers

PLAN = Plan(
    (Crash(2, 30_000, 20_000, "half"), Cut("x", 4000, (0, 1), (3,), 30_000), Churn(0, 60_000, 9000, 9000, (4,)))
)
RECIPE = Recipe("gossip", 5, 6, 200_000, (("flavour", "plain"), ("fanout", 3)), PLAN)


def replay_life(life: LifeOnTape, node_id: NodeId, seed: int, make: Make) -> int | None:
    """Feed a new state machine the recorded events, and return the first step whose actions differ, or None."""
    again = make(node_id, derive(seed, "node", node_id, life.number), dict(life.records))
    for number, (now, event, actions) in enumerate(life.moments):
        got = again.start(Millis(now)) if event is None else again.handle(Millis(now), event)
        if encode(_pack(tuple(got))) != actions:
            return number
    return None


class Forgetful:
    """A check that fails when a node hears the same rumour twice."""

    def watch(self, world: World, report: object) -> None:
        assert callable(report)
        heard: dict[tuple[int, bytes], None] = {}

        def hear(_now: int, node: int, fact: Heard) -> None:
            if (node, fact.rumour) in heard:
                report(node, f"heard {fact.rumour.hex()} again")
            heard[node, fact.rumour] = None

        world.on_fact(Heard, hear)

    def end(self, world: World, report: object) -> None:
        pass


def build(recipe: Recipe, recorded: Iterable[int]) -> tuple[World, Sequence[Check]]:
    """Build a simulation that fails because a crash with a torn write makes a node hear a rumour twice."""
    world, checks = gossip_world(recipe, recorded)
    return world, [*checks, Forgetful()]


@pytest.fixture(scope="module")
def tape() -> Tape:
    plan = Plan(tuple(replace(f, torn="lost") if isinstance(f, Crash) else f for f in PLAN.faults))
    recipe = replace(RECIPE, plan=plan)
    world, broken = perform(recipe, build)
    assert broken is not None
    assert (broken.check, broken.node) == ("Forgetful", 2)
    return capture(recipe, build, broken, world.digest())


def test_replay_file_round_trips_and_replays_exactly(tape: Tape, tmp_path: Path) -> None:
    write(tmp_path / "tape", tape)
    again = read(tmp_path / "tape", [Publish])
    assert again == tape
    assert replay(again, build).now == tape.broken.now
    header = json.loads((tmp_path / "tape").read_bytes().partition(b"\n")[0])
    assert (header["scenario"], header["seed"], header["node"], header["code"]) == ("gossip", 5, 2, code_digest())


def test_recorded_events_give_same_actions_in_new_state_machine(tape: Tape) -> None:
    ((node_id, lives),) = tape.lives
    assert [life.number for life in lives] == [1, 2]
    assert lives[1].records
    assert all(len(life.moments) > 5 for life in lives)
    for life in lives:
        assert replay_life(life, node_id, tape.recipe.seed, gossipers(6)) is None


def test_first_diverging_step_is_found(tape: Tape) -> None:
    class Changed:
        def __init__(self, machine: Gossiper) -> None:
            self.start = machine.start
            self.machine = machine
            self.ticks = 0

        def handle(self, now: Millis, event: Event) -> Sequence[Action]:
            self.ticks += isinstance(event, TimerFired)
            actions = self.machine.handle(now, event)
            return actions if self.ticks < 3 else actions[:-1]

    ((node_id, lives),) = tape.lives
    ticks = [number for number, moment in enumerate(lives[0].moments) if isinstance(moment.event, TimerFired)]
    assert replay_life(lives[0], node_id, tape.recipe.seed, gossipers(6, Changed)) == ticks[2]
    assert replay_life(lives[0], node_id, tape.recipe.seed + 1, gossipers(6)) == 0


def test_nondeterministic_run_is_detected(tape: Tape) -> None:
    runs = iter(range(100))

    def unsteady(recipe: Recipe, recorded: Iterable[int]) -> tuple[World, Sequence[Check]]:
        return build(replace(recipe, seed=recipe.seed + next(runs)), recorded)

    replay(tape, unsteady)
    with pytest.raises(ReplayDivergedError, match="heard"):
        replay(tape, unsteady)
    with pytest.raises(ReplayDivergedError):
        capture(tape.recipe, build, tape.broken, "another digest")


@pytest.mark.parametrize(
    ("spoil", "sentence"),
    [
        (
            lambda data: data.replace(b'"lucid_tape": 1', b'"lucid_tape": 2', 1),
            "a replay file of version 2, but this program reads version 1",
        ),
        (
            lambda data: re.sub(b'"commit": "[^"]*"', b'"commit": ""', data, count=1).replace(
                code_digest().encode(), bytes(64).hex()[:64].encode(), 1
            ),
            "written by different code (00000000)",
        ),
        (
            lambda data: re.sub(
                b'"code": "[^"]*", "commit": "[^"]*"', b'"code": "00", "commit": "abc1234"', data, count=1
            ),
            "written by different code (00, commit abc1234): check out abc1234, or run",
        ),
        (
            lambda data: re.sub(
                b'"code": "[^"]*", "commit": "[^"]*"', b'"code": "00", "commit": "abc1234+"', data, count=1
            ),
            "written by different code (00, commit abc1234+): check out that code, or run",
        ),
        (
            lambda data: re.sub(b'"code": "[^"]*", "commit": "[^"]*"', b'"code": "00"', data, count=1),
            "written by different code (00): check out that code, or run",
        ),
        (lambda data: b"not a tape", "tape is not a replay file"),
        (lambda data: b"[]\n" + data, "tape is not a replay file"),
        (lambda data: data[:-1], "tape is damaged"),
        (lambda data: data.replace(b"Publish", b"Perform"), "add it to the command types"),
    ],
)
def test_unusable_replay_file_is_rejected_with_message(
    tape: Tape, tmp_path: Path, spoil: object, sentence: str
) -> None:
    assert callable(spoil)
    write(tmp_path / "tape", tape)
    whole = (tmp_path / "tape").read_bytes()
    spoilt = spoil(whole)
    assert spoilt != whole
    (tmp_path / "tape").write_bytes(spoilt)
    with pytest.raises(InvalidReplayError) as caught:
        read(tmp_path / "tape", [Publish])
    assert sentence in str(caught.value)


def test_network_wide_failure_records_no_node_history() -> None:
    deaf: Build = gossip_world
    recipe = replace(RECIPE, plan=Plan((Crash(2, 3000),)), duration_ms=250_000)
    world, broken = perform(recipe, deaf)
    assert broken is not None
    assert broken == Broken("Converges", world.now, -1, broken.sentence)
    assert capture(recipe, deaf, broken, world.digest()).lives == ()


CRASHES: list[Fault] = [Crash(node, 10 * node) for node in range(16)]


@given(st.sets(st.integers(0, 15), min_size=1, max_size=4))
def test_shrinking_keeps_exactly_the_relevant_faults(guilty: set[int]) -> None:
    tried: list[Plan] = []

    def fails(plan: Plan) -> bool:
        tried.append(plan)
        return guilty <= {fault.node for fault in plan.faults if isinstance(fault, Crash)}

    small, runs = shrink(Plan(tuple(CRASHES)), 16, fails)
    assert small == Plan(tuple(CRASHES[node] for node in sorted(guilty)))
    assert runs == len(tried) < 120


def test_shrinking_respects_budget_and_tries_only_valid_plans() -> None:
    faults = [fault for node in range(8) for fault in (Crash(node, 1), Restart(node, 2))]

    def fails(plan: Plan) -> bool:
        restarted = {fault.node for fault in plan.faults if isinstance(fault, Restart)}
        assert restarted <= {fault.node for fault in plan.faults if isinstance(fault, Crash)}
        return 3 in restarted

    assert shrink(Plan(tuple(faults)), 8, fails)[0] == Plan((Crash(3, 1), Restart(3, 2)))
    partly, runs = shrink(Plan(tuple(faults)), 8, fails, runs_max=2)
    assert runs == 2
    assert 2 < len(partly.faults) < 16


def test_code_digest_covers_every_module_used_in_a_run() -> None:
    import_module("netsim.__main__")  # do not rely on other tests to load the scenarios
    made_of = ("consensus", "netsim", "node.overlay")
    loaded = {
        Path(module.__file__ or "")
        for name, module in sys.modules.copy().items()
        if f"{name}.".startswith(tuple(f"{package}." for package in made_of))
    }
    assert len(loaded) > 50
    assert loaded <= {*sources()}
