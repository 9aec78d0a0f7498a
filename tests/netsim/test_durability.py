"""Chunks survive the departure rates they are designed for, and loss estimates are correct."""

import json
from collections import Counter
from pathlib import Path
from random import Random
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from consensus.ids import Digest, Millis
from consensus.merkle import segment_root
from consensus.replicas.placement import REPLICAS
from consensus.time_units import HOUR_MS, YEAR_MS
from netsim.__main__ import BROKE, main
from netsim.engine.checks import judge
from netsim.engine.faults import Plan
from netsim.replicas import holder
from netsim.replicas.adversaries import SERVED, SHOWN, THROWN, TURN_MS, Fickle, Forgetful, lot
from netsim.replicas.census import Census, poisson_bounds
from netsim.replicas.durability import InvalidOptionsError, stage
from netsim.replicas.holder import Disk, corrupt, replica
from netsim.replicas.loss_estimate import loss_numbers
from netsim.replicas.population import MONTH_MS, PLACING_MS, exponential, lifetime_ms
from netsim.scenarios import keys_of, named, recipe
from node.exits import USAGE
from node.overlay.machine import Rejected
from node.overlay.replica_protocol.host_messages import Repaired, ReplicaDamaged
from node.overlay.replicas import challenges
from tests.netsim.durability_stages import build_stage, simulate

DAY_MS = 24 * HOUR_MS
TRUE = {"liars": 0}
QUIET = {"departures": 0, "chunks": 12, "challenge_h": 6, **TRUE}


def copies(census: Census) -> list[int]:
    return [len(held) for held in census.holders.values()]


@pytest.mark.component
def test_chunks_keep_three_original_replicas_without_departures() -> None:
    done = simulate(20, 20, **QUIET)
    numbers = done.measures.numbers()
    assert done.broken is None
    assert copies(done.measures) == [3] * 12
    assert numbers["years_with_copies"] == {"3": round(12 * 19 * DAY_MS / YEAR_MS, 5)}
    assert numbers["lost"] == numbers["repairs"] == numbers["copies_made"] == 0
    assert done.measures.answers[False] == 0
    assert not done.measures.rejections


def test_chunks_are_repaired_after_two_of_three_nodes_depart() -> None:
    built, _ = build_stage(20, 8, **QUIET)
    world, census = built.world, built.measures
    left = []

    def strike() -> None:
        for node in list(next(iter(census.holders.values())))[:2]:
            built.population.depart(node)
        left.extend(copies(census))

    world.at(census.begun + 3 * DAY_MS, strike)
    assert judge(world, census.begun + 6 * DAY_MS, built.checks) is None
    assert min(left) == 1
    assert copies(census) == [3] * 12
    assert world.facts[Repaired] == len(census.repairs_ms) >= 2
    assert max(census.repairs_ms) < 36 * HOUR_MS
    assert not census.losses


@pytest.mark.component
def test_losing_all_replicas_loses_chunk_unless_owner_is_online() -> None:
    kept = {}
    for online in (0, 100):
        built, _ = build_stage(20, 8, **QUIET, owners_online=online)
        world, census = built.world, built.measures
        world.run(census.begun + 3 * DAY_MS)
        chunk, held = next(iter(census.holders.items()))
        for node in list(held):
            built.population.depart(node)
        world.run(census.begun + 6 * DAY_MS)
        kept[online] = ([lost for _, lost in census.losses] == [chunk], len(census.holders[chunk]))
    assert kept == {0: (True, 0), 100: (False, 3)}


def test_storage_node_that_lost_its_data_is_detected_and_replaced() -> None:
    built, _ = build_stage(20, 8, **QUIET)
    world, census = built.world, built.measures
    world.run(census.begun + 3 * DAY_MS)
    liar = next(iter(next(iter(census.holders.values()))))
    built.population.disks[world.nodes[liar].id].clear()
    world.run(census.begun + 6 * DAY_MS)
    assert world.facts[ReplicaDamaged] >= 1
    assert set(copies(census)) <= {3, 4}  # two members with different views may each have created a replica
    disks = built.population.disks
    assert all(len(disks[world.nodes[node].id]) == len(held) for node, held in census.held.items())


@pytest.mark.component
def test_cheaters_are_detected_and_chunks_get_three_honest_replicas() -> None:
    built, end = build_stage(20, 12, **QUIET | {"liars": 30})
    world, census = built.world, built.measures
    blamed = []
    world.on_fact(Rejected, lambda _now, _node, fact: blamed.append(world.by_id[fact.peer].index))
    world.run(census.begun + PLACING_MS)
    assert sum(len(claims) for claims in census.claims.values()) > 6, "liars have signed"
    assert min(copies(census)) < 3
    assert judge(world, end, built.checks) is None
    assert min(copies(census)) >= 3
    assert not census.losses
    kinds = {type(built.population.disks[world.nodes[index].id]) for index in census.liars}
    assert kinds == {Forgetful, Fickle}
    assert len(census.liars) == 6
    assert min(census.numbers()["lies"][name] for name in (THROWN, SHOWN)) > 0
    assert blamed
    assert set(blamed) <= set(census.liars), "nobody who is true is blamed"


