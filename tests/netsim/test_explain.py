"""Every scenario documents what it models, what it omits and each of its options."""

import json
import re
from pathlib import Path

import pytest

from netsim.__main__ import main
from netsim.engine.faults import Plan
from netsim.explain import MEANS_IN, OPTIONS, describe_option, describe_scenario, example, format_description
from netsim.scenario_kinds import KINDS
from netsim.scenarios import SCENARIOS, Scenario, from_file, named, recipe


@pytest.mark.parametrize("scenario", SCENARIOS.values(), ids=lambda one: one.name)
def test_every_scenario_and_option_is_documented(scenario: Scenario) -> None:
    told = describe_scenario(scenario)
    assert all(told[part] for part in ("runs", "stands_in", "leaves_out", "checks"))
    lines = [*format_description(told)]
    assert all(any(line.startswith(f"  {name}") for line in lines) for name in told["options"])


def test_no_documentation_for_nonexistent_options() -> None:
    of_kinds = {(key, name) for one in SCENARIOS.values() for name in one.options for key in (one.kind, one.name)}
    assert {*OPTIONS} <= {name for _, name in of_kinds}
    told = MEANS_IN | {name: kind.means for name, kind in KINDS.items()}
    assert {(kind, name) for kind, names in told.items() for name in names} <= of_kinds
    assert {*KINDS} == {one.kind for one in SCENARIOS.values()}


def test_option_description_is_specific_to_scenario() -> None:
    told = {
        (name, key): describe_option(named(name), key)
        for name in ("agree-slow", "agree-partition", "poot-split")
        for key in ["share"]
    }
    assert len({*told.values()}) == 3
    assert "0: one row for each" in describe_option(named("poot-rank17"), "rule")
    assert "0:" not in describe_option(named("poot-split"), "rule")
    assert "0:" not in describe_option(named("gossip-calm"), "latency_ms")


def test_explain_prints_text_and_json(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["explain", "agree-slow"]) == 0
    said = capsys.readouterr().out
    assert "Not modelled:" in said
    assert re.search(r"latency_ms += 5000", said)
    assert main(["explain", "agree-slow", "--json"]) == 0
    assert json.loads(capsys.readouterr().out)["options"]["latency_ms"]["default"] == 5000
    assert main(["explain", "nothing"]) == 2


@pytest.mark.parametrize("scenario", SCENARIOS.values(), ids=lambda one: one.name)
def test_example_matches_scenario_and_its_faults_can_be_uncommented(scenario: Scenario, tmp_path: Path) -> None:
    file = tmp_path / "mine.toml"
    file.write_text(example(scenario))
    base, table, plan = from_file(file)
    assert (base, plan) == (scenario, Plan())
    given = {key: str(value) for key, value in table["options"].items()}
    made = recipe(base, table["nodes"], table["seed"], table["minutes"], given, plan)
    assert made == recipe(scenario, scenario.nodes, 1, None, {}, Plan())
    file.write_text(re.sub(r"^# (\[\[|\w+ = )", r"\1", example(scenario), flags=re.MULTILINE))
    kinds = [type(fault) for fault in from_file(file)[2].faults]
    assert kinds == [*KINDS[scenario.kind].faults.values()]


@pytest.mark.parametrize("kind", [name for name, kind in KINDS.items() if "crash" not in kind.faults])
def test_kind_without_crashes_rejects_them(kind: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    name = next(one.name for one in SCENARIOS.values() if one.kind == kind)
    (tmp_path / "mine.toml").write_text(f'base = "{name}"\n[[faults.crash]]\nnode = 1\nat = 60000\n')
    assert main(["run", str(tmp_path / "mine.toml")]) == 2
    assert "faults" in capsys.readouterr().err
    assert main(["run", name, "--example"]) == 0
    assert capsys.readouterr().out == example(named(name))
