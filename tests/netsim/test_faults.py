"""Fault plans: parsing, validation, expansion and execution."""

from dataclasses import replace
from random import Random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from netsim.engine.fault_types import (
    KINDS,
    OF_CHUNKS,
    OF_CONSENSUS,
    Churn,
    Crash,
    Cut,
    DriftClock,
    Fault,
    Freeze,
    FullDisk,
    Gone,
    Heal,
    Hours,
    Join,
    MassRestart,
    Restart,
    Restore,
    Slow,
    StepClock,
    WrongClock,
)
from netsim.engine.faults import InvalidPlanError, Plan, apply, expand, format_fault, parse, validate_plan
from netsim.engine.world import Started, Stopped
from netsim.scenario_kinds import Instrumentation, kind_of
from netsim.scenarios import describe_plan, named, recipe
from tests.examples import examples
from tests.netsim.toys import Stage, digest_of

NODES = 6

TOML = """
[[crash]]
node = 3
at = 10_000
down_ms = 60_000
torn = "half"

[[cut]]
name = "atlantic"
at = 5
sources = [0, 1]
targets = [2]

[[heal]]
name = "atlantic"
at = 9_000
"""


def test_format_fault_shows_kind_and_fields() -> None:
    assert format_fault(Freeze(2, 100_000, 5_000)) == "freeze: node = 2, at = 100000, for_ms = 5000"
    assert (
        format_fault(Cut("a", 7, (0,), (1, 2))) == "cut: name = a, at = 7, sources = [0], targets = [1, 2], for_ms = 0"
    )


def test_plan_is_parsed_from_toml() -> None:
    assert parse(TOML) == Plan(
        (Crash(3, 10_000, 60_000, "half"), Cut("atlantic", 5, (0, 1), (2,)), Heal("atlantic", 9_000))
    )
    assert parse("") == Plan()


@pytest.mark.parametrize(
    ("text", "sentence"),
    [
        ("[[crash]", "the plan is not valid TOML"),
        ("[[meteor]]", "there is no fault [[meteor]]"),
        ("[crash]\nnode = 1", "in double brackets"),
        ("[[crash]]\nnode = 1", "[[crash]] is missing at"),
        ("[[crash]]\nnode = 1\nat = 1\nwhy = 1", "[[crash]] has no field why"),
        ("[[crash]]\nnode = 1.5\nat = 1", "[[crash]] node must be a whole number"),
        ("[[crash]]\nnode = true\nat = 1", "[[crash]] node must be a whole number"),
        ("[[heal]]\nname = 1\nat = 1", "[[heal]] name must be text"),
        ("[[gone]]\nnodes = 1\nat = 1", "[[gone]] nodes must be a list"),
    ],
)
def test_malformed_plan_is_rejected_with_message(text: str, sentence: str) -> None:
    with pytest.raises(InvalidPlanError) as caught:
        parse(text)
    assert sentence in str(caught.value)