@pytest.mark.component
def test_corrupt_replicas_are_served_but_never_signed_for(monkeypatch: pytest.MonkeyPatch) -> None:
    heavy = {"departures": 80, "liars": 0, "withholders": 40, "chunks": 12, "challenge_h": 6, "target_ppm": 0}
    done = simulate(20, 14, **heavy)
    assert done.broken is None
    assert done.measures.numbers()["lies"][SERVED] > 0
    assert done.measures.rejections["a replica that does not match its owner's commitment"] > 0
    real = segment_root
    roots = {real(data) for chunk in done.measures.holders for data in (replica(chunk, j) for j in range(REPLICAS))}

    def blind(data: bytes) -> Digest:
        """Compute the root as if the corrupted bit were intact."""
        return real(data) if real(data) in roots else real(corrupt(data))

    monkeypatch.setattr(holder, "segment_root", blind)
    broken = simulate(20, 14, **heavy).broken
    assert broken is not None
    assert broken.check == "NothingFalseBelieved"
    assert broken.sentence.startswith("it signed for replica")


def test_accepting_false_challenge_response_fails_run(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(challenges, "verify_segment", lambda *_: True)
    broken = simulate(20, 3, **QUIET | {"liars": 30}).broken
    assert broken is not None
    assert broken.check == "NothingFalseBelieved"
    assert broken.sentence.startswith("it accepted a false response")


@pytest.mark.parametrize(("options", "lie"), [({"liars": 30}, SHOWN), ({"withholders": 30}, SERVED)])
def test_run_fails_if_cheaters_never_cheated(
    options: dict[str, int], lie: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    for kind in (Forgetful, Fickle):
        monkeypatch.setattr(kind, "keep", Disk.keep)
        monkeypatch.setattr(kind, "shown", Disk.shown)
    broken = simulate(20, 3, **QUIET | options).broken
    assert broken is not None
    assert broken.check == "LiesTold"
    assert broken.sentence.endswith(f"there were no {lie}")


def test_fickle_disk_is_honest_for_two_days_after_each_store() -> None:
    disk, data, again = Fickle(Counter()), b"replica", Millis(9 * TURN_MS)
    root = segment_root(data)
    disk.keep(Millis(0), root, data)
    assert (disk.shown(Millis(TURN_MS - 1), root), disk.turned) == (data, {})
    assert (disk.shown(Millis(TURN_MS), root), disk.turned) == (corrupt(data), {root: TURN_MS})
    disk.pop(root)
    assert disk.shown(Millis(TURN_MS), root) is None
    disk.keep(again, root, data)
    assert (disk.shown(again, root), disk.turned) == (data, {})
    assert disk.served(root) == corrupt(data)


@given(percent=st.integers(0, 100), phase=st.integers(0, 99), count=st.integers(0, 300), split=st.integers(0, 300))
def test_any_consecutive_range_has_requested_share_of_cheaters(
    percent: int, phase: int, count: int, split: int
) -> None:
    chosen = sum(lot(number, percent, phase) for number in range(split, split + count))
    assert count * percent // 100 <= chosen <= -(-count * percent // 100)


@pytest.mark.component
def test_loss_rate_under_heavy_churn_matches_theory() -> None:
    done = simulate(30, 40, 2, departures=95, repair_h=48, challenge_h=24, chunks=60, target_ppm=0, **TRUE)
    numbers = done.measures.numbers() | loss_numbers(done.population)
    expected = numbers["lost_expected"]
    low, high = poisson_bounds(numbers["lost"], 0.001)
    assert numbers["lost"] > 3
    assert low < expected < high  # the time spent on a single replica predicts the count
    assert 0.3 < numbers["lost_a_year_expected"] / numbers["lost_a_year_closed_form"] < 3
    assert numbers["departed"] == pytest.approx(30 * 39 * DAY_MS / (lifetime_ms(95) or 1), rel=0.3)


def test_real_signatures_give_same_replica_counts() -> None:
    what = recipe(named("durability"), 8, 1, 3 * 24 * 60, {"departures": "0", "chunks": "3", "liars": "0"}, Plan())
    built = stage(what, keys=keys_of)
    assert judge(built.world, built.world.now + what.duration_ms, built.checks) is None
    assert copies(built.measures) == [5] * 3


@pytest.mark.component
def test_run_is_determined_by_seed() -> None:
    first, again, other = (simulate(12, 12, seed, departures=90, chunks=6, challenge_h=6) for seed in (5, 5, 6))
    assert first.world.digest() == again.world.digest() != other.world.digest()
    assert first.measures.numbers() == again.measures.numbers()


def test_run_fails_if_chunk_cannot_get_three_storage_nodes() -> None:
    built, end = build_stage(8, 3, departures=0, chunks=2, **TRUE)
    for index in list(built.population.holders)[2:]:
        built.world.at(built.world.now, lambda index=index: built.population.depart(index))  # type: ignore[misc]
    broken = judge(built.world, end, built.checks)
    assert broken is not None
    assert broken.check == "AllPlaced"
    assert broken.now == built.measures.begun + PLACING_MS


@pytest.mark.parametrize(
    "options",
    [
        {"departures": 100},
        {"owners_online": 101},
        {"repair_h": 0},
        {"chunks": 0},
        {"repair_h": 6, "challenge_h": 4},
        {"copies": 2},
        {"copies": 8},
        {"shocks": 366},
        {"shock_share": 101},
        {"replace_d": 3_651},
        {"liars": 51},
        {"withholders": 51},
        {"liars": 4},  # 4 % of 20 nodes is less than one
    ],
)
def test_invalid_options_are_rejected(options: dict[str, int]) -> None:
    with pytest.raises(InvalidOptionsError):
        build_stage(20, 10, **options)


def test_run_too_short_to_detect_cheaters_is_rejected() -> None:
    build_stage(20, 2, departures=0, **TRUE)
    with pytest.raises(InvalidOptionsError, match="50 hours"):
        build_stage(20, 2, departures=0, liars=10)


def test_lifetimes_are_exponential_with_requested_departure_rate() -> None:
    draw, mean = Random(1), 1_000_000
    lives = [exponential(draw, mean) for _ in range(20_000)]
    assert sum(lives) / len(lives) == pytest.approx(mean, rel=0.03)
    for share, survive in ((0.5, 0.6065), (1, 0.3679), (2, 0.1353)):
        assert sum(life > share * mean for life in lives) / len(lives) == pytest.approx(survive, abs=0.015)
    assert lifetime_ms(0) is None
    twenty = lifetime_ms(20)
    assert twenty is not None
    assert 0.8 ** (twenty / MONTH_MS) == pytest.approx(1 / 2.718281828)


@pytest.mark.parametrize(
    ("count", "low", "high"), [(0, 0.0, 2.9957), (1, 0.0513, 4.7439), (3, 0.8177, 7.7537), (10, 5.4254, 16.9622)]
)
def test_poisson_bounds_match_reference_tables(count: int, low: float, high: float) -> None:
    assert poisson_bounds(count) == pytest.approx((low, high), abs=1e-3)


def parse_result(out: str) -> dict[str, Any]:
    numbers: dict[str, Any] = json.loads(out)
    return numbers


@pytest.mark.component
def test_run_writes_report_and_exit_code_reflects_target(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    words = ["run", "durability", "--nodes", "12", "--seed", "2", "--minutes", str(20 * 24 * 60), "--json"]
    words += ["--option", "chunks=6", "--option", "challenge_h=6", "--option", "copies=3"]
    assert main([*words, "--option", "departures=50", "--out", str(tmp_path)]) == BROKE
    numbers = parse_result(capsys.readouterr().out)
    assert (numbers["lost"], numbers["verdict"]) == (0, "inconclusive")  # a third of a chunk-year proves nothing
    assert numbers == json.loads((tmp_path / "result.json").read_text())
    assert numbers["digest"] == simulate(12, 20, 2, chunks=6, challenge_h=6, departures=50).world.digest()
    names = {path.name for path in tmp_path.iterdir()}
    assert {"report.md", "copies.csv", "copies.svg", "copies.png", "repairs.csv", "losses.csv"} <= names
    table = (tmp_path / "copies.csv").read_text().splitlines()
    assert table[0] == "day,nodes,none,one,two,three,more,repairs,last_copy_ms"
    assert len(table) > 200
    heavy = ["--option", "departures=99", "--option", "repair_h=96", "--option", "challenge_h=24"]
    words[words.index("chunks=6")], words[words.index("challenge_h=6")] = "chunks=25", "kb_s=50"
    assert main([*words, *heavy, "--out", str(tmp_path)]) == USAGE
    assert "contains the report of another run" in capsys.readouterr().err
    assert main([*words, *heavy, "--out", str(tmp_path / "heavy")]) == BROKE
    numbers = parse_result(capsys.readouterr().out)
    assert numbers["broken"]["check"] == "Target"
    tape = next((tmp_path / "heavy").glob("*.tape"))
    assert main(["replay", str(tape), "--json"]) == BROKE
    assert parse_result(capsys.readouterr().out)["digest"] == numbers["digest"]
    assert main([*words, "--option", "departures=100"]) == USAGE
