"""Only readable replicas count: not those on departed, offline or partitioned nodes, or on failed disks."""

import json
from functools import cache
from pathlib import Path

import pytest

from consensus.replicas.placement import REPLICAS
from consensus.time_units import HOUR_MS, MINUTE_MS
from netsim.__main__ import BROKE, main
from netsim.consensus.scenarios import stage as agreement_stage
from netsim.engine.checks import judge
from netsim.engine.fault_types import Churn, Crash, Cut, Fault, Freeze, Gone, MissingDisk, Restart, RottenDisk
from netsim.engine.faults import InvalidPlanError, Plan
from netsim.peers.report import LOST, result
from netsim.peers.setup import stage as overlay_stage
from netsim.replicas.census import Census, quantiles
from netsim.replicas.durability import DurabilityStage, stage
from netsim.results.run import Run
from netsim.scenarios import named, recipe

pytestmark = pytest.mark.component

DAY_MS = 24 * HOUR_MS
NODES = 20
MOST = tuple(range(NODES - 1))


def simulate(days: int, *faults: Fault, **options: int) -> DurabilityStage:
    """Simulate 20 storage nodes and 20 chunks. By default the given faults are the only departures or failures."""
    usual = {"copies": REPLICAS, "departures": 0, "liars": 0, "chunks": 20, "target_ppm": 0, **options}
    what = recipe(
        named("durability"), NODES, 1, days * 24 * 60, {key: str(value) for key, value in usual.items()}, Plan(faults)
    )
    built = stage(what)
    built.broken = judge(built.world, built.world.now + what.duration_ms, built.checks)
    return built


@cache
def chunks_on_last_node() -> int:
    """Return the number of chunks on the only node that remains when the others leave."""
    return len(simulate(3).measures.held[NODES - 1])


def totals_match(census: Census) -> bool:
    numbers = census.numbers()
    ended = numbers["repaired"] + numbers["unplaced"] + numbers["repairs_unfinished"]
    made = sum(numbers["copies_made_for"].values())
    return bool(numbers["copies_made"] == made and numbers["repairs_started"] == ended)


@pytest.mark.parametrize(
    "faults",
    [
        (Gone(MOST, 2 * DAY_MS),),
        tuple(Crash(node, 2 * DAY_MS) for node in MOST),
        tuple(MissingDisk(node, 2 * DAY_MS) for node in MOST),
        tuple(RottenDisk(node, 2 * DAY_MS, 1000) for node in MOST),
    ],
    ids=["gone", "crashed", "disks lost", "disks damaged"],
)
def test_chunks_without_readable_replica_are_lost(faults: tuple[Fault, ...]) -> None:
    stays = chunks_on_last_node()
    assert 0 < stays < 20
    done = simulate(3, *faults)
    assert done.broken is None, done.broken
    numbers = done.measures.numbers()
    assert numbers["lost"] == 20 - stays
    assert sum(1 for held in done.measures.holders.values() if held) == stays
    assert totals_match(done.measures)


def test_offline_nodes_keep_replicas_but_count_as_unavailable() -> None:
    away = [Crash(node, 4 * DAY_MS, 6 * HOUR_MS) for node in MOST[1:]]
    done = simulate(6, *away, Crash(0, 4 * DAY_MS), Restart(0, 4 * DAY_MS + 6 * HOUR_MS))
    numbers = done.measures.numbers()
    assert done.broken is None, done.broken
    assert (numbers["lost"], numbers["unreadable"], numbers["departed"]) == (0, 0, 0)
    unread = (20 - chunks_on_last_node()) * 6 * HOUR_MS / (20 * 5 * DAY_MS)
    assert numbers["readable_share"] == pytest.approx(1 - unread, abs=1e-6)


def test_node_that_departs_while_offline_does_not_return() -> None:
    away = [Churn(3 * DAY_MS, 5 * DAY_MS, HOUR_MS, HOUR_MS, (3,))]
    assert simulate(6, *away).population.world.nodes[3].up
    done = simulate(8, Gone((3,), 4 * DAY_MS), away=50, chunks=6)
    node = done.world.nodes[3]
    assert node.gone
    assert not node.up
    assert done.measures.departed == 1


@pytest.mark.component
def test_frozen_or_partitioned_replicas_are_temporarily_unreadable() -> None:
    everybody = tuple(range(NODES))
    apart = []
    for node in everybody:
        rest = tuple(one for one in everybody if one != node)
        apart.append(Cut(f"from {node}", 3 * DAY_MS, (node,), rest, 3 * HOUR_MS))
        apart.append(Cut(f"to {node}", 3 * DAY_MS, rest, (node,), 3 * HOUR_MS))
    frozen = [Freeze(node, 3 * DAY_MS, 3 * HOUR_MS) for node in everybody]
    for faults in (tuple(apart), tuple(frozen)):
        built = stage(
            recipe(
                named("durability"),
                NODES,
                1,
                5 * 24 * 60,
                {"copies": "3", "departures": "0", "liars": "0", "chunks": "20"},
                Plan(faults),
            )
        )
        world, census = built.world, built.measures
        seen = []
        for hours in (71, 73, 76):
            world.run(census.begun + hours * HOUR_MS)
            seen.append({census.readable(chunk) for chunk in census.holders})
        assert seen == [{REPLICAS}, {0}, {REPLICAS}]
        assert not census.losses