@pytest.mark.parametrize(
    ("faults", "sentence"),
    [
        ([Crash(6, 0)], "there is no node 6 among 6"),
        ([Crash(-1, 0)], "there is no node -1"),
        ([Crash(0, -5)], "at must not be negative"),
        ([Crash(0, 0, -1)], "must not be negative"),
        ([Crash(0, 0, torn="twice")], "torn must be"),
        ([Crash(0, 0), Crash(0, 5)], "node 0 is down at that time"),
        ([Crash(0, 0, 10), Crash(0, 9)], "node 0 is down at that time"),
        ([Restart(0, 5)], "node 0 is not down at that time"),
        ([Crash(0, 5), Restart(0, 4)], "node 0 is not down at that time"),
        ([Crash(0, 5, 10), Restart(0, 20)], "node 0 is not down at that time"),
        ([Gone((0, 1), 3), Freeze(1, 4, 10)], "node 1 has left permanently"),
        ([Gone((0, 1), 3), Restart(1, 4)], "node 1 has left permanently"),
        ([Gone((1,), 3), Join(1, 4)], "node 1 has left permanently"),
        ([Gone((), 3)], "nodes must not be empty"),
        ([Freeze(0, 0, 0)], "for_ms must be above 0"),
        ([FullDisk(0, 0, -1)], "must not be negative"),
        ([StepClock(0, 0, 0)], "delta_ms must not be 0"),
        ([DriftClock(0, 0, 600_000)], "the drift must not exceed"),
        ([MassRestart(0, 1001, 5)], "between 1 and 1000"),
        ([Churn(5, 5, 1, 1)], "until must be after"),
        ([Churn(0, 50, 10, 10), Crash(0, 20)], "node 0 is under churn at that time"),
        ([Heal("x", 3), Cut("x", 4, (0,), (1,))], "there is no cut x to heal"),
        ([Cut("x", 4, (0,), (1,), 10), Heal("x", 20)], "there is no cut x to heal"),
        ([Cut("x", 4, (0,), (1,)), Cut("x", 5, (0,), (1,))], "a cut named x is already active"),
        ([Cut("x", 4, (), (1,))], "sources and targets must not be empty"),
    ],
)
def test_contradictory_plan_is_rejected_with_message(faults: list[Fault], sentence: str) -> None:
    assert sentence in "; ".join(validate_plan(Plan(tuple(faults)), NODES))
    stage = Stage(NODES)
    with pytest.raises(InvalidPlanError):
        apply(stage.world, Plan(tuple(faults)))


@pytest.mark.parametrize(
    "faults",
    [
        [Crash(0, 5), Restart(0, 6), Crash(0, 7, 3), Crash(0, 10)],
        [Restart(0, 6), Crash(0, 5)],
        [FullDisk(0, 1), Restart(0, 50)],
        [Cut("x", 4, (0,), (1,), 6), Cut("x", 10, (0,), (1,)), Heal("x", 11), Cut("y", 4, (0,), (1,))],
        [Churn(0, 50, 10, 10, (1, 2)), Crash(0, 20), Crash(1, 60)],
    ],
)
def test_consistent_edge_case_plans_are_accepted(faults: list[Fault]) -> None:
    assert validate_plan(Plan(tuple(faults)), NODES) == []


def test_expansion_is_deterministic_and_independent_per_fault() -> None:
    churn, mass = Churn(0, 3_600_000, 600_000, 60_000), MassRestart(50, 500, 10, 5)
    plan = expand(Plan((churn, mass)), 1, 100)
    assert plan == expand(Plan((churn, mass)), 1, 100) != expand(Plan((churn, mass)), 2, 100)
    crashes = [fault for fault in plan.faults if isinstance(fault, Crash)]
    assert plan.faults == (*expand(Plan((churn,)), 1, 100).faults, *expand(Plan((mass,)), 1, 100).faults)
    assert all(0 < crash.at < churn.until and crash.at + crash.down_ms <= churn.until for crash in crashes[:-50])
    assert 400 < len(crashes) - 50 < 650  # 100 nodes, one hour of 11-minute cycles
    assert len({crash.node for crash in crashes[-50:]}) == 50
    assert all(50 <= crash.at <= 55 and crash.down_ms == 10 for crash in crashes[-50:])
    assert expand(Plan((Gone((1, 2), 7),)), 1, 100).faults == (Crash(1, 7), Crash(2, 7))


def test_plan_ends_with_its_last_fault() -> None:
    ends: list[tuple[Fault, int]] = [
        (Crash(0, 5, 6), 11),
        (Freeze(0, 5, 7), 12),
        (Cut("x", 5, (0,), (1,), 8), 13),
        (MassRestart(5, 1, 2, 7), 14),
        (Churn(5, 15, 1, 1), 15),
        (Gone((0,), 16), 16),
    ]
    assert [Plan((fault,)).end for fault, _ in ends] == [end for _, end in ends]
    assert Plan(tuple(fault for fault, _ in ends)).end == 16
    assert Plan().end == 0


