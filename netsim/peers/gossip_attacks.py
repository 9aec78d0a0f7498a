"""Gossip attack scenarios: the unmodified router against the Sybils of the gossipsub v1.1 evaluation.

Honest nodes dial each other and a tenth of them publish. Sybils join, GRAFT every peer and drop messages. The run
measures lost and delayed messages, and how many slots of honest meshes the Sybils hold and for how long.

The setups follow the evaluation's configurations (libp2p/gossipsub-hardening, 2020) in join times, connections and
dropped messages. `nodes` counts the honest nodes, and Sybils are added as a percentage of them. docs/simulations.md
lists the differences: a lower message rate, no IP addresses (P6 does not apply over Tor), and Lucid's own limits and
scores.

A Sybil subscribes and GRAFTs immediately, accepts every GRAFT, retries one minute after a PRUNE, sends no IHAVE and
ignores IWANT. Sources: Vyzovitis et al., PL-TechRep-2020-001, and their badboy.go.
"""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from random import Random
from typing import Any, Final, NamedTuple

from consensus.encoding import MalformedError
from consensus.ids import Millis, NodeId
from consensus.reasons import Acceptance
from consensus.signing import KeyPair
from netsim.catalogue import MINUTE, Options, UnknownScenarioError, keys_of
from netsim.engine.checks import Broken, Check, FaultsTook, Report, TimeForward
from netsim.engine.fault_types import Slow
from netsim.engine.faults import apply
from netsim.engine.links import LinkModel
from netsim.engine.replay import Recipe
from netsim.engine.seeds import derive
from netsim.engine.verify import CachedVerify
from netsim.engine.world import World
from netsim.peers.flooding import Flood
from node.overlay.blocklist import BlockLimits, Blocklist
from node.overlay.machine import (
    Action,
    Channel,
    Drop,
    Event,
    Machine,
    Noted,
    PeerLost,
    PeerUp,
    Received,
    Send,
    SetTimer,
    TimerFired,
    TimerKey,
)
from node.overlay.pubsub.gossip import Gossip
from node.overlay.pubsub.topics import Delivered, GossipLimits, Graylisted, Publish, Subscribe
from node.overlay.wire import Rpc, Subscription, decode_rpc, encode_rpc

TOPIC: Final = "blocks"
WARM_UP_MS: Final = 30_000
COOL_DOWN_MS: Final = 30_000
LAST_WORD_MS: Final = 15_000
"""How far into the cool-down a message may still be published. A later one would have no time to arrive."""
DIALS: Final = 20
PUBLISHERS: Final = 10
"""One in this many honest nodes publishes."""
BYTES: Final = 2_048
REGRAFT_MS: Final = 60_000
REGRAFT_SPREAD_MS: Final = 15_000
WATCHED_MS: Final = 5_000
WINDOW_MS: Final = 30_000
HEALED: Final = 20
"""A network has recovered when at most one in this many honest nodes has a thin mesh."""
THIN: Final = GossipLimits().degree_low
"""A mesh is thin if it has fewer honest peers than this."""
JOIN: Final[TimerKey] = ("siege", "join")
SPEAK: Final[TimerKey] = ("siege", "speak")
HELLO: Final = encode_rpc(Rpc((Subscription(subscribe=True, topic=TOPIC),)))
GRAFT: Final = encode_rpc(Rpc(graft=(TOPIC,)))


@dataclass(frozen=True, slots=True)
class Attack:
    """An attack setup: when the Sybils join, which nodes they connect to and what they drop."""

    joins_ms: int = 60_000
    """When the Sybils join, counted from the start. Honest nodes publish from 30 s onwards."""
    honest_ms: int = 0
    """When the honest nodes start."""
    turns_ms: int = 0
    """How long a Sybil behaves correctly before it drops messages."""
    drops: int = 1_000
    """Messages dropped per 1,000."""
    aims: str = "network"
    """The targets: "network" (random honest nodes), "publishers" (all publishers) or "one" (the first publisher)."""
    censors: bool = False
    """Whether only the first publisher's messages are dropped."""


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


