"""Lookups, peer directories and memory use of honest nodes when a fifth of the network is malicious."""

from collections import Counter
from dataclasses import dataclass, field
from functools import cache
from typing import Any

import pytest

from consensus.ids import NodeId
from netsim.catalogue import SEEDS
from netsim.engine.checks import judge
from netsim.engine.faults import Plan
from netsim.peers import adversaries
from netsim.peers.adversaries import HOARD_MAX, KNOWN_MAX, Intruder, MeshSpam, Replayer, grind_keys
from netsim.peers.setup import Stage, stage
from netsim.scenarios import keys_of, named, recipe
from node.overlay.feeds.logs import Learned
from node.overlay.kademlia.routing import key_position
from node.overlay.machine import Rejected
from node.overlay.peer import DIRECTORY, Blocked, Peer
from node.overlay.pubsub.topics import Delivered, Graylisted

NODES, MINUTES = 25, 14


@dataclass
class AttackRun:
    """A simulation with adversaries and the observations collected from it."""

    stage: Stage
    graylisted: Counter[NodeId] = field(default_factory=Counter)
    rejected: Counter[NodeId] = field(default_factory=Counter)
    learned: Counter[tuple[int, bytes]] = field(default_factory=Counter)
    delivered: Counter[tuple[int, bytes]] = field(default_factory=Counter)
    blocked: Counter[tuple[int, NodeId]] = field(default_factory=Counter)
    looks: list[float] = field(default_factory=list)
    """Share of (honest node, adversary) pairs that are connected, sampled every ten seconds."""

    def look(self) -> None:
        peers, crew = self.peers(), [one.me for one in self.intruders()]
        if len(peers) == NODES - NODES // 5 and crew:  # all nodes have joined
            self.looks.append(sum(node in peer.connected for peer in peers for node in crew) / len(peers) / len(crew))

    def peers(self) -> list[Peer]:
        return [node.machine for node in self.stage.world.nodes if isinstance(node.machine, Peer)]

    def intruders(self) -> list[Intruder]:
        return [node.machine for node in self.stage.world.nodes if isinstance(node.machine, Intruder)]


@cache
def run_attack(name: str, share: int = 200) -> AttackRun:
    """Run a scenario once and cache it. Tests must not modify the result."""
    settings = {"adversaries": str(share), "join_s": "20", "look_ups": "100", "messages": "40"}
    what = recipe(named(name), NODES, 3, MINUTES, settings, Plan())
    seen = AttackRun(stage(what))
    world = seen.stage.world
    world.on_fact(Graylisted, lambda _now, _node, fact: seen.graylisted.update([fact.peer]))
    world.on_fact(Blocked, lambda _now, node, fact: seen.blocked.update([(node, fact.peer)]))
    world.every(10_000, seen.look)
    world.on_fact(Rejected, lambda _now, _node, fact: seen.rejected.update([fact.peer]))
    world.on_fact(Learned, lambda _now, node, fact: seen.learned.update([(node, fact.item.digest)]))
    world.on_fact(Delivered, lambda _now, node, fact: seen.delivered.update([(node, fact.message_id)]))
    seen.stage.broken = judge(world, world.now + what.duration_ms, seen.stage.checks)
    return seen


def memory_units(value: Any, seen: set[int]) -> int:
    """Estimate memory use: one unit per item in nested containers and one per 100 bytes of data."""
    if isinstance(value, bytes | str):
        return len(value) // 100
    if id(value) in seen or isinstance(value, type):
        return 0
    seen.add(id(value))
    if isinstance(value, dict):
        return sum(1 + memory_units(key, seen) + memory_units(item, seen) for key, item in list(value.items()))
    if isinstance(value, list | tuple | set | frozenset) or type(value).__name__ == "deque":
        return sum(1 + memory_units(item, seen) for item in value)
    if not type(value).__module__.startswith("node.overlay"):
        return 0
    names = [
        *getattr(value, "__dict__", ()),
        *(n for kind in type(value).__mro__ for n in getattr(kind, "__slots__", ())),
    ]
    return sum(memory_units(getattr(value, name, None), seen) for name in names)


