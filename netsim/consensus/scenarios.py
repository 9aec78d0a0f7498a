"""Consensus scenarios: partitions, crashes, equivocation, clock skew and slow links.

Every block and final checkpoint that any node reports is recorded and checked against these invariants:

- No two honest nodes finalise conflicting checkpoints.
- Slots have blocks wherever a quorum is connected.
- Finality recovers within three epochs after the faults end.
- No honest node is expelled.

Source: docs/protocol.md §6, §7.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from random import Random
from typing import Any, Final

from consensus.blocks.actions import Topic
from consensus.blocks.block import BlockBody, body_digest, read_block, sign_header
from consensus.blocks.finality import read_vote, sign_vote
from consensus.ids import Digest, NodeId
from consensus.members.tally import Work
from consensus.records import pack
from netsim.catalogue import MINUTE, Options, UnknownScenarioError
from netsim.consensus.checks import (
    FILLED,
    LAG_HOURS,
    ConsensusObserver,
    CrookedCaught,
    Filled,
    Finalises,
    NobodyFaulted,
    NoConflict,
)
from netsim.consensus.network import TOPICS, ConsensusOnlyNode, SharedConsensusSetup
from netsim.engine.checks import Broken, Check, FaultsTook, TimeForward
from netsim.engine.fault_types import Churn, Cut, DriftClock, Fault, Gone, Slow, StepClock
from netsim.engine.faults import Plan, apply
from netsim.engine.links import TOR, LinkModel
from netsim.engine.replay import Recipe
from netsim.engine.seeds import derive
from netsim.engine.world import World
from netsim.network_rules import epoch_ms, params_from_options
from node.overlay.feeds.logs import Announce, Out
from node.overlay.machine import Action, Channel, Machine, Send

LINKS: Final = replace(TOR, life_ms=0, silent=0, outbox_frames=4_096)
"""Connections never expire, so that only the scenario's faults break them."""


class Equivocator(ConsensusOnlyNode):
    """A node that signs two conflicting versions of each vote and block, and sends each to half of its peers."""

    def to_actions(self, out: Iterable[Out]) -> list[Action]:
        """Convert consensus output to actions, sending two versions of each of this node's own votes and blocks."""
        done: list[Action] = []
        for action in out:
            other = self._other(action) if isinstance(action, Announce) else None
            if other is None or not isinstance(action, Announce):
                done += super().to_actions([action])
                continue
            tag = bytes((TOPICS.index(Topic(action.topic)),))
            for place, peer in enumerate(self.others):
                done.append(Send(peer, Channel.GOSSIP, tag + (action.data if place % 2 else other)))
        return done

    def _other(self, one: Announce) -> bytes | None:
        """Return a record that conflicts with this node's own announcement, or None if there is no such record."""
        network = self.society.law.network
        if one.topic == Topic.VOTES:
            vote = read_vote(one.data).vote
            keys = self.society.keys.get(self.participant.next()[0].checkpoint.key_of.get(vote.voter, b""))
            if vote.voter != self.me or keys is None:
                return None
            return pack(
                sign_vote(
                    replace(vote, head=vote.target if vote.head != vote.target else Digest(bytes(32))),
                    keys.signing,
                    network,
                )
            )
        if one.topic == Topic.BLOCKS:
            block = read_block(one.data)
            member = self.participant.next()[0].checkpoint.registry.members.get(self.me)
            if block.header.entity != self.me or member is None:
                return None
            body = BlockBody() if block.body != BlockBody() else replace(block.body, uncles=())
            header = replace(block.header, body=body_digest(body))
            if header == block.header:
                return None
            return pack(
                replace(
                    block, signed=sign_header(header, self.society.keys[member.era_key].signing, network), body=body
                )
            )
        return None


@dataclass(frozen=True, slots=True)
class ConsensusScenario:
    """The faults and expectations of one consensus scenario."""

    faults: Callable[[int, int, Options], tuple[Fault, ...]] = lambda _nodes, _ms, _options: ()
    filled: int = FILLED
    kills_leaders: bool = False
    is_final: bool = True
    """Whether finality must have recovered by the end."""
    is_of_links: bool = False
    """Whether `share` is the percentage of slow nodes, which may be 100."""


