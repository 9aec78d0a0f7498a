"""The loss formula agrees with counted losses, and the verdict covers every enabled fault."""

import json
from dataclasses import replace
from math import ceil
from random import Random
from typing import Any

import pytest

from consensus.time_units import DAY_MS, YEAR_MS
from netsim.__main__ import main
from netsim.catalogue import named
from netsim.replicas.census import poisson_bounds
from netsim.replicas.durability_report import summarize
from netsim.replicas.loss import ACCURACY, Cheating, Hazard, LossModel, yearly_loss, yearly_rate
from netsim.replicas.loss_estimate import loss_numbers, weigh_loss
from node.network_spec.storage_terms import DEFAULT_STORAGE
from tests.netsim.durability_stages import build_stage, simulate

OPEN = LossModel(29, 5, Hazard(yearly_rate(20, 12), DAY_MS))


def count_losses(model: LossModel, years: int) -> int:
    """Count how often all copies are missing at once, in a network where each node holds one. Uses no formula."""
    rng = Random(1)
    shocks = model.shocks_per_year / YEAR_MS
    events = model.nodes * model.departures.per_year / YEAR_MS + shocks
    restored = [0.0] * model.nodes
    now, losses = 0.0, 0
    while (now := now + rng.expovariate(events)) < years * YEAR_MS:
        struck = [rng.randrange(model.nodes)]
        if rng.random() < shocks / events:
            struck = [node for node in range(model.nodes) if rng.random() < model.shock_share]
        struck = [node for node in struck if restored[node] <= now]
        for node in struck:
            registered = ceil((now + model.replace_ms) / model.era_ms) * model.era_ms if model.era_ms else now
            restored[node] = max(registered, now + model.departures.repair_ms)
        losses += bool(struck) and min(restored) > now
    return losses


@pytest.mark.parametrize(
    "model",
    [
        LossModel(3, 3, Hazard(20, DAY_MS)),
        LossModel(5, 5, Hazard(20, 5 * DAY_MS)),
        LossModel(4, 5, Hazard(8, DAY_MS), replace_ms=10 * DAY_MS, era_ms=7 * DAY_MS),
        LossModel(5, 5, Hazard(3, DAY_MS), shocks_per_year=4, shock_share=0.5),
    ],
    ids=["three copies", "five copies", "late replacement", "shocks"],
)
def test_formula_matches_a_count_with_ideal_repair(model: LossModel) -> None:
    assert count_losses(model, 1_000) / 1_000 == pytest.approx(yearly_loss(model).chunk, rel=0.3)


@pytest.mark.long
@pytest.mark.parametrize(
    ("nodes", "days", "options"),
    [
        (40, 100, {"copies": 3, "departures": 70, "repair_h": 240, "challenge_h": 120}),
        (30, 24, {"copies": 5, "departures": 99.99, "repair_h": 48, "challenge_h": 24, "era_hours": 24}),
    ],
)
def test_formula_matches_a_count_with_the_real_replication(nodes: int, days: int, options: dict[str, Any]) -> None:
    done = simulate(nodes, days, liars=0, target_ppm=0, **options)
    numbers = done.measures.numbers() | loss_numbers(done.population)
    assert done.broken is None
    assert numbers["lost"] >= 10
    assert 1 / ACCURACY < numbers["lost_a_year"] / numbers["lost_a_year_closed_form"] < ACCURACY


@pytest.mark.parametrize(("nodes", "times"), [(4, 1), (6, 5.94), (100_000, 25)])
def test_session_risks_one_chunk_for_each_set_of_holders(nodes: int, times: float) -> None:
    loss = yearly_loss(replace(OPEN, nodes=nodes))
    assert loss.session / loss.chunk == pytest.approx(times, rel=0.01)


def test_chunk_placed_only_on_withholders_is_lost() -> None:
    assert yearly_loss(LossModel(10, 3, Hazard(), cheating=Cheating(4))).chunk == pytest.approx(4 / 120)


@pytest.mark.parametrize(
    "fault", [{"disks": 90.5}, {"rot": 2_000.5}, {"shocks": 0.1}, {"replace_d": 90}, {"withholders": 50}, {"copies": 4}]
)
def test_each_option_raises_the_estimate_even_before_it_strikes(fault: dict[str, Any]) -> None:
    def estimate(options: dict[str, Any]) -> float:
        built, _ = build_stage(11, 3, **{"copies": 5, "liars": 0, "chunks": 1} | options)
        return loss_numbers(built.population)["lost_a_year_closed_form"] or 0

    assert estimate(fault) > 2 * estimate({}) > 0


@pytest.mark.parametrize(
    ("changes", "status"),
    [
        ({}, "held"),
        ({"lost_a_year_closed_form": 5e-7}, "inconclusive"),
        ({"lost_a_year_closed_form": 1.7e-4}, "violated"),
        ({"lost_a_year_closed_form": 2e-6, "chunk_years": 1e9}, "inconclusive"),  # a rare shock did not occur
        ({"lost_a_year_closed_form": None}, "inconclusive"),
        ({"lost_a_year_expected": 1e-4, "lost_a_year_expected_error": 1e-4}, "inconclusive"),
        ({"faults": ["gone"]}, "inconclusive"),
        ({"repairs": 29}, "inconclusive"),
        ({"chunk_years": 0}, "inconclusive"),
        ({"lost": 1}, "violated"),
        ({"options": {"target_ppm": 0}}, "not judged"),
    ],
)
def test_formula_confirms_only_what_it_covers(changes: dict[str, Any], status: str) -> None:
    run = {"chunk_years": 3, "lost": 0, "repairs": 30, "lost_a_year_closed_form": 3e-8, "options": {"target_ppm": 1}}
    assert weigh_loss([run | changes]).status == status


def test_shock_removes_nodes_at_once_and_replacements_arrive_late() -> None:
    built, _ = build_stage(6, 9, departures=0, chunks=2, shocks=365, shock_share=100, replace_d=1.5)
    world, census = built.world, built.measures
    while not census.losses:
        world.run(world.now + DAY_MS)
    (struck,) = {at for at, _ in census.losses}
    world.run(struck + 3 * DAY_MS // 2 - 1)
    assert (len(census.losses), len(built.population.holders)) == (2, 0)
    world.run(world.now + 2)
    assert len(built.population.holders) == 6


@pytest.mark.parametrize("nodes", [2, 4, 5])
def test_small_network_runs_with_defaults_and_claims_no_zero_rate(
    nodes: int, capsys: pytest.CaptureFixture[str]
) -> None:
    options = ("--option=chunks=2", "--option=departures=1.8")
    main(["run", "durability", "--nodes", str(nodes), "--seed", "1", "--minutes", "2880", *options, "--json"])
    result = json.loads(capsys.readouterr().out)
    assert (result["verdict"], [*result["years_with_copies"]]) == ("inconclusive", [str(nodes)])
    assert result["lost_a_year_expected"] is None
    assert result["sessions_lost_a_year_closed_form"] == result["lost_a_year_closed_form"] > 0
    assert "none seen" in result["findings"][0]["sentence"]
    assert any(line.startswith("lost: none seen") for line in summarize(result))


def test_default_copies_are_those_of_a_new_network() -> None:
    assert named("durability").options["copies"] == DEFAULT_STORAGE.copies


def test_bounds_of_a_large_count_approach_the_normal_ones() -> None:
    assert poisson_bounds(2_500) == pytest.approx((2_500 - 1.645 * 50, 2_500 + 1.645 * 50), abs=2)