def test_every_fault_happens_on_schedule() -> None:
    faults: list[Fault] = [
        Crash(0, 100, 50), Crash(1, 100), Restart(1, 200), Freeze(2, 100, 100), FullDisk(3, 100, 100),
        StepClock(4, 100, 1000), DriftClock(5, 100, 1000), Cut("x", 100, (0,), (1,), 100), Cut("y", 100, (1,), (0,)),
        Heal("y", 200), MassRestart(300, 1000, 50), Churn(1000, 100_000, 5000, 5000), Gone((0,), 200_000),
        Slow((2, 3), 100, 500, 100), Restore(1, 160_000, 100),
    ]  # fmt: skip
    assert {*map(type, faults), *OF_CHUNKS, *OF_CONSENSUS, Hours} == {*KINDS.values()}
    stage = Stage(NODES)
    apply(stage.world, Plan(tuple(faults)))
    nodes, circuits = stage.world.nodes, stage.world.circuits

    def state() -> tuple[list[int], bool, bool, bool, list[str]]:
        up = [node.index for node in nodes if node.up]
        return up, nodes[2].frozen, nodes[3].disk_full, nodes[4].clock is not None, sorted(circuits.cuts)

    told = []
    for until in (99, 100, 150, 200, 320, 350):
        stage.world.run(until)
        told.append(state())
    everyone = list(range(NODES))
    assert told == [
        (everyone, False, False, False, []),
        ([2, 3, 4, 5], True, True, True, ["x", "y"]),
        ([0, 2, 3, 4, 5], True, True, True, ["x", "y"]),
        (everyone, False, False, True, []),
        ([], False, False, True, []),
        (everyone, False, False, True, []),
    ]
    stage.world.run(150_000)
    assert [node.up for node in nodes] == [True] * NODES
    assert min(node.life for node in nodes) > 4
    nodes[1].records["table", ()] = b"row"
    stage.world.run(160_000)
    assert (nodes[1].up, nodes[1].records) == (False, {})
    stage.world.run(200_000)
    assert (nodes[0].up, nodes[1].up) == (False, True)


def test_random_crashes_do_not_end_a_planned_outage() -> None:
    planned = (Crash(0, 10), Crash(1, 10, 50_000), Crash(2, 10), Restart(2, 150_000))
    stage = Stage(NODES)
    apply(stage.world, Plan((*planned, Churn(1_000, 100_000, 2_000, 2_000), MassRestart(5, 1000, 500))))
    starts = []
    stage.world.on_fact(Started, lambda now, index, _fact: starts.append((index, now)))
    stage.world.run(200_000)
    returns = [min((now for index, now in starts if index == node and now > 10), default=None) for node in range(4)]
    assert returns == [None, 50_010, 150_000, 505]


def random_fault(rng: Random) -> Fault:
    """Draw a fault on a coarse grid of times, so that many begin or end at the same moment."""
    node, at, span = rng.randrange(NODES), 1_000 * rng.randrange(12), 1_000 * rng.randint(1, 6)
    return rng.choice(
        (
            Gone((node,), at),
            Crash(node, at, rng.choice((0, span))),
            Restart(node, at),
            Restore(node, at, span),
            Freeze(node, at, span),
            FullDisk(node, at, span),
            WrongClock(node, at, 5_000, span),
            MassRestart(at, 800, span, rng.choice((0, span))),
            Churn(at, at + span, 500, 1_000),
        )
    )


def test_departed_node_stays_away_under_random_combinations_of_faults() -> None:
    left_while_down = 0
    for seed in range(300):
        rng = Random(seed)
        plan = valid_plan([random_fault(rng) for _ in range(10)])
        departures = sorted((fault.at, fault.nodes[0]) for fault in plan.faults if isinstance(fault, Gone))
        world = Stage(NODES).world
        faults = apply(world, plan).faults
        lives = {}
        for at, node in departures:
            world.run(max(0, at - 1))
            left_while_down += not world.nodes[node].up
            world.run(at)
            lives.setdefault(node, world.nodes[node].life)
            # A devnet has only the expanded plan.
            crashes = [fault for fault in faults if isinstance(fault, Crash) and fault.node == node]
            assert all(crash.at + crash.down_ms <= at for crash in crashes), (seed, plan)
        world.run(30_000)
        assert all(world.nodes[node].life == life and not world.nodes[node].up for node, life in lives.items()), seed
    assert left_while_down > 30


SHORT = {"slot_s": "600", "hour_slots": "3"}


