"""Built-in scenarios pass at small scale and are deterministic; custom scenario files are parsed and validated."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from consensus.ids import Millis
from netsim.__main__ import main
from netsim.catalogue import SEEDS
from netsim.engine.checks import Broken, judge
from netsim.engine.fault_types import Crash, Cut, MassRestart, StepClock
from netsim.engine.faults import InvalidPlanError, Plan
from netsim.engine.links import LOSSY
from netsim.engine.world import World
from netsim.peers.desktops import Desktops, HostsFound
from netsim.peers.expectations import LinksTook, Trust
from netsim.peers.metrics import OverlayMetrics
from netsim.peers.setup import Stage, stage
from netsim.scenarios import SCENARIOS, UnknownScenarioError, from_file, named, recipe
from node.overlay.machine import Rejected
from node.overlay.peer import Blocked, Peer
from node.overlay.pubsub.topics import Graylisted
from tests.netsim.toys import Puppet, node_id

ROOT = Path(__file__).parent.parent.parent
SMALL: dict[str, tuple[int, dict[str, str]]] = {
    # Minutes and options for the shortest run that still exercises the scenario.
    "bootstrap": (14, {}),
    "churn": (22, {"churn_min": "8", "rate": "50"}),
    "desktops": (40, {"churn_min": "20", "rate": "100", "desktops": "30", "stay_min": "15"}),
    "partition": (25, {"cut_min": "4"}),
    "burst": (16, {"messages": "100"}),
    "bootstrap-gone": (30, {}),
    "lossy": (14, {"loss": "100", "doubled": "100", "overtaken": "300"}),
    "eclipse": (14, {}),
    "sybil-flood": (14, {}),
    "content-eclipse": (14, {}),
    "spam": (14, {}),
    "replay": (14, {}),
}


def small(name: str) -> tuple[int, dict[str, str]]:
    minutes, options = SMALL[name]
    few = {"join_s": "20", "messages": "24", "look_ups": "40"}
    return minutes, {key: text for key, text in few.items() if key in SCENARIOS[name].options} | options


def play(name: str, nodes: int = 14, seed: int = 5, more: Plan | None = None) -> tuple[Stage, Broken | None]:
    minutes, options = small(name)
    what = recipe(named(name), nodes, seed, minutes, options, more or Plan())
    made = stage(what)
    return made, judge(made.world, made.world.now + what.duration_ms, made.checks)


def words(name: str, nodes: int = 12) -> list[str]:
    minutes, options = small(name)
    options |= {"look_ups": "100"}  # enough for a verdict
    given = [word for key, text in options.items() for word in ("--option", f"{key}={text}")]
    return ["run", name, "--nodes", str(nodes), "--seed", "9", "--minutes", str(minutes), "--json", *given]


@pytest.mark.component
@pytest.mark.parametrize("name", [name for name, one in SCENARIOS.items() if one.kind == "overlay"])
def test_every_overlay_scenario_passes_and_runs_its_workload(name: str) -> None:
    made, broken = play(name)
    assert broken is None
    _, options = small(name)
    assert len(made.measures.sent) == int(options["messages"]) + (name == "sybil-flood")
    assert len(made.measures.look_ups) + made.measures.look_ups_lost == int(options.get("look_ups", 0))
    assert len(made.measures.samples) > 100


@pytest.mark.component
def test_guests_find_moved_hosts_and_check_fails_otherwise() -> None:
    made, broken = play("desktops", nodes=12, seed=6)
    desktops = made.measures.desktops
    assert broken is None
    assert isinstance(desktops, Desktops)
    told = desktops.to_json()
    assert (told["sessions"], told["came_again_known"]) == (30, told["came_again"])
    assert told["found"] >= 27
    assert told["found_again"] > 0
    assert told["searches_unfinished"] > told["unfinished_both_online"] == 0
    desktops.counted.resolved -= desktops.counted.settled // 10
    violation = judge(made.world, made.world.now, [HostsFound(desktops)])
    assert violation is not None
    assert "returned the host's address" in violation.sentence


@pytest.mark.component
def test_directories_merge_after_partition_heals() -> None:
    made, broken = play("partition", nodes=12)
    world = made.world
    assert broken is None
    assert world.counts["cuts"] == world.counts["heals"] == 2
    assert world.counts["frames lost to a cut"] + world.counts["frames sent into a cut"] > 0
    late = [step for step in made.measures.latencies if step * 50 > 30_000]
    assert late, "some messages had to wait for the healing"
    shelves = [
        {author: shelf.chain(author)[0].digest for author in shelf.authors}
        for shelf in (node.machine.logs.directory for node in world.nodes if isinstance(node.machine, Peer))
    ]
    assert len(shelves) == 12
    assert all(shelf == shelves[0] for shelf in shelves)


@pytest.mark.component
def test_known_nodes_rejoin_without_bootstrap_nodes() -> None:
    made, broken = play("bootstrap-gone", nodes=15)
    world = made.world
    assert broken is None
    assert not any(node.up for node in world.nodes[:SEEDS])
    again = [node for node in world.nodes if node.life > 1]
    assert len(again) >= 2
    for node in again:
        assert isinstance(node.machine, Peer)
        assert node.machine.connected
        assert len(node.machine.dht.table) >= 5


@pytest.mark.component
def test_permanently_partitioned_node_fails_directory_check() -> None:
    rest = tuple(range(3)) + tuple(range(4, 12))
    plan = Plan((Cut("in", 150_000, rest, (3,)), Cut("out", 150_000, (3,), rest)))
    made, broken = play("bootstrap", nodes=12, more=plan)
    assert (made.measures.percentiles(0.99)[0] or 0) > 600_000  # the messages that never arrived count too
    assert broken is not None
    assert broken.check == "Directories"
    assert "entries are missing" in broken.sentence


@pytest.mark.component
@pytest.mark.parametrize("seed", [5, 6, 7])
def test_10_percent_frame_loss_loses_no_entry_and_penalises_no_node(seed: int) -> None:
    made, broken = play("lossy", nodes=20, seed=seed)
    assert broken is None
    counts, events = made.world.counts, made.world.facts
    assert min(counts["frames lost"], counts["frames doubled"], counts["frames overtaken"]) > 100
    assert events[Graylisted] == events[Blocked] == events[Rejected] == 0
    assert made.measures.missing() == []
    assert set(made.measures.delivered.values()) == {20}


@pytest.mark.component
def test_one_hour_clock_steps_lose_no_entry_and_penalise_no_node() -> None:
    """Two of the four nodes restart immediately, so their clocks jump while the other two slew."""
    hour = 3_600_000
    steps = [StepClock(node, 150_000, delta) for node, delta in ((3, hour), (4, -hour), (5, hour), (6, -hour))]
    made, broken = play("bootstrap", nodes=12, more=Plan((*steps, Crash(5, 155_000, 5_000), Crash(6, 155_000, 5_000))))
    world, measures = made.world, made.measures
    assert broken is None
    assert (world.counts["clock steps"], world.counts["restarts"]) == (4, 2)
    assert world.nodes[5].now(world.now) - world.now > hour // 2 > world.now - world.nodes[3].now(world.now)
    assert world.now - world.nodes[6].now(world.now) > hour // 2
    assert world.facts[Graylisted] == world.facts[Blocked] == world.facts[Rejected] == 0
    assert measures.missing() == []
    assert set(measures.delivered.values()) == {12}
    assert all(one.found for one in measures.look_ups)


def test_ineffective_link_faults_and_blocked_honest_nodes_are_reported() -> None:
    world = World(1, Puppet, LOSSY)
    world.at(world.now + 5, lambda: world.note(0, Blocked(node_id(1), -90.0, Millis(0))))
    broken = judge(world, world.now + 3, [Trust([node_id(1)]), LinksTook()])
    assert broken is not None
    assert broken.sentence == "no frame was lost, although 50 per 1,000 should have been"
    assert judge(world, world.now + 9, [Trust([node_id(2)])]) is None
    world.at(world.now, lambda: world.note(0, Blocked(node_id(1), -90.0, Millis(0))))
    broken = judge(world, world.now + 9, [Trust([node_id(1)])])
    assert broken is not None
    assert (broken.check, broken.node) == ("Trust", 0)


@pytest.mark.component
def test_same_command_gives_same_trace_in_every_process(capsys: pytest.CaptureFixture[str]) -> None:
    for name, hash_seed in (("churn", "1"), ("sybil-flood", "2")):
        assert main(words(name)) == 0
        ours = json.loads(capsys.readouterr().out)
        done = subprocess.run(
            [sys.executable, "-m", "netsim", *words(name)],
            check=True,
            cwd=ROOT,
            env={**os.environ, "PYTHONHASHSEED": hash_seed},
            capture_output=True,
            text=True,
        )
        theirs = json.loads(done.stdout.splitlines()[-1])
        for volatile in ("wall_s", "cpu_s", "events_per_s", "peak_mb"):
            del ours[volatile], theirs[volatile]
        assert theirs == ours


def test_sampling_does_not_change_trace() -> None:
    """Report sampling and progress output can run at any frequency."""
    made, _ = play("bootstrap", nodes=6)
    minutes, options = small("bootstrap")
    what = recipe(named("bootstrap"), 6, 5, minutes, options, Plan())
    watched = stage(what)
    other = OverlayMetrics(watched.world, watched.measures.begun)
    other.watch(777)
    assert judge(watched.world, watched.world.now + what.duration_ms, watched.checks) is None
    assert len(other.samples) > 1000
    assert watched.world.digest() == made.world.digest()


def test_scenario_file_has_base_settings_and_faults(tmp_path: Path) -> None:
    mine = tmp_path / "mine.toml"
    mine.write_text(
        'base = "churn"\nnodes = 20\nminutes = 30\nseed = 4\n[options]\nrate = 50\n[[faults.crash]]\nnode = 1\nat = '
        "5000\n"
        'torn = "half"\n[[faults.cut]]\nname = "x"\nat = 10\nsources = [1, 2]\ntargets = [3]\nfor_ms = 9\n'
        "[[faults.mass_restart]]\nat = 7\nshare = 100\ndown_ms = 8\n"
    )
    base, table, more = from_file(mine)
    assert base is SCENARIOS["churn"]
    assert table == {"base": "churn", "nodes": 20, "minutes": 30, "seed": 4, "options": {"rate": 50}}
    assert more.faults == (Crash(1, 5000, torn="half"), Cut("x", 10, (1, 2), (3,), 9), MassRestart(7, 100, 8))


@pytest.mark.parametrize(
    ("text", "sentence"),
    [
        ("nodes = ", "is not TOML"),
        ('base = "bootstrp"', "there is no scenario bootstrp: did you mean `bootstrap`"),
        ('base = "xyz"', "there is no scenario xyz: choose one of bootstrap, "),
        ("node = 3", "node is unknown: the valid keys are base, "),
        ('nodes = "ten"', "nodes must be a whole number above 0"),
        ("minutes = 0", "minutes must be a whole number above 0"),
        ("seed = 1.5", "seed must be a whole number"),
        ("options = 3", "options must be a table"),
        ("faults = 3", "faults must be tables in double brackets"),
        ("[faults.crash]\nnode = 1\nat = 1", "faults must be tables in double brackets"),
        ("[[faults.crash]]\nnode = 1", "is missing at"),
        ("[[faults.quake]]\nat = 1", "there is no fault"),
    ],
)
def test_malformed_scenario_file_is_rejected_with_message(tmp_path: Path, text: str, sentence: str) -> None:
    mine = tmp_path / "mine.toml"
    mine.write_text(text)
    with pytest.raises((UnknownScenarioError, InvalidPlanError), match=sentence.replace("[", r"\[")):
        from_file(mine)


@pytest.mark.parametrize(
    ("name", "nodes", "minutes", "options", "sentence"),
    [
        ("bootstrap", 1, None, {}, "at least 2 nodes"),
        ("bootstrap", 9, None, {"rate": "5"}, "has no option rate: its options are join_s=60"),
        ("churn", 9, None, {"rate": "²"}, "the option rate must be a number, not ²"),
        ("bootstrap", 9, 13, {}, "requires at least 14 minutes"),
        ("partition", 9, 30, {}, "requires at least 36 minutes"),
        ("eclipse", 9, None, {"adversaries": "501"}, "at most 500"),
        ("lossy", 9, None, {"loss": "1001"}, "loss is 1001 thousandths: it must be between 0 and 1000"),
    ],
)
def test_invalid_recipe_is_rejected(
    name: str, nodes: int, minutes: int | None, options: dict[str, str], sentence: str
) -> None:
    with pytest.raises(UnknownScenarioError, match=sentence):
        recipe(named(name), nodes, 1, minutes, options, Plan())


def test_invalid_fault_plan_is_rejected() -> None:
    with pytest.raises(InvalidPlanError, match="there is no node 9 among 9"):
        recipe(named("bootstrap"), 9, 1, None, {}, Plan((Crash(9, 1),)))
