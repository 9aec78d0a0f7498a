"""Daily and weekly hours: every kind of scenario keeps them, whatever else happens to a node."""

import json
import re
from pathlib import Path
from statistics import median

import pytest

from consensus.time_units import MINUTE_MS
from netsim.__main__ import main
from netsim.catalogue import SCENARIOS
from netsim.engine import replay
from netsim.engine.checks import Broken, judge
from netsim.engine.fault_types import Crash, Gone, Hours
from netsim.engine.faults import InvalidPlanError, Plan
from netsim.engine.world import EPOCH
from netsim.rewards import cases
from netsim.rewards.operators import rigs
from netsim.scenario_kinds import KINDS, Instrumentation, kind_of
from netsim.scenarios import describe_plan, named, recipe

pytestmark = pytest.mark.component

HOUR = 60 * MINUTE_MS
HOURLY = {"slot_s": "900", "hour_slots": "4", "report_slots": "8"}
MANUAL = (Path(__file__).parents[2] / "docs/reference/simulator.md").read_text()


def staged(name: str, nodes: int, minutes: int, options: dict[str, str], *faults):
    what = recipe(named(name), nodes, 1, minutes, options, Plan(faults))
    return what, kind_of(name).stage(what, (), Instrumentation())


def running_at(made, node: int, minutes: list[float]) -> list[bool]:
    seen = []
    for minute in minutes:
        made.world.run(EPOCH + int(minute * MINUTE_MS))
        seen.append(made.world.nodes[node].up)
    return seen


def test_every_kind_of_scenario_takes_hours() -> None:
    assert all(KINDS[scenario.kind].faults["hours"] is Hours for scenario in SCENARIOS.values())


@pytest.mark.parametrize(
    ("name", "nodes", "minutes", "options"),
    [
        ("bootstrap", 5, 15, {"messages": "1", "look_ups": "0"}),
        ("gossip-calm", 10, 4, {"rate": "5"}),
        ("durability", 10, 1_600, {"chunks": "1", "liars": "0"}),
        ("leases", 5, 2_880, {}),
        ("agree-steady", 5, 360, HOURLY),
    ],
)
def test_node_runs_only_in_the_hours_of_its_zone(name, nodes, minutes, options) -> None:
    _, made = staged(name, nodes, minutes, options, Hours("Thu 05:32-05:33", (4,), "Asia/Kolkata"))
    assert running_at(made, 4, [1.9, 2.1, 2.9, 3.1]) == [False, True, True, False]
    assert made.world.nodes[3].up


