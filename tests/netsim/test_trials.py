"""Consensus under adverse conditions: nodes agree, make progress and never expel an honest node."""

import json
from dataclasses import replace
from pathlib import Path

import pytest

from netsim.__main__ import BROKE, HELD, main
from netsim.consensus import report
from netsim.consensus.checks import Filled, Finalises
from netsim.consensus.scenarios import CONSENSUS_SCENARIOS, AgreementStage, stage
from netsim.engine.checks import judge
from netsim.engine.fault_types import Restore
from netsim.engine.faults import Plan
from netsim.engine.replay import Recipe
from netsim.network_rules import epoch_ms
from netsim.scenarios import UnknownScenarioError, named

SHORT = {"hour_slots": 10, "report_slots": 24}
"""Epochs and report intervals at a third of mainnet's length; the checks count in epochs."""
EPOCH_MS = epoch_ms(SHORT)
WORDS = [word for name, value in SHORT.items() for word in ("--option", f"{name}={value}")]

pytestmark = pytest.mark.component


def simulate(scenario: str, nodes: int, epochs: int = 9, seed: int = 1, **options: int) -> AgreementStage:
    usual = {**named(scenario).options, **SHORT, **options}
    made = stage(Recipe(scenario, seed, nodes, epochs * EPOCH_MS, tuple(sorted(usual.items()))))
    made.broken = judge(made.world, made.world.now + epochs * EPOCH_MS, made.checks)
    return made


@pytest.mark.parametrize("scenario", [name for name in CONSENSUS_SCENARIOS if name.startswith("agree-")])
@pytest.mark.parametrize("rules", [1, 2])
def test_every_scenario_passes(scenario: str, rules: int) -> None:
    one_of_seven = {"lost": 15} if scenario == "agree-attrition" else {}
    made = simulate(scenario, 7, 12 if scenario == "agree-partition" else 9, rules=rules, **one_of_seven)
    assert made.broken is None, made.broken
    assert made.measures.last is not None


@pytest.mark.parametrize("nodes", [1, 3, 5])
def test_small_network_finalises_with_20_percent_downtime(nodes: int) -> None:
    made = simulate("agree-churn" if nodes > 1 else "agree-steady", nodes, **({"down": 20} if nodes > 1 else {}))
    assert made.broken is None, made.broken


def test_partitioned_halves_converge_without_conflict() -> None:
    made = simulate("agree-partition", 8, 12, share=50)
    assert made.broken is None, made.broken
    numbers = made.measures.numbers()
    assert numbers["forked"] > 0
    assert numbers["final_hour"] >= 12 - 3


@pytest.mark.parametrize(
    ("nodes", "lost", "away_epochs"), [(3, (0,), 0), (3, (0,), 9), (7, (0, 3, 5), 9), (11, (0, 1, 2, 3), 0)]
)
def test_finality_resumes_after_voters_are_restored_without_journals(
    nodes: int, lost: tuple[int, ...], away_epochs: int
) -> None:
    """The voters lose their disks one by one within a four-slot epoch and are restored with the keys of every era."""
    options = {"era_hours": 4, "hour_slots": 4, "report_slots": 8}
    epoch, epochs = 4 * 120_000, 12 + away_epochs + 8
    restores = tuple(
        Restore(number, 12 * epoch + index * epoch // len(lost) + 47_000, 60_000 + away_epochs * epoch)
        for index, number in enumerate(lost)
    )
    made = stage(Recipe("agree-steady", 1, nodes, epochs * epoch, tuple(sorted(options.items())), Plan(restores)))
    world = made.world
    # these do not hold while the voters are offline
    checks = [one for one in made.checks if not isinstance(one, Filled | Finalises)]
    broken = judge(world, world.now + epochs * epoch, checks)
    assert broken is None, broken
    assert made.measures.numbers()["expelled"] == []
    assert made.measures.numbers()["final_hour"] >= epochs - 3


def test_only_equivocators_are_expelled() -> None:
    made = simulate("agree-equivocate", 10, crooked=30)
    assert made.broken is None, made.broken
    assert made.measures.numbers()["expelled"] == [7, 8, 9]


def test_too_many_dead_nodes_stop_finality_and_fail_run(
    capsys: pytest.CaptureFixture[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    words = ["run", "agree-dead", "--nodes", "10", "--seed", "1", "--minutes", "160", "--option", "dead=60", "--json"]
    words += WORDS
    assert main(words) == BROKE
    said = json.loads(capsys.readouterr().out.splitlines()[-1])
    assert said["broken"]["check"] == "Finalises"
    assert said["blocks"] > 0
    assert "no checkpoint was finalised" in report.summarize(said)
    assert [*tmp_path.iterdir()] == [tmp_path / "agree-dead-1.tape"]


def test_zero_downtime_causes_no_crashes() -> None:
    made = simulate("agree-churn", 4, 5, down=0)
    assert made.broken is None, made.broken
    assert made.world.counts["crashes"] == 0


def test_trace_is_determined_by_seed(capsys: pytest.CaptureFixture[str]) -> None:
    words = ["run", "agree-churn", "--nodes", "5", "--minutes", "100", "--json", *WORDS, "--seed"]
    digests = []
    for seed in ("3", "3", "4"):
        assert main([*words, seed]) == HELD
        digests.append(json.loads(capsys.readouterr().out.splitlines()[-1])["digest"])
    assert digests[0] == digests[1] != digests[2]


def test_invalid_recipe_is_rejected() -> None:
    with pytest.raises(
        UnknownScenarioError, match="a consensus scenario requires at least 5 epochs: use --minutes 300"
    ):
        stage(Recipe("agree-steady", 1, 5, epoch_ms({})))
    with pytest.raises(UnknownScenarioError, match="crooked is 100: must be a percentage below 100"):
        stage(replace(Recipe("agree-equivocate", 1, 5, 9 * epoch_ms({})), options=(("crooked", 100),)))
