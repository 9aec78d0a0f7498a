"""Gossip attack scenarios: the unmodified router against the Sybils of the gossipsub v1.1 evaluation.

Honest nodes dial each other and a tenth of them publish. Sybils join, GRAFT every peer and drop messages. The run
measures lost and delayed messages, and how many slots of honest meshes the Sybils hold and for how long.

The setups follow the evaluation's configurations (libp2p/gossipsub-hardening, 2020) in join times, connections and
dropped messages. `nodes` counts the honest nodes, and Sybils are added as a percentage of them.
docs/internals/measurements/simulations.md
lists the differences: a lower message rate, no IP addresses (P6 does not apply over Tor), and Lucid's own limits and
scores.

Source: Vyzovitis et al., PL-TechRep-2020-001.
"""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from random import Random
from typing import Any, Final, NamedTuple

from consensus.ids import NodeId
from consensus.time_units import MINUTE_MS
from netsim.catalogue import Options, UnknownScenarioError, count_share, keys_of
from netsim.engine.checks import Broken, Check, FaultsTook, Report, TimeForward
from netsim.engine.fault_types import Hours, Slow
from netsim.engine.faults import apply, hours_by_node
from netsim.engine.hours import off_times
from netsim.engine.links import LinkModel
from netsim.engine.replay import Recipe
from netsim.engine.seeds import derive
from netsim.engine.verify import CachedVerify
from netsim.engine.world import World
from netsim.peers.gossip_attack_nodes import TOPIC, WARM_UP_MS, Attack, Flooder, Router, Sybil, Timetable
from node.overlay.machine import (
    Machine,
)
from node.overlay.pubsub.topics import Delivered, GossipLimits

COOL_DOWN_MS: Final = 30_000
LAST_WORD_MS: Final = 15_000
"""How far into the cool-down a message may still be published. A later one would have no time to arrive."""
DIALS: Final = 20
PUBLISHERS: Final = 10
"""One in this many honest nodes publishes."""
WATCHED_MS: Final = 5_000
WINDOW_MS: Final = 30_000
HEALED: Final = 20
"""A network has recovered when at most one in this many honest nodes has too few honest peers in its gossip mesh."""
THIN: Final = GossipLimits().degree_low
"""A mesh is thin if it has fewer honest peers than this."""


ATTACKS: Final[Mapping[str, Attack]] = {
    "gossip-calm": Attack(),
    "gossip-eclipse-one": Attack(aims="one"),
    "gossip-eclipse-net": Attack(),
    "gossip-eclipse-publishers": Attack(aims="publishers"),
    "gossip-censor": Attack(drops=0, censors=True),
    "gossip-degrade": Attack(drops=500),
    "gossip-degrade-little": Attack(drops=100),
    "gossip-cold-boot": Attack(joins_ms=0),
    "gossip-cold-boot-dense": Attack(joins_ms=0),
    "gossip-covert-flash": Attack(joins_ms=0, turns_ms=120_000),
    "gossip-dawn": Attack(joins_ms=0, honest_ms=10_000),
    "gossip-colocation": Attack(joins_ms=0),
}


class MeshSample(NamedTuple):
    """A sample of the honest nodes' meshes."""

    at_s: float
    places: int
    """The total number of peers in the gossip meshes of all honest nodes."""
    sybils: int
    """The number of those mesh peers that are Sybils."""
    thin: int
    """The number of honest nodes with fewer honest mesh peers than the router's low degree."""