class Timetable:
    """An honest node's schedule for dialling and publishing, independent of how messages are routed."""

    def __init__(self, rng: Random, peers: Sequence[NodeId], at: int, speaks: int) -> None:
        """Create a schedule. `speaks` is the publishing interval in ms, or 0 for a node that does not publish."""
        self.peers = peers
        self._rng = rng
        self._at = at
        self._speaks = speaks
        self._until = 1 << 62

    def begin(self, now: Millis) -> SetTimer:
        """Return the timer for dialling."""
        return SetTimer(JOIN, Millis(max(now, self._at)))

    def join(self, now: Millis) -> list[Action]:
        """Dial the peers and schedule the first message."""
        out: list[Action] = [Send(peer, Channel.GOSSIP, HELLO) for peer in self.peers]
        if self._speaks:
            out.append(SetTimer(SPEAK, Millis(now + WARM_UP_MS + self._rng.randrange(self._speaks))))
        return out

    def speak(self, now: Millis) -> bytes | None:
        """Return the data to publish now, or None if publishing has ended."""
        return None if now > self._until else self._rng.randbytes(BYTES)

    def again(self, now: Millis) -> SetTimer:
        """Return the timer for the next message."""
        return SetTimer(SPEAK, Millis(now + self._speaks))

    def hush(self, until: int) -> None:
        """Publish at most one more message, and only if it is due by `until`."""
        self._speaks = 1 << 40
        self._until = until


class Router:
    """An honest node that runs only the daemon's gossip router and blocklist."""

    def __init__(self, keys: KeyPair, rng: Random, verify: CachedVerify, timetable: Timetable) -> None:
        self.me = NodeId(keys.public)
        self.timetable = timetable
        self.gossip = Gossip(self.me, keys.sign_as_is, rng, verify, {TOPIC: _any})
        self._blocklist = Blocklist(BlockLimits())
        self._call = 0

    def start(self, now: Millis) -> Sequence[Action]:
        """Subscribe to the topic and schedule dialling."""
        self._call += 1
        out = [*self.gossip.start(now), *self.gossip.on_command(now, self._call, Subscribe(TOPIC))]
        return [*out, self.timetable.begin(now)]

    def handle(self, now: Millis, event: Event) -> Sequence[Action]:
        """Handle an event and return the resulting actions."""
        match event:
            case Received(peer, _, frame, exchange):
                return self._block_graylisted(now, self.gossip.on_frame(now, peer, frame, exchange))
            case PeerUp(peer, dialled):
                if self._blocklist.refuses(now, peer):
                    return [Drop(peer, "it was shut out")]
                return self.gossip.on_peer_up(now, peer, dialled)
            case PeerLost(peer):
                return self.gossip.on_peer_lost(now, peer)
            case TimerFired(("siege", "join")):
                return self.timetable.join(now)
            case TimerFired(("siege", "speak")):
                data = self.timetable.speak(now)
                if data is None:
                    return []
                self._call += 1
                return [*self.gossip.on_command(now, self._call, Publish(TOPIC, data)), self.timetable.again(now)]
            case TimerFired(key):
                return self._block_graylisted(now, self.gossip.on_timer(now, key))
            case _:
                return []

    def _block_graylisted(self, now: Millis, actions: list[Action]) -> list[Action]:
        """Return the actions, and also block and drop graylisted peers as a full peer does."""
        out = []
        for action in actions:
            out.append(action)
            if type(action) is Noted and type(action.fact) is Graylisted:
                self._blocklist.block(now, action.fact.peer)
                out.append(Drop(action.fact.peer, "graylisted"))
        return out


class Flooder:
    """An honest node that floods messages, as a baseline for the router."""

    def __init__(self, keys: KeyPair, rng: Random, verify: CachedVerify, timetable: Timetable) -> None:
        del rng
        self.me = NodeId(keys.public)
        self.timetable = timetable
        self._flood = Flood(keys, verify)

    def start(self, now: Millis) -> Sequence[Action]:
        """Schedule dialling."""
        return [self.timetable.begin(now)]

    def handle(self, now: Millis, event: Event) -> Sequence[Action]:
        """Handle an event and return the resulting actions."""
        match event:
            case Received():
                return self._flood.on_frame(event)
            case PeerUp() | PeerLost():
                self._flood.on_peer(event)
                return []
            case TimerFired(("siege", "join")):
                return self.timetable.join(now)
            case TimerFired(("siege", "speak")):
                data = self.timetable.speak(now)
                return [] if data is None else [*self._flood.publish(now, TOPIC, data), self.timetable.again(now)]
            case _:
                return []


