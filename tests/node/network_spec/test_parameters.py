"""The simulator, `network create` and the devnet share one set of consensus parameters."""

import shlex
from dataclasses import replace
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from consensus.params import DEVNET, MAINNET, LeaderRule, Params, bounds
from netsim.engine.faults import Plan
from netsim.network_rules import network_command, options_of, params_from_options, storage_options_of
from netsim.scenarios import SCENARIOS, UnknownScenarioError, named, recipe
from node.cli import main
from node.exits import UsageError
from node.network_spec.consensus_rules import params_of
from node.network_spec.membership import load
from node.network_spec.network_file import TIMINGS, Carrier, Mode
from node.network_spec.parameters import DEFAULT_RULES, PARAMETERS, defaults_of, differences, resolve, timing_of
from node.testbed.devnet import NETWORK_FILE, create_nodes


def simulated(scenario: str, settings: dict[str, int]) -> dict[str, int]:
    texts = {name: str(value) for name, value in settings.items()}
    return {name: int(value) for name, value in recipe(named(scenario), 5, 1, None, texts, Plan()).options}


def test_every_parameter_is_declared_and_defaults_need_no_optional_field() -> None:
    assert [*PARAMETERS] == [*bounds()]
    for mode in Mode:
        assert timing_of(defaults_of(mode), mode) == TIMINGS[mode]


def test_simulations_default_to_the_rules_of_a_new_network() -> None:
    rules = {name: one.options["rules"] for name, one in SCENARIOS.items() if "rules" in one.options}
    assert rules.pop("club-hours") == 4  # it checks what those rules promise
    assert set(rules.values()) == {DEFAULT_RULES}
    assert simulated("agree-steady", {"adoption_era": 2})["rules"] == 1


@given(st.integers(1, 3_600), st.sampled_from([MAINNET, DEVNET]))
def test_any_slot_length_is_enough_by_itself_and_can_be_written_as_settings(slot_s: int, defaults: Params) -> None:
    params = resolve({"slot_s": slot_s}, defaults)
    assert params == resolve({"slot_ms": 1_000 * slot_s}, defaults)
    for other in (MAINNET, DEVNET):
        assert resolve(differences(params, other), other) == params


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({"slot_s": 0}, "slot_s must be from 1 to 3,600, not 0"),
        ({"era_hours": 2}, "era_hours must be from 3"),
        ({"slot_s": 20, "slot_timeout_ms": 4_000}, "lower slot_timeout_ms to 2222 or less, or raise slot_s"),
        ({"slot_s": 60, "vote_ms": 45_000}, "vote_ms must be below two thirds of a slot"),
    ],
)
def test_both_programs_refuse_the_same_settings_under_the_names_given(settings: dict[str, int], message: str) -> None:
    with pytest.raises(UsageError, match=message):
        resolve(settings)
    with pytest.raises(UnknownScenarioError, match=message):
        simulated("agree-churn", settings)


@pytest.mark.component
def test_network_without_a_chain_can_be_created_with_a_warning(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    home, file = ("--home", str(tmp_path / "home")), tmp_path / "short.network"
    assert main(["init", "--insecure-plaintext-keys", *home]) == 0
    create = ["network", "create", "short", "--mode=devnet", "--no-join", f"--out={file}", "--set=era_hours=2", *home]
    assert main([*create, "--set", "rank_ms=50"]) == 2
    assert main(create) == 0
    assert "runs no chain" in capsys.readouterr().err
    assert load(file)[1].genesis.timing.era_hours == 2


def test_values_finer_than_a_network_file_can_be_simulated_and_are_rounded_for_a_testnet() -> None:
    settings = {"slot_ms": 1_500, "window_hours": 30}
    with pytest.raises(UsageError, match="use slot_ms=2000 and window_hours=48"):
        timing_of(resolve(settings), Mode.DEVNET)
    command = network_command(simulated("agree-churn", settings))
    assert command.endswith("# rounded up: slot_ms, window_hours")
    given = {name: int(value) for name, _, value in (word.partition("=") for word in command.split()) if value}
    timing = timing_of(resolve(given, DEVNET), Mode.DEVNET)
    assert (timing.slot_s, timing.window_days) == (2, 2)


@pytest.mark.component
@pytest.mark.parametrize(
    ("scenario", "settings"),
    [
        ("agree-steady", {"slot_s": 60}),
        ("agree-churn", {"slot_ms": 10_000, "leader_rule": 2}),
        ("agree-churn", {"slot_s": 30, "slot_timeout_ms": 3_000, "rules": 2}),
        ("agree-churn", {"slot_s": 50, "rank_ms": 5_000}),
        ("poot-split", {"cooldown_slots": 0, "report_slots": 9, "cap_mb": 7, "miss_hours": 5, "window_days": 2}),
        ("club-grows", {"rules": 1}),
    ],
)
def test_printed_command_creates_the_simulated_network_and_a_devnet_runs_it(
    scenario: str, settings: dict[str, int], tmp_path: Path
) -> None:
    options = simulated(scenario, settings)
    home, file = ("--home", str(tmp_path / "home")), tmp_path / "testnet.network"
    assert main(["init", "--insecure-plaintext-keys", *home]) == 0
    assert main([*shlex.split(network_command(options))[1:], "--no-join", "--out", str(file), *home]) == 0
    terms = load(file)[1]
    assert (params_of(terms.genesis), terms.genesis.rules) == (params_from_options(options), options["rules"])
    assert params_from_options(options_of(file)) == params_from_options(options)

    create_nodes(tmp_path, 2, Carrier.LOOPBACK, TIMINGS[Mode.DEVNET], founders=2, like=terms)
    genesis = load(tmp_path / NETWORK_FILE)[1].genesis
    assert (params_of(genesis), genesis.rules, len(genesis.founders)) == (params_of(terms.genesis), options["rules"], 2)
    other = replace(terms, genesis=replace(terms.genesis, leader_rule=LeaderRule.BANDS))
    with pytest.raises(UsageError, match="a devnet with other parameters"):
        create_nodes(tmp_path, 2, Carrier.LOOPBACK, TIMINGS[Mode.DEVNET], like=other)


@pytest.mark.component
@pytest.mark.parametrize(
    ("options", "copies", "lease_days"),
    [
        ({"copies": 4}, 4, 730),
        ({"copies": 5, "rules": 2}, 5, 0),
        ({"lease_d": 0}, 5, 0),
        ({"copies": 7, "lease_d": 90}, 7, 90),
        ({"copies": 2, "lease_d": 10}, 3, 30),
    ],
)
def test_printed_command_has_the_simulated_storage_terms(options, copies, lease_days, tmp_path: Path) -> None:
    home, file = ("--home", str(tmp_path / "home")), tmp_path / "testnet.network"
    command = network_command(options)
    assert main(["init", "--insecure-plaintext-keys", *home]) == 0
    assert main([*shlex.split(command, comments=True)[1:], "--no-join", "--out", str(file), *home]) == 0
    assert storage_options_of(file) == {"copies": copies, "lease_d": lease_days}
    assert command.endswith("# rounded up: copies, lease") == (options.get("copies") == 2)
