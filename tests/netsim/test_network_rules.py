"""Simulations take their consensus parameters (slots, epochs, leader rule) from options or from a network file."""

import json
from dataclasses import asdict
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from consensus.params import DEVNET, MAINNET, LeaderRule, validate_params
from netsim.__main__ import BROKE, HELD, main
from netsim.engine.faults import Plan
from netsim.explain import describe_option
from netsim.network_rules import limits_of, options_of, params_from_options
from netsim.scenario_kinds import KINDS
from netsim.scenarios import SCENARIOS, named, recipe
from node.exits import USAGE
from node.network_spec.consensus_rules import params_of
from node.network_spec.membership import load
from node.network_spec.parameters import PARAMETERS
from node.overlay.replicas.custody import ReplicateLimits
from tests.netsim.network_files import network_file


def test_defaults_are_mainnet_params_and_daemon_replication_limits() -> None:
    assert params_from_options({}) == MAINNET
    assert limits_of(MAINNET, challenge_hours=6, repair_hours=24) == ReplicateLimits()


@given(st.integers(1_100, 3_600_000))
def test_any_slot_length_gives_valid_params(slot_ms: int) -> None:
    assert validate_params(params_from_options({"slot_ms": slot_ms})) == []


def test_devnet_params_can_be_expressed_as_options() -> None:
    said = {name: int(value) for name, value in asdict(DEVNET).items()}
    assert params_from_options(said) == DEVNET


@pytest.mark.parametrize("slot_s", [32, 60, 70, 120, 300])
def test_network_file_gives_same_params_as_in_daemon(slot_s: int, tmp_path: Path) -> None:
    file = network_file(tmp_path / "ours.network", slot_s=slot_s)
    theirs = params_of(load(file)[1].genesis)
    assert params_from_options(options_of(file)) == theirs
    assert bool(options_of(file)) == (slot_s != 120)


@pytest.mark.component
def test_halving_slot_length_doubles_blocks(capsys: pytest.CaptureFixture[str]) -> None:
    blocks = {}
    for slot_ms in (60_000, 120_000):
        words = ["--nodes", "3", "--minutes", "360", "--option", f"slot_ms={slot_ms}", "--json"]
        assert main(["run", "agree-steady", *words]) == HELD
        numbers = json.loads(capsys.readouterr().out)
        assert numbers["slots"] == numbers["blocks"] == 360 * 60_000 // slot_ms - 2
        assert numbers["final_hour"] >= 360 * 60_000 // slot_ms // 30 - 3
        blocks[slot_ms] = numbers["blocks"]
    assert blocks[60_000] == pytest.approx(2 * blocks[120_000], rel=0.02)


@pytest.mark.component
def test_network_file_configures_simulation(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    file = network_file(tmp_path / "ours.network", rule=LeaderRule.RANK)
    words = ["run", "agree-churn", "--nodes", "3", "--minutes", "150", "--json"]
    assert main([*words, "--network", str(file)]) == HELD
    numbers = json.loads(capsys.readouterr().out)
    assert (numbers["slots"], numbers["options"]["rule"]) == (148, 2)
    (tmp_path / "mine.toml").write_text('base = "agree-churn"\nnodes = 3\nminutes = 150\nnetwork = "ours.network"\n')
    assert main(["run", str(tmp_path / "mine.toml"), "--json"]) == HELD
    assert json.loads(capsys.readouterr().out)["digest"] == numbers["digest"]
    again = numbers["command"].split()[1:]  # works without the file
    assert "--network" not in again
    assert main([*again, "--json"]) == HELD
    assert json.loads(capsys.readouterr().out)["digest"] == numbers["digest"]


@pytest.mark.component
@pytest.mark.parametrize(("rules", "adoption_era", "code"), [(1, 0, BROKE), (2, 0, HELD), (1, 1, HELD)])
@pytest.mark.usefixtures("without_png")
def test_network_file_selects_the_rules(rules: int, adoption_era: int, code: int, tmp_path: Path) -> None:
    file = network_file(tmp_path / "ours.network", slot_s=120, rules=rules, adoption_era=adoption_era)
    words = ["run", "club-founder-leaves", "--minutes", "120", "--network", str(file), "--out", str(tmp_path / "out")]
    options = ("after_h=1", "hour_slots=3", "era_hours=3", "report_slots=6")
    assert main([*words, *(word for option in options for word in ("--option", option))]) == code


def test_invalid_or_inapplicable_network_file_is_rejected(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    file = network_file(tmp_path / "ours.network")
    assert main(["run", "bootstrap", "--network", str(file)]) == USAGE
    assert "does not simulate consensus" in capsys.readouterr().err
    assert main(["run", str(file)]) == USAGE
    assert "is passed with --network" in capsys.readouterr().err
    file.write_text("lucid-network 1\nAAAA\n")
    assert main(["run", "agree-steady", "--network", str(file)]) == USAGE
    assert "not a valid network file" in capsys.readouterr().err


@pytest.mark.parametrize("kind", [name for name, kind in KINDS.items() if kind.has_slots])
def test_each_consensus_parameter_is_a_documented_option(kind: str) -> None:
    scenario = next(one for one in SCENARIOS.values() if one.kind == kind)
    for name in PARAMETERS:
        text = str(int(getattr(MAINNET, name)))
        assert recipe(scenario, 100, 1, None, {name: text}, Plan()).options
        assert describe_option(scenario, name)
    assert named(scenario.name) is scenario


@pytest.mark.component
@pytest.mark.parametrize(
    ("words", "copies", "ending"),
    [("durability --option chunks=1", 3, ""), ("leases", 3, ""), ("leases --option copies=4", 4, " --copies 4")],
)
def test_network_file_supplies_the_storage_terms(words: str, copies: int, ending: str, tmp_path: Path, capsys) -> None:
    """The command also keeps what these scenarios do not simulate. Rules 1 imply three copies and no lease."""
    file = network_file(tmp_path / "ours.network")
    main(["run", *words.split(), "--nodes=6", "--minutes=3000", f"--network={file}", "--json"])
    result = json.loads(capsys.readouterr().out)
    assert result["network_spec"]["copies"] == copies
    assert result["network_create"].endswith(f"--rules 1 --set slot_ms=60000 --set vote_ms=36000{ending}")