def test_other_faults_start_no_node_at_night_and_the_morning_ends_none_of_them() -> None:
    faults = (Hours("02:00-04:00, 06:00-08:00", (1,)), Crash(1, 3 * HOUR, 2 * HOUR), Crash(1, 9 * HOUR, 18 * HOUR))
    what, made = staged("agree-steady", 3, 42 * 60, HOURLY, *faults, Gone((1,), 29 * HOUR))
    planned = [(fault["at"] // HOUR, fault["down_ms"] // HOUR) for fault in describe_plan(what)["faults"]]
    assert planned == [(0, 2), (3, 3), (8, 19), (28, 0)]
    on = running_at(made, 1, [60 * hour + 30 for hour in range(42)])
    assert [hour for hour in range(42) if on[hour]] == [2, 6, 7, 27]


def test_newcomer_waits_for_its_arrival_and_its_hours() -> None:
    _, made = staged("club-grows", 4, 120, {}, Hours("00:05-00:10, 00:55-23:00", (3,)))
    arrival = (made.measures.society.arrivals[made.world.nodes[3].id] - EPOCH) / MINUTE_MS
    assert 10 < arrival < 54
    assert running_at(made, 3, [7, arrival + 0.5, 56]) == [False, False, True]


def test_replacement_keeps_the_hours_and_a_night_is_no_departure() -> None:
    options = {"chunks": "1", "liars": "0", "departures": "99", "away": "20"}
    _, made = staged("durability", 10, 6 * 1_440, options, Hours("06:00-22:00"))
    made.world.run(EPOCH + 4 * 24 * HOUR + 3 * HOUR)
    holders = made.population.holders
    assert (len(holders), max(holders) > 10) == (10, True)
    assert not any(made.world.nodes[index].up for index in holders)


def test_gossip_is_expected_only_where_nodes_stay_on() -> None:
    what, made = staged("gossip-calm", 10, 4, {"rate": "10"}, Hours("00:01-00:03", (0, 5)))
    assert judge(made.world, EPOCH + what.duration_ms, made.checks) is None
    assert made.measures.wanted == 8 * len(made.measures.sent) > 0
    assert max(made.measures.waits()) < 5_000


def test_bound_allows_for_the_slots_of_those_who_sleep() -> None:
    options = {"colluders": "1", "tactic": "2", "times": "1", "away": "0", "rules": "4"}
    _, made = staged("poot-collude", 6, 4 * 1_440, options, Hours("04:00-22:00", (0, 1, 2, 3, 4)))
    made.play(lambda _played, _of: None)
    (row,) = made.rows
    assert row.share_slots > 1.33 * row.share_work + 0.01
    assert row.is_within
    assert row.awake_ratio == pytest.approx(1, abs=0.33)


def test_bound_with_hours_still_notices_a_gain(monkeypatch) -> None:
    monkeypatch.setattr(cases, "ADVERSARIES_MAX", 100)
    options = {"colluders": "3", "tactic": "1", "real": "10", "sleep_h": "4"}
    _, made = staged("poot-collude", 5, 2 * 1_440, options)
    made.play(lambda _played, _of: None)
    assert made.violations()


OFFICE = re.findall(r"```toml\n(.*?)```", MANUAL.partition("# Give nodes their hours\n")[2], re.S)[0]


@pytest.mark.long
def test_office_of_the_manual_shows_each_nodes_credit(tmp_path, capsys) -> None:
    (tmp_path / "office.toml").write_text(OFFICE)
    assert main(["run", str(tmp_path / "office.toml"), "--json"]) == 0
    rows = json.loads(capsys.readouterr().out)["credit"]
    assert [row["share_credit"] for row in rows] == pytest.approx([row["share_work"] for row in rows], rel=0.2)
    assert len(rows) == 5


def test_office_hours_show_what_rules_3_credit(tmp_path, capsys) -> None:
    (tmp_path / "office.toml").write_text(f'base = "poot-baseline"\nnodes = 5\n{OFFICE[OFFICE.index("[[") :]}')
    assert main(["run", str(tmp_path / "office.toml"), "--minutes=4320", "--json"]) == 0
    numbers = json.loads(capsys.readouterr().out)
    assert numbers["affected"]["events"]["slots with a node outside its hours"] > 1_000
    assert {row["credit_ratio"] for row in numbers["table"]} == {0}


def test_computers_can_be_off_for_most_of_the_time() -> None:
    assert median(rig.up for rig in rigs(1, 400, away=0.7)) == pytest.approx(300, abs=60)
    staged("poot-baseline", 5, 1_440, {"away": "99.9"})


def test_hours_survive_a_replay_file(tmp_path) -> None:
    what, _ = staged("agree-steady", 3, 360, HOURLY, Hours("Mon-Fri 09:00-18:00", (1,), "UTC+2"))
    replay.write(tmp_path / "tape", replay.Tape(what, Broken("Check", 0, -1, ""), ""))
    assert replay.read(tmp_path / "tape").recipe == what


@pytest.mark.parametrize(
    ("faults", "message"),
    [
        ([Hours("9-5")], "could mean the day or the night"),
        ([Hours("")], "hours is empty"),
        ([Hours("09:00-17:00", time_zone="Berlni")], "is not a time zone"),
        ([Hours("09:00-17:00", (3,))], "there is no node 3"),
        ([Hours("09:00-17:00", at=5 * HOUR)], "the hours end before they start"),
        ([Hours("09:00-17:00"), Hours("20:00-21:00", (1,))], "node 1 has hours twice"),
    ],
)
def test_mistake_is_named(faults, message) -> None:
    with pytest.raises(InvalidPlanError, match=message):
        staged("agree-steady", 3, 360, HOURLY, *faults)