@pytest.mark.component
@pytest.mark.parametrize(
    ("name", "minutes", "options", "departure"),
    [
        ("agree-churn", 240, {**SHORT, "down": "50"}, Gone((2,), 600_000)),  # before the churn
        ("agree-churn", 240, {**SHORT, "down": "50"}, Gone((2,), 3_600_000)),
        ("agree-leaderless", 240, SHORT, Gone((1, 2), 3_600_000)),
        ("agree-dead", 240, {**SHORT, "dead": "25"}, Gone((3,), 3_600_000)),  # it has already failed
        ("club-nights", 2_700, {"slot_s": "3600", "hour_slots": "3"}, Gone((0,), 3_600_000)),
        ("club-nights", 2_700, {"slot_s": "3600", "hour_slots": "3"}, Gone((0,), 12 * 3_600_000)),  # asleep
        ("club-clocks", 240, SHORT, Gone((0,), 600_000)),
    ],
)
def test_node_leaves_a_scenario_that_would_restart_it(name, minutes, options, departure) -> None:
    what = recipe(named(name), 4, 1, minutes, options, Plan((departure,)))
    world = kind_of(name).stage(what, (), Instrumentation()).world
    begun = world.now
    world.run(begun + departure.at)
    lives = [world.nodes[node].life for node in departure.nodes]
    world.run(begun + what.duration_ms)
    assert [(world.nodes[node].life, world.nodes[node].up) for node in departure.nodes] == [(n, False) for n in lives]
    own = [fault for fault in describe_plan(what)["faults"] if fault["kind"] == "crash"]
    assert all(one["at"] + one["down_ms"] <= departure.at for one in own if one["node"] in departure.nodes)


@pytest.mark.component
def test_killed_leader_stays_down_for_half_a_slot() -> None:
    what = recipe(named("agree-leaderless"), 4, 1, 60, {"hour_slots": "3"}, Plan())
    world = kind_of(what.scenario).stage(what, (), Instrumentation()).world
    stops, outages = {}, set()
    world.on_fact(Stopped, lambda now, index, _fact: stops.update({index: now}))
    world.on_fact(Started, lambda now, index, _fact: index in stops and outages.add(now - stops[index]))
    world.run(world.now + what.duration_ms)
    assert outages == {60_000}


NODE, AT = st.integers(0, NODES - 1), st.integers(0, 50_000)
GROUP = st.lists(NODE, min_size=1, max_size=3).map(tuple)
FAULT = st.one_of(
    st.builds(Crash, NODE, AT, st.integers(0, 30_000), st.sampled_from(["", "lost", "half"])),
    st.builds(Restart, NODE, AT),
    st.builds(Freeze, NODE, AT, st.integers(1, 90_000)),
    st.builds(FullDisk, NODE, AT, st.integers(0, 30_000)),
    st.builds(StepClock, NODE, AT, st.integers(-100_000, 100_000)),
    st.builds(DriftClock, NODE, AT, st.integers(-500_000, 500_000)),
    st.builds(MassRestart, AT, st.integers(1, 1000), st.integers(1, 30_000), st.integers(0, 5000)),
    st.builds(Gone, GROUP, AT),
    st.builds(Churn, AT, AT.map(lambda at: at + 50_000), st.integers(1000, 60_000), st.integers(1000, 60_000), GROUP),
    st.builds(Cut, st.sampled_from("ab"), AT, GROUP, GROUP, st.integers(0, 60_000)),
    st.builds(Heal, st.sampled_from("ab"), AT),
)


def valid_plan(faults: list[Fault]) -> Plan:
    """Build a plan from the faults that do not contradict earlier ones."""
    plan = Plan()
    for fault in faults:
        if not validate_plan(longer := replace(plan, faults=(*plan.faults, fault)), NODES):
            plan = longer
    return plan


@given(st.lists(FAULT, max_size=10), st.integers(0, 2**40))
@settings(max_examples=examples(25))
def test_any_valid_plan_runs_deterministically_without_error(faults: list[Fault], seed: int) -> None:
    plan = valid_plan(faults)
    assert digest_of(seed, NODES, plan) == digest_of(seed, NODES, plan)