class AttackObserver:
    """The record of message deliveries and mesh membership during an attack."""

    def __init__(self, world: World, honest: Sequence[NodeId], sybils: frozenset[NodeId], victim: NodeId) -> None:
        self.world = world
        self.begun = world.now
        self.honest = honest
        self.sybils = sybils
        self.victim = victim
        self.part_time: frozenset[NodeId] = frozenset()
        """The nodes that are off for some of the run. Gossip keeps no messages for them, so none is expected there."""
        self.sent: dict[bytes, tuple[int, NodeId]] = {}
        self.got: Counter[bytes] = Counter()
        self._of_message: dict[bytes, list[int]] = {}
        self.watched: list[MeshSample] = []
        world.on_fact(Delivered, self._delivered)
        world.every(WATCHED_MS, self._watch)

    def _delivered(self, now: int, index: int, fact: Delivered) -> None:
        node = self.world.nodes[index].id
        if fact.author == node:
            self.sent[fact.message_id] = now, node
            return
        if node in self.part_time:
            return
        at, _ = self.sent[fact.message_id]
        self.got[fact.message_id] += 1
        self._of_message.setdefault(fact.message_id, []).append(now - at)

    def waits(self, *, of_victim: bool = False, of_end: bool = False) -> list[int]:
        """Return the latency of every delivery. A lost one counts with the time since its message was sent.

        The options select the victim's messages, or those of the last half minute in which any were sent.
        """
        last = max(((at - self.begun) // WINDOW_MS for at, _ in self.sent.values()), default=0)
        waits: list[int] = []
        for message, (at, author) in self.sent.items():
            if (not of_victim or author == self.victim) and (not of_end or (at - self.begun) // WINDOW_MS == last):
                waits += self._of_message.get(message, ())
                waits += [self.world.now - at] * (self._count_receivers(author) - self.got[message])
        return waits

    def _watch(self) -> None:
        slots = sybils = thin = 0
        for node in self.honest:
            machine = self.world.by_id[node].machine
            if isinstance(machine, Router):
                mesh = machine.gossip.mesh(TOPIC)
                hostile = sum(peer in self.sybils for peer in mesh)
                slots = slots + len(mesh)
                sybils = sybils + hostile
                thin = thin + (len(mesh) - hostile < THIN)
        self.watched.append(MeshSample((self.world.now - self.begun) / 1000, slots, sybils, thin))

    @property
    def wanted(self) -> int:
        """The expected number of deliveries: each message to every honest node that stays on, but its author."""
        return sum(self._count_receivers(author) for _, author in self.sent.values())

    def _count_receivers(self, author: NodeId) -> int:
        return len(self.honest) - len(self.part_time) - (author not in self.part_time)

    @property
    def lost(self) -> int:
        """The number of deliveries that never happened."""
        return self.wanted - sum(self.got.values())

    def recovered_s(self, since_s: float) -> float | None:
        """Return the seconds from the attack's start until almost every mesh has enough honest peers, None if never."""
        last = next((sample for sample in reversed(self.watched) if HEALED * sample.thin > len(self.honest)), None)
        if last is None:
            return 0.0
        later = [sample.at_s for sample in self.watched if sample.at_s > last.at_s]
        return round(later[0] - since_s, 1) if later else None


class NothingLost(Check):
    """Checks that at least `least` per 1,000 deliveries succeeded. In the published runs, all did."""

    def __init__(self, ledger: AttackObserver, least: int) -> None:
        self.ledger = ledger
        self.least = least

    def end(self, world: World, report: Report) -> None:
        """Compare the share of deliveries with the minimum."""
        del world
        ledger = self.ledger
        if not ledger.sent:
            report(-1, "no message was published")
        elif 1_000 * (ledger.wanted - ledger.lost) < self.least * ledger.wanted:
            report(
                -1, f"{ledger.lost} of {ledger.wanted} deliveries were lost, but {self.least} per 1,000 must succeed"
            )


class AttackTook(Check):
    """Checks that the Sybils really dropped messages."""

    def __init__(self, ledger: AttackObserver) -> None:
        self.ledger = ledger

    def end(self, world: World, report: Report) -> None:
        """Check the Sybils' drop counters."""
        machines = [world.by_id[node].machine for node in self.ledger.sybils]
        if machines and not any(machine.dropped for machine in machines if isinstance(machine, Sybil)):
            report(-1, "no Sybil received a message that it could drop")


class GossipAttackStage:
    """A gossip attack simulation that is ready to run."""

    def __init__(self, world: World, ledger: AttackObserver, checks: Sequence[Check], attack: Attack) -> None:
        self.world = world
        self.measures = ledger
        self.checks = checks
        self.attack = attack
        self.broken: Broken | None = None

    def taken(self) -> float | None:
        """Return the percentage of the honest nodes' mesh peers that are Sybils."""
        seen = self.measures.watched
        return 100 * seen[-1].sybils / seen[-1].places if seen and seen[-1].places else None


def links_of(options: Options) -> LinkModel:
    """Return the evaluation's link model: the given median latency ± 10 %, ample bandwidth and unlimited lifetime."""
    return LinkModel(
        latency_ms=options["latency_ms"],
        spread=options["spread"],
        jitter=100,
        dial_ms=4 * options["latency_ms"],
        dial_spread=100,
        dial_failures=0,
        bytes_per_s=100_000_000,
        life_ms=0,
        silent=0,
    )


def stage(recipe: Recipe, recorded: Iterable[int] = (), *, real_signatures: bool = False) -> GossipAttackStage:
    """Build a gossip attack simulation from a run's settings. Raise UnknownScenarioError for invalid options."""
    options = recipe.option_values()
    attack = ATTACKS[recipe.scenario]
    if not all(isinstance(fault, Slow | Hours) for fault in recipe.plan.faults):
        raise UnknownScenarioError(f"{recipe.scenario} accepts no faults other than slow connections and hours")
    least = attack.joins_ms + attack.turns_ms + WARM_UP_MS + COOL_DOWN_MS + MINUTE_MS
    if recipe.duration_ms < least:
        raise UnknownScenarioError(
            f"{recipe.scenario} requires at least {-(-least // MINUTE_MS)} minutes: "
            f"use --minutes {-(-least // MINUTE_MS)} or more"
        )
    if options["rate"] < 1 or recipe.nodes < DIALS // 2:
        raise UnknownScenarioError(
            f"a gossip attack requires a rate of at least 1 message per 100 s and at least {DIALS // 2} honest nodes"
        )
    count = count_share(recipe.nodes, "sybils", options["sybils"])
    keys = [keys_of(recipe.seed, number) for number in range(recipe.nodes + count)]
    ids = [NodeId(pair.public) for pair in keys]
    honest = ids[: recipe.nodes]
    sybils = ids[recipe.nodes :]
    publishers = honest[: max(1, recipe.nodes // PUBLISHERS)]
    aimed = {"network": honest, "publishers": publishers, "one": publishers[:1]}[attack.aims]
    verify = CachedVerify(real=real_signatures)
    pairs = dict(zip(ids, keys, strict=True))
    speaks = int(100_000 * len(publishers) // options["rate"])

    def make(me: NodeId, rng: Random, records: Mapping[Any, bytes]) -> Machine:
        del records
        others = [node for node in honest if node != me]
        chosen = derive(recipe.seed, "dials", me).sample(others, min(DIALS, len(others)))
        kind = Flooder if options.get("flood") else Router
        timetable = Timetable(rng, chosen, world.now + attack.honest_ms, speaks * (me in publishers))
        if world.now > hushed:  # its hours began late
            timetable.hush(hushed)
        return kind(pairs[me], rng, verify, timetable)

    def intrude(me: NodeId, rng: Random, records: Mapping[Any, bytes]) -> Machine:
        del records
        chosen = derive(recipe.seed, "dials", me).sample(aimed, min(options["links"], len(aimed)))
        return Sybil(me, rng, attack, chosen, begun, publishers[0])

    world = World(recipe.seed, make, links_of(options), recorded=recorded)
    begun = world.now
    hushed = begun + recipe.duration_ms - COOL_DOWN_MS
    ledger = AttackObserver(world, honest, frozenset(sybils), publishers[0])
    hours = hours_by_node(recipe.plan, recipe.nodes)
    ledger.part_time = frozenset(honest[node] for node, fault in hours.items() if off_times(fault))
    for node in honest:
        world.add(node, make, at=begun + derive(recipe.seed, "start", node).randrange(1_000))
    for node in sybils:
        world.add(node, intrude)
    world.at(hushed, lambda: _hush(world, publishers))
    checks: list[Check] = [TimeForward(MINUTE_MS), NothingLost(ledger, options["least"]), AttackTook(ledger)]
    if recipe.plan.faults:
        apply(world, recipe.plan, recipe.nodes)
        checks.append(FaultsTook(recipe.plan))
    return GossipAttackStage(world, ledger, checks, attack)


def _hush(world: World, publishers: Iterable[NodeId]) -> None:
    for node in publishers:
        machine = world.by_id[node].machine
        if isinstance(machine, Router | Flooder):
            machine.timetable.hush(world.now + LAST_WORD_MS)