class Sybil:
    """An attacker that joins every mesh it can and drops messages as its attack specifies."""

    def __init__(
        self, me: NodeId, rng: Random, attack: Attack, peers: Sequence[NodeId], begun: int, victim: NodeId
    ) -> None:
        self.me = me
        self._rng = rng
        self._attack = attack
        self._peers = peers
        self._victim = victim
        self._joins = begun + attack.joins_ms + rng.randrange(1_000)
        self._turns = begun + attack.turns_ms
        self._meshed: dict[NodeId, None] = {}
        self._seen: dict[bytes, None] = {}
        self.dropped = 0

    def start(self, now: Millis) -> Sequence[Action]:
        """Schedule joining."""
        return [SetTimer(JOIN, Millis(max(now, self._joins)))]

    def handle(self, now: Millis, event: Event) -> Sequence[Action]:
        """Handle an event and return the resulting actions."""
        match event:
            case Received(peer, _, frame, _):
                return self._heard(now, peer, frame)
            case PeerUp(peer):
                return [Send(peer, Channel.GOSSIP, HELLO), Send(peer, Channel.GOSSIP, GRAFT)]
            case PeerLost(peer):
                self._meshed.pop(peer, None)
                return []
            case TimerFired(("siege", "join")):
                return [Send(peer, Channel.GOSSIP, HELLO) for peer in self._peers]
            case TimerFired(("siege", "graft", bytes(peer))):
                return [Send(NodeId(peer), Channel.GOSSIP, GRAFT)]
            case _:
                return []

    def _heard(self, now: Millis, peer: NodeId, frame: bytes) -> list[Action]:
        try:
            rpc = decode_rpc(frame)
        except MalformedError:
            return []
        out: list[Action] = []
        if rpc.graft or rpc.subscriptions:
            self._meshed[peer] = None
        if rpc.prune:
            self._meshed.pop(peer, None)
            later = now + REGRAFT_MS + self._rng.randrange(REGRAFT_SPREAD_MS)
            out.append(SetTimer(("siege", "graft", bytes(peer)), Millis(later)))
        for message in rpc.publish:
            if message.id in self._seen:
                continue
            self._seen[message.id] = None
            while len(self._seen) > 4_096:
                del self._seen[next(iter(self._seen))]
            if self._drops(now, message.author):
                self.dropped += 1
                continue
            passed = encode_rpc(Rpc(publish=(message,)))
            out += [Send(to, Channel.GOSSIP, passed) for to in self._meshed if to not in (peer, message.author)]
        return out

    def _drops(self, now: Millis, author: NodeId) -> bool:
        if now < self._turns:
            return False
        if self._attack.censors:
            return author == self._victim
        return self._rng.randrange(1_000) < self._attack.drops