def _split(nodes: int, ms: int, options: Options) -> tuple[Fault, ...]:
    """Return a two-way partition for the middle third of the run, or several shorter ones."""
    count = nodes * options["share"] // 100
    one = tuple(range(count))
    other = tuple(range(count, nodes))
    times = max(1, options["times"])
    period = ms // 3 // times
    begins = [ms // 3 + turn * period for turn in range(times)]
    length = period if times == 1 else period // 2
    return tuple(
        Cut(f"{name} {turn}", at, sources, targets, length)
        for turn, at in enumerate(begins)
        for name, sources, targets in (("there", one, other), ("back", other, one))
    )


def _dead(nodes: int, ms: int, options: Options) -> tuple[Fault, ...]:
    """Return a fault that removes `dead` per cent of the nodes after one epoch, sparing the fallback proposer."""
    del ms
    count = nodes * options["dead"] // 100
    return (Gone(tuple(range(nodes - count, nodes)), epoch_ms(options)),) if count else ()


def _attrition(nodes: int, ms: int, options: Options) -> tuple[Fault, ...]:
    """Return faults that remove `lost` per cent of the nodes evenly over the run, sparing the fallback proposer."""
    count = nodes * options["lost"] // 100
    return tuple(Gone((nodes - 1 - turn,), ms * (2 * turn + 1) // (2 * count)) for turn in range(count))


def _churn(nodes: int, ms: int, options: Options) -> tuple[Fault, ...]:
    """Return churn that takes every node but the fallback proposer offline for `down` per cent of each 1.5 epochs."""
    hour = epoch_ms(options)
    down = 3 * hour // 2 * options["down"] // 100
    if not down:
        return ()
    until = max(hour, ms - LAG_HOURS * hour)
    return (Churn(hour // 2, until, 3 * hour // 2 - down, down, tuple(range(1, nodes))),)


def _skew(nodes: int, ms: int, options: Options) -> tuple[Fault, ...]:
    """Return faults that set a third of the clocks forward and a third back by `skew` seconds, with 50 ppm of drift."""
    del ms
    sign = (1, -1, 0)
    slot = params_from_options(options).slot_ms
    steps = [StepClock(node, slot, sign[node % 3] * 1000 * options["skew"]) for node in range(nodes) if sign[node % 3]]
    return (*steps, *(DriftClock(node, slot, 50 * sign[node % 3]) for node in range(nodes) if sign[node % 3]))


def _slow_links(nodes: int, ms: int, options: Options) -> tuple[Fault, ...]:
    """Return a fault that slows the last nodes (the fallback proposer is the first), unless all nodes are slow."""
    del ms
    count = nodes * options["share"] // 100
    if options["share"] and not count:
        raise UnknownScenarioError(
            f"{options['share']} per cent of {nodes} nodes is less than one node: increase share or --nodes"
        )
    return (Slow(tuple(range(nodes - count, nodes)), 0, options["latency_ms"]),) if 0 < count < nodes else ()


CONSENSUS_SCENARIOS: Final[Mapping[str, ConsensusScenario]] = {
    "agree-steady": ConsensusScenario(),
    "agree-partition": ConsensusScenario(_split, filled=600),
    "agree-dead": ConsensusScenario(_dead),
    "agree-attrition": ConsensusScenario(_attrition),
    "agree-churn": ConsensusScenario(_churn),
    "agree-skew": ConsensusScenario(_skew),
    "agree-slow": ConsensusScenario(_slow_links, is_of_links=True),
    "agree-equivocate": ConsensusScenario(filled=900),
    "agree-leaderless": ConsensusScenario(kills_leaders=True),
}


class AgreementStage:
    """A consensus simulation that is ready to run, with its metrics and checks."""

    def __init__(self, world: World, chronicle: ConsensusObserver, checks: Sequence[Check]) -> None:
        self.world = world
        self.measures = chronicle
        self.checks = checks
        self.broken: Broken | None = None

    def behind(self) -> float:
        """Return the current finality lag in epochs."""
        chronicle = self.measures
        hour = (self.world.now - chronicle.begun) // chronicle.hour_ms
        return float(hour - (chronicle.last.point.hour if chronicle.last else 0))


def own_faults(recipe: Recipe) -> tuple[Fault, ...]:
    """Return the faults that a consensus scenario adds to those in the recipe's plan."""
    options = {key: int(value) for key, value in recipe.options}
    return CONSENSUS_SCENARIOS[recipe.scenario].faults(recipe.nodes, recipe.duration_ms, options)


def stage(recipe: Recipe, recorded: Iterable[int] = ()) -> AgreementStage:
    """Build a consensus simulation from a run's settings. Raise UnknownScenarioError for invalid options."""
    options = {key: int(value) for key, value in recipe.options}
    sitting = CONSENSUS_SCENARIOS[recipe.scenario]
    nodes = recipe.nodes
    law = replace(params_from_options(options), voter_hours=0)  # all nodes may vote immediately
    least = -(-(2 + LAG_HOURS) * epoch_ms(options) // MINUTE)
    if recipe.duration_ms < least * MINUTE:
        raise UnknownScenarioError(
            f"a consensus scenario requires at least {2 + LAG_HOURS} epochs: use --minutes {least} or more"
        )
    for name in ("share", "dead", "lost", "down", "crooked"):
        if not 0 <= options.get(name, 0) < (101 if sitting.is_of_links else 100):
            raise UnknownScenarioError(f"the option {name} is {options[name]}: must be a percentage below 100")
    society = SharedConsensusSetup(recipe.seed, nodes, nodes, law)
    crooked = frozenset(range(nodes - nodes * options.get("crooked", 0) // 100, nodes))
    number = {node: place for place, node in enumerate(society.ids)}

    def make(me: NodeId, rng: Random, records: Mapping[Any, bytes]) -> Machine:
        del rng
        place = number[me]
        work = Work(derive(recipe.seed, "work", place).randrange(100, 1_000_000), 0, 1_000)
        return (Equivocator if place in crooked else ConsensusOnlyNode)(society, place, records, work)

    world = World(recipe.seed, make, _links(options), recorded=recorded)
    chronicle = ConsensusObserver(world, society, crooked)
    for node in society.ids:
        world.add(node)
    plan = Plan((*own_faults(recipe), *recipe.plan.faults))
    apply(world, plan)
    if sitting.kills_leaders:
        _kill_leaders(world, chronicle, recipe.duration_ms)
    checks: list[Check] = [
        TimeForward(chronicle.hour_ms),
        NoConflict(chronicle),
        NobodyFaulted(chronicle),
        Filled(chronicle, sitting.filled),
    ]
    if sitting.is_final:
        checks.append(Finalises(chronicle))
    if crooked:
        checks.append(CrookedCaught(chronicle))
    if plan.faults:
        checks.append(FaultsTook(plan))
    return AgreementStage(world, chronicle, checks)


def _links(options: Options) -> LinkModel:
    """Return the link model. It applies `latency_ms` to all links unless `share` limits it to some nodes."""
    latency = options.get("latency_ms", 0)
    return replace(LINKS, latency_ms=latency) if latency and options.get("share", 100) == 100 else LINKS


def _kill_leaders(world: World, chronicle: ConsensusObserver, duration_ms: int) -> None:
    """Kill each slot's first leader just before the slot and restart it later. Stop LAG_HOURS epochs before the end."""
    first = world.now
    slot = chronicle.slot_ms
    hour = chronicle.hour_ms

    def strike() -> None:
        citizens = chronicle.honest
        if not citizens or world.now > first + duration_ms - LAG_HOURS * hour:
            return
        state, slot = citizens[0].participant.next()
        drawn = citizens[0].participant.leaders(state, slot)
        if drawn and drawn[0] != chronicle.society.law.server:
            victim = world.by_id[NodeId(drawn[0])]
            world.stop_node(victim.index, "it would have led")
            world.counts["leaders killed"] += 1
            world.at(world.now + slot // 2, lambda: world.start(victim))

    world.every(slot, strike, start=world.now + hour - 1)
