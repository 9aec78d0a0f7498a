"""The published gossip attacks: each behaves as described, no message is lost, and router bugs are detected."""

import json
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from netsim.__main__ import main
from netsim.engine.faults import Plan
from netsim.engine.replay import Recipe
from netsim.peers import gossip_attacks, gossip_attacks_report
from netsim.peers.gossip_attack_nodes import Router, Sybil
from netsim.peers.gossip_attacks import ATTACKS, DIALS, THIN, GossipAttackStage, stage
from netsim.scenarios import SCENARIOS, UnknownScenarioError, named, recipe
from node.overlay.pubsub.lazy_push import LazyPush
from node.overlay.pubsub.topics import GossipLimits

pytestmark = pytest.mark.component
NODES = 12
FLOODED: tuple[tuple[tuple[str], dict[str, Any]], ...] = (
    (("gossip-calm",), {}),
    (("gossip-calm",), {"flood": 1}),
    (("gossip-cold-boot",), {"flood": 1, "sybils": 100}),
)


def attack_recipe(name: str, nodes: int = NODES, seed: int = 1, **options: Any) -> Recipe:
    scenario = named(name)
    small = {"rate": "60", **{key: str(value) for key, value in options.items()}}
    return recipe(scenario, nodes, seed, None, small, Plan())


def simulate(what: Recipe) -> GossipAttackStage:
    from netsim.engine.checks import judge

    staged = stage(what)
    staged.broken = judge(staged.world, staged.world.now + what.duration_ms, staged.checks)
    return staged


def test_all_twelve_attack_setups_are_scenarios() -> None:
    assert len(ATTACKS) == 12
    assert {one.name for one in SCENARIOS.values() if one.kind == "siege"} == {*ATTACKS}
    assert {*gossip_attacks_report.PUBLISHED} <= {*ATTACKS}
    assert GossipLimits().degree_low == THIN


@pytest.mark.parametrize("name", ATTACKS)
def test_no_message_is_lost_under_published_attacks(name: str) -> None:
    run = simulate(attack_recipe(name, sybils=0 if name == "gossip-calm" else 150))
    ledger = run.measures
    assert run.broken is None
    assert ledger.lost == 0
    assert ledger.wanted == len(ledger.sent) * (NODES - 1) > 0
    hostile = sum(isinstance(node.machine, Sybil) for node in run.world.nodes)
    assert hostile == len(ledger.sybils) == (0 if name == "gossip-calm" else 18)
    most = max((one.sybils for one in ledger.watched), default=0)
    assert (most > 0) == (name != "gossip-calm")


def test_lost_deliveries_count_with_the_time_that_they_have_waited() -> None:
    staged = stage(attack_recipe("gossip-calm"))
    world, ledger = staged.world, staged.measures
    world.run(ledger.begun + 60_000)
    world.stop_node(NODES - 1, "the test stops it")
    world.run(ledger.begun + 120_000)
    assert len(ledger.waits()) == ledger.wanted
    assert max(ledger.waits()) > 50_000


def test_sybils_join_at_time_and_target_of_their_attack() -> None:
    for name, joined_by in (("gossip-cold-boot", 5), ("gossip-eclipse-net", 65)):
        staged = stage(attack_recipe(name, sybils=50))
        world, ledger = staged.world, staged.measures
        world.run(ledger.begun + 1_000 * joined_by - 4_000)
        before = ledger.watched[-1].sybils if ledger.watched else 0
        world.run(ledger.begun + 1_000 * joined_by + 10_000)
        assert (before, ledger.watched[-1].sybils > 0) == (0, True)
    one = stage(attack_recipe("gossip-eclipse-one", sybils=100, links=1))
    machines = [node.machine for node in one.world.nodes[NODES:]]
    one.world.run(one.measures.begun + 1)
    machines = [node.machine for node in one.world.nodes[NODES:]]
    assert {peer for each in machines if isinstance(each, Sybil) for peer in each._peers} == {one.measures.victim}
    honest = [node.machine for node in one.world.nodes[:NODES]]
    one.world.run(one.measures.begun + 2_000)
    honest = [node.machine for node in one.world.nodes[:NODES]]
    assert all(len(each.timetable.peers) == min(DIALS, NODES - 1) for each in honest if isinstance(each, Router))


def test_censor_drops_only_victims_messages() -> None:
    run = simulate(attack_recipe("gossip-censor", sybils=50))
    victims = sum(author == run.measures.victim for _, author in run.measures.sent.values())
    dropped = [node.machine.dropped for node in run.world.nodes if isinstance(node.machine, Sybil)]
    assert 0 < max(dropped) <= victims
    degraded = simulate(attack_recipe("gossip-degrade", sybils=50))
    dropped = [node.machine.dropped for node in degraded.world.nodes if isinstance(node.machine, Sybil)]
    heard = sum(dropped) / len(dropped) / len(degraded.measures.sent)
    assert 0.2 < heard < 0.7


