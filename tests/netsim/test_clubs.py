"""Clubs under each version of the rules, and the statistics of stalls."""

import json
from pathlib import Path
from typing import Any

import pytest

from consensus.members.tally import Work
from netsim.__main__ import BROKE, main
from netsim.consensus.scenarios import AgreementStage, stage
from netsim.engine.checks import judge
from netsim.engine.fault_types import Cut, Fault, Restore
from netsim.engine.faults import InvalidPlanError, Plan
from netsim.results.chart import read
from netsim.scenarios import UnknownScenarioError, named, recipe

pytestmark = pytest.mark.component

HOURLY = {"slot_ms": 900_000, "hour_slots": 4, "report_slots": 8}
"""Epochs of one hour as on mainnet, but with four slots."""
WORDS = [word for name, value in HOURLY.items() for word in ("--option", f"{name}={value}")]
HOUR_MS = 3_600_000


def simulate(scenario: str, nodes: int, hours: int, *faults: Fault, **options: int) -> AgreementStage:
    texts = {name: str(value) for name, value in (HOURLY | options).items()}
    made = stage(recipe(named(scenario), nodes, 1, 60 * hours, texts, Plan(faults)))
    made.broken = judge(made.world, made.world.now + hours * HOUR_MS, made.checks)
    return made


def held(made: AgreementStage) -> dict[str, Any]:
    assert made.broken is None, made.broken
    return made.measures.numbers()


@pytest.mark.parametrize(("nodes", "rules", "stalls"), [(3, 1, True), (3, 2, False), (2, 2, True), (9, 2, False)])
def test_founders_night_stalls_finality_under_rules_1_or_with_two_voters(nodes: int, rules: int, stalls: bool) -> None:
    numbers = held(simulate("club-nights", nodes, 24, rules=rules))
    assert (numbers["final_lag_hours"]["max"] >= 8) if stalls else (numbers["final_lag_hours"]["max"] <= 2)
    assert numbers["checkpoints_overdue"] == 0


@pytest.mark.usefixtures("without_png")
def test_stall_that_never_ends_is_counted_and_charted(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    words = ["run", "club-founder-leaves", "--nodes", "6", "--minutes", "1440", "--option", "rules=1", *WORDS]
    assert main([*words, "--out", str(tmp_path)]) == BROKE
    numbers = json.loads((tmp_path / "result.json").read_text())
    final = numbers["checkpoints_final"]
    assert numbers["broken"]["check"] == "Finalises"
    assert 8 <= final <= 9
    assert (numbers["checkpoints_overdue"], numbers["final_lag_hours"]["max"]) == (22 - final, 23 - final)
    assert f"finality is stalled: {22 - final} checkpoint(s) after epoch {final}" in capsys.readouterr().out
    timeline = next(figure for figure in read(tmp_path) if figure.name == "timeline")
    assert timeline.panels[0].series[1].points[-1] == [22, 22 - final]


def test_node_that_is_cut_off_shows_in_the_statistics_although_the_others_finalise() -> None:
    cuts = (Cut("out", 4 * HOUR_MS, (3,), (0, 1, 2)), Cut("in", 4 * HOUR_MS, (0, 1, 2), (3,)))
    numbers = simulate("agree-steady", 4, 12, *cuts, rules=2).measures.numbers()
    assert numbers["final_lag_hours"]["max"] <= 2
    assert numbers["slowest_node_lag_hours"] >= 7
    assert numbers["blocks_overdue"] >= 7 * HOURLY["hour_slots"]
    assert numbers["spread_ms"]["p99"] >= 7 * HOUR_MS


@pytest.mark.parametrize(("rules", "left"), [(2, 2), (3, 3)])
def test_departed_founder_is_removed_from_three_voters_only_under_rules_2(rules: int, left: int) -> None:
    numbers = held(simulate("club-founder-leaves", 3, 24, after_h=3, era_hours=3, rules=rules))
    assert numbers["voters"] == {"first": 3, "least": left, "last": left}
    assert numbers["filled"] == 1


def test_witness_that_is_down_signs_no_report() -> None:
    made = simulate("club-founder-leaves", 5, 8, after_h=1)
    society, node = made.measures.society, made.measures.honest[0]
    statements = {
        report.report.mask.bit_count() for report in node.participant.pools.reports.values() if report.report.hour > 0
    }
    whole = society.report(node.participant.head(), 7, node.me, Work(1, 0, 1))
    assert whole is not None
    assert (statements, whole.report.mask.bit_count()) == ({3}, 4)


@pytest.mark.parametrize("ahead", [0, 1])
def test_founder_with_a_wrong_clock_signs_nothing_until_it_is_corrected(ahead: int) -> None:
    made = simulate("club-clocks", 3, 18, ahead=ahead)
    assert held(made)["final_lag_hours"]["max"] <= 2
    assert [sample.epoch for sample in made.measures.samples if sample.signing == 2] == [2, 3, 4, 5, 6, 7]
    assert made.measures.samples[-1].signing == 3


def test_growing_network_gains_voters_by_admission_and_by_work() -> None:
    numbers = held(simulate("club-grows", 8, 30, admitted=3, era_hours=3))
    assert numbers["voters"]["last"] > 1 + 3
    assert numbers["registered"] == 8


def test_liar_forks_three_voters_and_leaves_evidence() -> None:
    broken = simulate("club-liar", 3, 18).broken
    assert broken is not None
    assert broken.check == "NoConflict"
    assert broken.sentence.endswith("the blocks hold conflicting votes of node 2")


def test_liar_cannot_fork_four_voters() -> None:
    assert held(simulate("club-liar", 4, 18))["forked"] > 10


@pytest.mark.parametrize(
    ("scenario", "nodes", "options", "message"),
    [
        ("club-nights", 3, {"sleepers": 4}, "sleepers is 4: must be from 0 to 3"),
        ("club-nights", 3, {"sleep_h": 20}, "ends before the first night is over"),
        ("club-nights", 3, {"rules": 5}, "rules is 5: must be from 1 to 4"),
        ("club-life", 3, {"rules_3_era": 2, "rules_4_era": 1}, "must not be below rules_3_era"),
        ("club-life", 3, {"rules": 4, "rules_4_era": 1}, "add --option rules=3"),
        ("club-hours", 4, {}, "idle is 2: must be from 0 to 1"),
        ("club-life", 3, {"rules": 1, "adoption_era": 2, "rules_3_era": 1}, "must not be below adoption_era"),
        ("club-nights", 3, {"rules": 2, "adoption_era": 1}, "add --option rules=1"),
        ("club-founder-leaves", 3, {"after_h": 25}, "raise --minutes above 1500"),
        ("club-changes", 2, {}, "guests is 2: must be from 0 to 1"),
        ("club-liar", 2, {}, "use --nodes 3 or more"),
    ],
)
def test_impossible_club_is_refused(scenario: str, nodes: int, options: dict[str, int], message: str) -> None:
    with pytest.raises(UnknownScenarioError, match=message):
        simulate(scenario, nodes, 24, **options)


def test_restore_is_refused_outside_consensus_scenarios() -> None:
    with pytest.raises(InvalidPlanError, match="does not simulate restores"):
        recipe(named("bootstrap"), 5, 1, None, {}, Plan((Restore(1, 60_000, 1_000),)))
