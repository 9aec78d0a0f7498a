"""Every scenario fits a small network, judges what it enables, and claims nothing that it did not observe."""

import json
import re
from pathlib import Path
from typing import Any

import pytest

from netsim.__main__ import main
from netsim.catalogue import DECIMAL_OPTIONS, SCENARIOS
from netsim.engine import replay
from netsim.engine.checks import Broken
from netsim.engine.faults import Plan
from netsim.results import batch, page
from netsim.results.lines import lines_of
from netsim.results.run import Run
from netsim.results.verdict import describe_evidence
from netsim.scenario_kinds import Instrumentation, kind_of
from netsim.scenarios import recipe

pytestmark = pytest.mark.component

EMPTY_CLAIM = re.compile(r"(?<![\d.,])0(?:\.0+)? (?:to|of|…|±) 0(?:\.0+)?(?![.,]?\d)|\bNone\b|\bnan\b")
EPOCHS = {"hour_slots": 3, "era_hours": 3, "report_slots": 6}
BRIEF = {
    "overlay": (23, {"join_s": 1, "messages": 3, "look_ups": 0, "churn_min": 5, "cut_min": 1, "desktops": 2}),
    "durability": (1_600, {"chunks": 1}),
    "leases": (2_880, {}),
    "siege": (0, {"rate": 5, "sybils": 20}),
    "agreement": (30, EPOCHS),
    "economy": (120, EPOCHS),
}
"""For each kind, the minutes and options of a run that observes little."""
SAMPLE = {"content-eclipse", "desktops", "durability", "gossip-censor", "agree-dead", "poot-baseline", "poot-collude"}
LONGER = {"bootstrap-gone": 30, "club-nights": 1_440, "club-hours": 1_440, "club-founder-leaves": 660}


def smallest(name: str) -> int:
    return 10 if SCENARIOS[name].kind == "siege" else 5


def assert_no_empty_claim(numbers: dict[str, Any]) -> None:
    seeds = batch.merge_results(batch.Batch((numbers, numbers), partial=numbers["partial"]))
    lines = lines_of([*kind_of(numbers["scenario"]).report.summarize(numbers), *describe_evidence(numbers)])
    for text in (*lines, *batch.format_summary(seeds), page.page(numbers, []), page.page(seeds, [])):
        assert not EMPTY_CLAIM.search(text), text
    assert not [name for name, figure in seeds["figures"].items() if figure["low"] == figure["high"] == 0]
    assert ("Every invariant held" in page.page(numbers, [])) == (numbers["verdict"] == "held")


@pytest.mark.parametrize("name", SCENARIOS)
def test_defaults_fit_a_small_network_and_a_run_without_events_claims_nothing(name: str) -> None:
    kind = kind_of(name)
    what = recipe(SCENARIOS[name], smallest(name), 1, None, {}, Plan())
    numbers = kind.result(kind.stage(what, (), Instrumentation()), Run(what, 1, 1, 1, partial=False, command=""))
    assert numbers["verdict"] == "inconclusive"
    assert_no_empty_claim(numbers)


@pytest.mark.parametrize(
    "name", [name if name in SAMPLE else pytest.param(name, marks=pytest.mark.long) for name in SCENARIOS]
)
def test_brief_run_is_held_only_if_everything_was_judged(
    name: str, capsys: pytest.CaptureFixture[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    scenario = SCENARIOS[name]
    minutes, options = BRIEF[scenario.kind]
    words = ["run", name, f"--nodes={smallest(name)}", f"--minutes={LONGER.get(name, minutes or scenario.minutes)}"]
    words += [f"--option={key}={value}" for key, value in options.items() if key in {*scenario.options, *EPOCHS}]
    if LONGER.get(name, 0) > 600:
        words.append("--option=slot_s=600")
    code = main([*words, "--json"])
    numbers = json.loads(capsys.readouterr().out)
    assert code in {0, 1}, numbers
    assert_no_empty_claim(numbers)
    assert {*scenario.needs} <= {*numbers["affected"]["events"]}
    is_judged = (
        all(numbers["affected"]["events"].values())
        and all(row["bound"] for row in numbers.get("table", ()))
        and {finding["status"] for finding in numbers["findings"]} <= {"held", "measured"}
    )
    assert (numbers["verdict"] == "held") == (is_judged and not numbers["broken"])


@pytest.mark.parametrize(
    ("name", "option"),
    [(name, key) for name, scenario in SCENARIOS.items() for key in scenario.options if key in DECIMAL_OPTIONS],
)
def test_rate_takes_a_decimal(name: str, option: str) -> None:
    what = recipe(SCENARIOS[name], 10, 1, None, {option: "20.50"}, Plan())
    kind_of(name).stage(what, (), Instrumentation())
    assert what.option_values()[option] == 20.5


def test_decimal_changes_the_run_and_survives_a_replay_file(tmp_path: Path) -> None:
    whole, decimal = (recipe(SCENARIOS["churn"], 5, 1, None, {"rate": rate}, Plan()) for rate in ("1", "1.8"))
    assert [what.plan.faults[0].session_ms for what in (whole, decimal)] == pytest.approx([3.6e8, 2e8])
    replay.write(tmp_path / "tape", replay.Tape(decimal, Broken("Check", 0, -1, ""), ""))
    assert replay.read(tmp_path / "tape").recipe == decimal