def test_covert_flash_sybils_drop_nothing_before_attack() -> None:
    staged = stage(attack_recipe("gossip-covert-flash", sybils=50))
    world, begun = staged.world, staged.measures.begun
    world.run(begun + 119_000)
    assert sum(node.machine.dropped for node in world.nodes if isinstance(node.machine, Sybil)) == 0
    world.run(begun + 150_000)
    assert sum(node.machine.dropped for node in world.nodes if isinstance(node.machine, Sybil)) > 0


def test_flooding_resists_sybils_but_costs_more_than_gossip() -> None:
    calm, flood, besieged = (simulate(attack_recipe(*what, nodes=20, **more)) for what, more in FLOODED)
    assert [one.broken for one in (calm, flood, besieged)] == [None] * 3
    assert max(besieged.measures.waits()) <= max(
        flood.measures.waits()
    )  # Sybils among honest neighbours have no effect
    assert all(not one.measures.watched[-1].places for one in (flood, besieged))
    received = [sum(one.world.by_id[node].bytes_in for node in one.measures.honest) for one in (calm, flood)]
    assert received[1] > 2 * received[0]


def test_trace_is_determined_by_recipe_and_seed() -> None:
    digests = [simulate(attack_recipe("gossip-dawn", sybils=30, seed=seed)).world.digest() for seed in (4, 4, 5)]
    assert digests[0] == digests[1] != digests[2]


def test_run_fails_if_attack_never_happened(monkeypatch: pytest.MonkeyPatch) -> None:
    calm = replace(ATTACKS["gossip-eclipse-net"], drops=0)
    monkeypatch.setattr(gossip_attacks, "ATTACKS", {"gossip-eclipse-net": calm})
    run = simulate(attack_recipe("gossip-eclipse-net", sybils=50))
    assert run.broken is not None
    assert run.broken.check == "AttackTook"


def test_invalid_attack_options_are_rejected() -> None:
    for options, nodes, sentence in (({"rate": 0}, 20, "a rate of at least 1"), ({}, 5, "honest nodes")):
        with pytest.raises(UnknownScenarioError, match=sentence):
            stage(attack_recipe("gossip-calm", nodes=nodes, **options))
    with pytest.raises(UnknownScenarioError, match="minutes: use --minutes"):
        stage(replace(attack_recipe("gossip-covert-flash"), duration_ms=180_000))


def test_attack_run_writes_report_and_replays(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    words = ["run", "gossip-cold-boot", "--nodes", "12", "--option", "rate=50", "--option", "sybils=100"]
    assert main([*words, "--out", str(tmp_path)]) == 0
    said = capsys.readouterr().out
    assert "12 honest nodes, 12 Sybils" in said
    assert "published: 205 ms (p99), 1,200 ms (max)" in said
    numbers = json.loads((tmp_path / "result.json").read_text())
    assert (numbers["deliveries_lost"], numbers["ok"], numbers["sybils"]) == (0, True, 12)
    assert {one.name for one in tmp_path.iterdir()} == {
        "result.json",
        "meshes.csv",
        "meshes.svg",
        "meshes.png",
        "delivery.svg",
        "delivery.png",
        "report.html",
        "report.md",
    }
    # A router that never requests missed messages is detected.
    monkeypatch.setattr(LazyPush, "on_ihave", lambda *_: [])
    words[3:] = ["24", "--option", "rate=20", "--option", "links=40"]
    assert main([*words, "--out", str(tmp_path / "broken")]) == 1
    assert main(["replay", str(tmp_path / "broken" / "gossip-cold-boot-1.tape")]) == 1
    assert "NothingLost" in capsys.readouterr().out


def test_publishing_stops_in_time_for_delivery() -> None:
    what = attack_recipe("gossip-calm", 50, rate=10)  # five publishers, each every 50 s, which exceeds the cool-down
    run = simulate(what)
    last = max(at for at, _ in run.measures.sent.values()) - run.measures.begun
    assert (
        what.duration_ms - gossip_attacks.COOL_DOWN_MS
        < last
        <= what.duration_ms - gossip_attacks.COOL_DOWN_MS + gossip_attacks.LAST_WORD_MS
    )
    assert run.measures.lost == 0


@pytest.mark.component
def test_slow_nodes_raise_tail_latency_but_not_median(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """A tenth of the nodes have a latency of 500 ms."""
    file, results = tmp_path / "slow.toml", {}
    for slow in ("", "[[faults.slow]]\nnodes = [17, 18]\nat = 0\nlatency_ms = 500\n"):
        file.write_text(f'base = "gossip-calm"\nnodes = 20\noptions = {{ rate = 60 }}\n{slow}')
        assert main(["run", str(file), "--json"]) == 0
        results[bool(slow)] = json.loads(capsys.readouterr().out)["delivery_ms"]
    assert results[True]["p50"] <= results[False]["p50"] + 10
    assert results[True]["p99"] > 500 > results[False]["max"]