class MeshSample(NamedTuple):
    """A sample of the honest nodes' meshes."""

    at_s: float
    places: int
    """The total number of mesh slots in use."""
    sybils: int
    """The number of slots that Sybils hold."""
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
        self.sent: dict[bytes, tuple[int, NodeId]] = {}
        self.got: Counter[bytes] = Counter()
        self.latencies: list[int] = []
        self.late: dict[int, list[int]] = {}
        """The latencies, grouped by the half minute in which the message was sent."""
        self.of_victim: list[int] = []
        self.watched: list[MeshSample] = []
        world.on_fact(Delivered, self._delivered)
        world.every(WATCHED_MS, self._watch)

    def _delivered(self, now: int, index: int, fact: Delivered) -> None:
        node = self.world.nodes[index].id
        if fact.author == node:
            self.sent[fact.message_id] = now, node
            return
        at, author = self.sent[fact.message_id]
        self.got[fact.message_id] += 1
        self.latencies.append(now - at)
        self.late.setdefault((at - self.begun) // WINDOW_MS, []).append(now - at)
        if author == self.victim:
            self.of_victim.append(now - at)

    def _watch(self) -> None:
        places = sybils = thin = 0
        for node in self.honest:
            machine = self.world.by_id[node].machine
            if isinstance(machine, Router):
                mesh = machine.gossip.mesh(TOPIC)
                hostile = sum(peer in self.sybils for peer in mesh)
                places = places + len(mesh)
                sybils = sybils + hostile
                thin = thin + (len(mesh) - hostile < THIN)
        self.watched.append(MeshSample((self.world.now - self.begun) / 1000, places, sybils, thin))

    @property
    def wanted(self) -> int:
        """The expected number of deliveries: each message to every honest node except its author."""
        return len(self.sent) * (len(self.honest) - 1)

    @property
    def lost(self) -> int:
        """The number of deliveries that never happened."""
        return self.wanted - sum(self.got.values())

    def recovered_s(self, since_s: float) -> float | None:
        """Return the seconds from the start of the attack until almost no mesh is thin any more, or None if never."""
        last = next((one for one in reversed(self.watched) if HEALED * one.thin > len(self.honest)), None)
        if last is None:
            return 0.0
        later = [one.at_s for one in self.watched if one.at_s > last.at_s]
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
        """Return the percentage of slots in honest meshes that Sybils hold."""
        seen = self.measures.watched
        return 100 * seen[-1].sybils / seen[-1].places if seen and seen[-1].places else None


def _any(topic: str, author: NodeId, data: bytes) -> Acceptance:
    del topic, author, data
    return Acceptance.ACCEPT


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


def stage(recipe: Recipe, recorded: Iterable[int] = ()) -> GossipAttackStage:
    """Build the simulation for a recipe. Raise UnknownScenarioError for invalid options."""
    options = {key: int(value) for key, value in recipe.options}
    attack = ATTACKS[recipe.scenario]
    if not all(isinstance(fault, Slow) for fault in recipe.plan.faults):
        raise UnknownScenarioError(f"{recipe.scenario} accepts no faults other than slow connections")
    least = attack.joins_ms + attack.turns_ms + WARM_UP_MS + COOL_DOWN_MS + MINUTE
    if recipe.duration_ms < least:
        raise UnknownScenarioError(
            f"{recipe.scenario} requires at least {-(-least // MINUTE)} minutes: "
            f"use --minutes {-(-least // MINUTE)} or more"
        )
    if options["rate"] < 1 or recipe.nodes < DIALS // 2:
        raise UnknownScenarioError(
            f"a gossip attack requires a rate of at least 1 message per 100 s and at least {DIALS // 2} honest nodes"
        )
    count = recipe.nodes * options["sybils"] // 100
    keys = [keys_of(recipe.seed, number) for number in range(recipe.nodes + count)]
    ids = [NodeId(pair.public) for pair in keys]
    honest = ids[: recipe.nodes]
    sybils = ids[recipe.nodes :]
    publishers = honest[: max(1, recipe.nodes // PUBLISHERS)]
    aimed = {"network": honest, "publishers": publishers, "one": publishers[:1]}[attack.aims]
    verify = CachedVerify(real=False)
    pairs = dict(zip(ids, keys, strict=True))
    speaks = 100_000 * len(publishers) // options["rate"]

    def make(me: NodeId, rng: Random, records: Mapping[Any, bytes]) -> Machine:
        del records
        others = [node for node in honest if node != me]
        chosen = derive(recipe.seed, "dials", me).sample(others, min(DIALS, len(others)))
        kind = Flooder if options.get("flood") else Router
        timetable = Timetable(rng, chosen, world.now + attack.honest_ms, speaks * (me in publishers))
        return kind(pairs[me], rng, verify, timetable)

    def intrude(me: NodeId, rng: Random, records: Mapping[Any, bytes]) -> Machine:
        del records
        chosen = derive(recipe.seed, "dials", me).sample(aimed, min(options["links"], len(aimed)))
        return Sybil(me, rng, attack, chosen, begun, publishers[0])

    world = World(recipe.seed, make, links_of(options), recorded=recorded)
    begun = world.now
    ledger = AttackObserver(world, honest, frozenset(sybils), publishers[0])
    for node in honest:
        world.add(node, make, at=begun + derive(recipe.seed, "start", node).randrange(1_000))
    for node in sybils:
        world.add(node, intrude)
    world.at(begun + recipe.duration_ms - COOL_DOWN_MS, lambda: _hush(world, publishers))
    checks: list[Check] = [TimeForward(MINUTE), NothingLost(ledger, options["least"]), AttackTook(ledger)]
    if recipe.plan.faults:
        apply(world, recipe.plan, recipe.nodes)
        checks.append(FaultsTook(recipe.plan))
    return GossipAttackStage(world, ledger, checks, attack)


def _hush(world: World, publishers: Iterable[NodeId]) -> None:
    for node in publishers:
        machine = world.by_id[node].machine
        if isinstance(machine, Router | Flooder):
            machine.timetable.hush(world.now + LAST_WORD_MS)