@pytest.mark.component
@pytest.mark.parametrize("name", ["eclipse", "sybil-flood", "content-eclipse", "spam", "replay"])
def test_20_percent_adversaries_cause_no_entry_loss_and_few_failed_lookups(name: str) -> None:
    attack = run_attack(name)
    measures = attack.stage.measures
    assert attack.stage.broken is None
    assert (len(attack.intruders()), len(attack.peers())) == (NODES // 5, NODES - NODES // 5)
    assert all(one.done > 20 for one in attack.intruders()), "the attack took place"
    assert len(measures.sent) == 40 + (name == "sybil-flood")
    assert measures.missing() == []
    assert set(measures.delivered.values()) == {len(attack.peers())}
    successes = sum(one.found for one in measures.look_ups)
    assert len(measures.look_ups) == 100
    assert successes >= 95


@pytest.mark.component
@pytest.mark.parametrize("name", ["eclipse", "sybil-flood", "content-eclipse", "spam", "replay"])
def test_honest_nodes_are_not_penalised_for_adversaries(name: str) -> None:
    """No honest node graylists another or forwards a message that another must reject."""
    attack = run_attack(name)
    honest = {peer.me for peer in attack.peers()}
    assert not honest & set(attack.graylisted)
    assert not honest & set(attack.rejected)


@pytest.mark.component
def test_eclipse_fails_with_adversaries_in_every_routing_table() -> None:
    attack = run_attack("eclipse")
    crew = [one.me for one in attack.intruders()]
    assert all(sum(node in peer.dht.table for node in crew) >= len(crew) // 2 for peer in attack.peers())
    everybody = {peer.me for peer in attack.peers()}
    assert all(any(node in peer.dht.table for node in everybody - {peer.me}) for peer in attack.peers())


@pytest.mark.component
def test_node_hidden_from_lookups_is_still_in_every_directory() -> None:
    attack = run_attack("sybil-flood")
    crew = attack.intruders()[0].crew
    aim = key_position(crew.target)
    nearest = sorted(
        (key_position(node.id) ^ aim, node.id) for node in attack.stage.world.nodes if node.id != crew.target
    )
    assert sum(node in crew.members for _, node in nearest[: len(crew.members)]) >= len(crew.members) - 1
    assert len(attack.stage.measures.sought) == 40  # the outcome is irrelevant: nothing critical depends on it
    newest = [peer.logs.directory.chain(crew.target) for peer in attack.peers()]
    assert len(newest) == len(attack.peers())
    assert all(chain and chain[0].digest == newest[0][0].digest for chain in newest)


@pytest.mark.component
def test_provider_lookup_fails_when_all_closest_nodes_are_sybils() -> None:
    few = run_attack("content-eclipse")  # five of the twenty nodes that store the key's provider records
    assert sum(one.found for one in few.stage.measures.sought) == 40
    settings = {"adversaries": "400", "join_s": "20", "look_ups": "20", "messages": "12"}
    many = stage(recipe(named("content-eclipse"), 60, 3, MINUTES, settings, Plan()))
    assert judge(many.world, many.world.now + MINUTES * 60_000, many.checks) is None
    assert len(many.measures.sought) == 40
    assert sum(one.found for one in many.measures.sought) < 4  # nothing critical depends on provider lookups
    assert many.measures.missing() == []


@pytest.mark.component
def test_spammers_are_blocked_within_minutes_and_return_only_briefly() -> None:
    attack = run_attack("spam")
    crew = [one.me for one in attack.intruders()]
    assert sum(isinstance(one, MeshSpam) and one.is_forger for one in attack.intruders()) == 2
    assert len(attack.blocked) == len(attack.peers()) * len(crew), "each honest node has shut each of them out"
    assert max(attack.blocked.values()) == 2, "in 14 minutes there is room for one block of 10 and one of 20"
    assert max(attack.looks[:12]) > 0.5, "they were connected"
    gone = attack.looks[18:60]  # from minute 3 to minute 10, when the first blocks expire
    assert max(gone) == 0
    assert sum(attack.looks[60:]) / len(attack.looks[60:]) < 0.1
    for peer in attack.peers():
        honest = [node for node in peer.gossip.mesh(DIRECTORY) if node not in crew]
        assert len(honest) >= peer.limits.gossip.degree_low


@pytest.mark.component
def test_spam_less_than_doubles_memory_use() -> None:
    attacked, calm = run_attack("spam"), run_attack("spam", 0)
    usual = max(memory_units(peer, set()) for peer in calm.peers())
    assert usual > 300
    assert max(memory_units(peer, set()) for peer in attacked.peers()) < 2 * usual


@pytest.mark.component
def test_replayed_messages_are_processed_once() -> None:
    attack = run_attack("replay")
    assert sum(one.done for one in attack.intruders()) > 1000
    assert set(attack.learned.values()) == {1}
    assert set(attack.delivered.values()) == {1}


@pytest.mark.component
@pytest.mark.parametrize("name", ["eclipse", "spam", "replay"])
def test_adversary_state_is_bounded(name: str) -> None:
    for one in run_attack(name).intruders():
        assert 0 < len(one.known) <= KNOWN_MAX
        assert not isinstance(one, Replayer) or 0 < len(one.hoard) <= HOARD_MAX


def test_ground_ids_are_close_to_target_and_deterministic() -> None:
    target = NodeId(keys_of(1, SEEDS).public)
    aim, nodes, count = key_position(target), 60, 8
    made = [NodeId(pair.public) for pair in grind_keys(1, aim, count, nodes)]
    honest = [NodeId(keys_of(1, number).public) for number in range(nodes) if number != SEEDS]
    nearest = sorted((key_position(node) ^ aim, node) for node in (*made, *honest))[:count]
    assert sum(node in made for _, node in nearest) >= count - 1
    assert made == [NodeId(pair.public) for pair in grind_keys(1, aim, count, nodes)]


def test_grinding_terminates_for_any_network_size(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(adversaries, "GRIND_MAX", 50)
    assert len(grind_keys(1, key_position(NodeId(keys_of(1, SEEDS).public)), 3, 10**9)) == 3