@pytest.mark.component
def test_lost_or_damaged_disk_is_detected_and_repaired() -> None:
    done = simulate(12, MissingDisk(2, 3 * DAY_MS), RottenDisk(5, 3 * DAY_MS, 1000))
    assert done.broken is None, done.broken
    census, numbers = done.measures, done.measures.numbers()
    assert {census.readable(chunk) for chunk in census.holders} <= {3, 4}
    assert not census.held.get(2)
    assert numbers["repairs"] >= 3
    assert totals_match(census)
    assert not census.losses


@pytest.mark.component
def test_downtime_and_disk_failures_reduce_replicas_without_data_loss() -> None:
    done = simulate(30, away=10, disks=99, rot=5000, departures=20)
    assert done.broken is None, done.broken
    numbers = done.measures.numbers()
    assert 0.99 < numbers["readable_share"] < 1
    assert numbers["years_with_copies"]["2"] > numbers["years_with_copies"]["1"] > 0
    shares = numbers["years_with_copies"]
    absent = sum((REPLICAS - int(copies)) * years for copies, years in shares.items() if int(copies) < REPLICAS)
    assert absent / REPLICAS / sum(shares.values()) == pytest.approx(0.1, abs=0.05)
    assert done.world.counts["disks lost"] > 0
    assert done.world.counts["replicas damaged"] > 0
    assert totals_match(done.measures)


def test_nodes_restarting_twice_a_day_still_replace_departed_node() -> None:
    restarts = [
        Crash(node, (30 + 12 * turn) * HOUR_MS + node * HOUR_MS // 3, MINUTE_MS)
        for turn in range(12)
        for node in range(NODES)
        if node != 3
    ]
    done = simulate(8, Gone((3,), 3 * DAY_MS), *restarts)
    assert done.broken is None, done.broken
    hours = done.measures.numbers()["repair_h"]
    assert hours is not None
    assert hours["max"] < 36


def test_repair_time_includes_repairs_that_never_finish() -> None:
    """The last node has nobody to copy to, so two copies of each of its chunks stay missing for the last two days."""
    done = simulate(4, Gone(MOST, 2 * DAY_MS))
    numbers = done.measures.numbers()
    assert numbers["repairs"] == 0
    assert numbers["copies_unreplaced"] == 20 * REPLICAS - chunks_on_last_node()
    assert numbers["repair_h"]["mean"] == pytest.approx(48, abs=0.1)


def test_recent_departure_does_not_shorten_repair_time() -> None:
    census = simulate(4, Gone((3,), 2 * DAY_MS), Gone((NODES - 1,), 4 * DAY_MS - HOUR_MS)).measures
    numbers = census.numbers()
    assert numbers["repairs"] > 0
    assert numbers["copies_unreplaced"] >= chunks_on_last_node()
    assert numbers["repair_h"] == quantiles(census.repairs_ms)


def test_disk_faults_require_durability_scenario() -> None:
    with pytest.raises(InvalidPlanError, match="does not simulate chunk disks"):
        recipe(named("agree-steady"), 5, 1, None, {}, Plan((MissingDisk(1, 60_000),)))


@pytest.mark.usefixtures("without_png")
def test_cli_reports_chunks_lost_with_their_storage_nodes(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (tmp_path / "gone.toml").write_text(
        'base = "durability"\nnodes = 20\nminutes = 8640\n[options]\ndepartures = 0\nliars = 0\nchunks = 20\n'
        f"copies = 3\n[[faults.gone]]\nnodes = {list(MOST)}\nat = {4 * DAY_MS}\n"
    )
    assert main(["run", str(tmp_path / "gone.toml"), "--json", "--out", str(tmp_path / "out")]) == BROKE
    numbers = json.loads(capsys.readouterr().out)
    assert (numbers["lost"], numbers["departed"]) == (20 - chunks_on_last_node(), 19)
    assert numbers["broken"]["check"] == "Target"


@pytest.mark.component
def test_departed_nodes_do_not_dilute_per_node_rates() -> None:
    """Rates and sizes cover present nodes only, so half the network leaving after a fifth of the run does not halve
    them.
    """
    rates = {}
    for dead in (0, 50):
        what = recipe(named("agree-dead"), 8, 1, 6 * 60, {"dead": str(dead)}, Plan())
        made = agreement_stage(what)
        made.world.run(made.world.now + what.duration_ms)
        numbers = made.measures.numbers()
        there = sum(made.world.there_ms(node, made.measures.begun) for node in made.world.nodes) / 1000
        assert numbers["bytes_per_node_s"] == pytest.approx(
            sum(node.bytes_in for node in made.world.nodes) / there, abs=0.1
        )
        rates[dead] = numbers["disk_bytes_per_hour"]
    assert rates[50] > 0.45 * rates[0]  # half as many voters and reports, but not halved a second time


def test_entry_lost_with_its_author_is_reported() -> None:
    minute, others = 60_000, (0, 1, 2, 3, 4, 6, 7)
    alone = (Cut("out", 6 * minute, (5,), others), Cut("in", 6 * minute, others, (5,)), Gone((5,), 9 * minute))
    what = recipe(named("burst"), 8, 1, None, {"messages": "0"}, Plan(alone))
    made = overlay_stage(what)
    world = made.world
    world.at(world.now + 8 * minute, lambda: made.measures.send(5, b"last words"))
    made.broken = judge(world, world.now + what.duration_ms, made.checks)
    numbers = result(made, Run(what, 1.0, 1.0, 1.0, partial=False, command=""))
    assert (numbers["messages"], numbers["entries_missing"], numbers["network"][LOST]) == (1, 0, 1)
