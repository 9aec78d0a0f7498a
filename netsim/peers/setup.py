"""Builds an overlay simulation from a recipe: the daemon's own peers, any adversaries, and the checks."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from random import Random
from typing import Any

from consensus.ids import NO_NETWORK, NodeId
from consensus.signing import KeyPair
from consensus.time_units import MINUTE_MS
from netsim.catalogue import SAMPLES, SEEDS, Options, Scenario, UnknownScenarioError, count_share, keys_of, named
from netsim.engine.checks import Broken, Check, FaultsTook, TimeForward
from netsim.engine.faults import apply
from netsim.engine.nodes import Make
from netsim.engine.replay import Recipe
from netsim.engine.seeds import derive
from netsim.engine.verify import CachedVerify
from netsim.engine.world import World
from netsim.peers.adversaries import CONTENT, ContentEclipse, Crew, Recruit, grind_keys
from netsim.peers.desktops import Desktops, HostsFound
from netsim.peers.expectations import Directories, KeptBounded, LinksTook, LookUps, Trust
from netsim.peers.metrics import OverlayMetrics
from node.overlay.feeds.entries import Chain, entry_parser
from node.overlay.kademlia.routing import key_position, point
from node.overlay.machine import Machine
from node.overlay.peer import Peer, PeerDependencies, PeerLimits


@dataclass
class Stage:
    """An overlay simulation that is ready to run, with its metrics and checks."""

    world: World
    measures: OverlayMetrics
    checks: Sequence[Check]
    verify: CachedVerify
    broken: Broken | None = None

    def held(self) -> float | None:
        """Return the mean percentage of all entries that a peer directory contains."""
        last = self.measures.samples[-1] if self.measures.samples else None
        return 100 * last.directory / last.entries if last and last.entries else None


def stage(
    recipe: Recipe,
    recorded: Iterable[int] = (),
    *,
    real_signatures: bool = False,
    limits: PeerLimits | None = None,
    cpu_ns: Callable[[], int] | None = None,
) -> Stage:
    """Build an overlay simulation from a run's settings, with its workload, metrics and checks.

    `cpu_ns` is the clock with which each node's CPU time is measured, if any.
    """
    scenario = named(recipe.scenario)
    options = recipe.option_values()
    verify = CachedVerify(real=real_signatures)
    pairs = [keys_of(recipe.seed, number) for number in range(recipe.nodes)]
    hostile, target = _cast(recipe, scenario, options, pairs)
    keys = {NodeId(pair.public): pair for pair in pairs}
    ids = list(keys)
    seeds = tuple(ids[:SEEDS])
    bounds = limits or PeerLimits()
    open_entry = _shared()

    def make(me: NodeId, rng: Random, records: Mapping[Any, bytes]) -> Machine:
        around = PeerDependencies(NO_NETWORK, verify, seeds, open_entry=open_entry)
        return Peer(keys[me], rng, around, bounds, records)

    crew = Crew(tuple([ids[number] for number in hostile]), seeds, ids[target])
    intrude = _intrusion(scenario.adversary, crew)
    world = World(recipe.seed, make, scenario.links(options), cpu_ns=cpu_ns, recorded=recorded)
    begun = world.now
    for number, node in enumerate(ids):
        world.add(
            node, intrude if number in hostile else make, at=begun + options["join_s"] * 1000 * number // recipe.nodes
        )
    measures = OverlayMetrics(world, begun, crew.target)
    measures.watch(max(1000, recipe.duration_ms // SAMPLES))
    settle = begun + recipe.duration_ms - scenario.settle_min * MINUTE_MS
    scenario.work(measures, settle, options)
    applied = apply(world, recipe.plan)
    checks: list[Check] = [TimeForward(MINUTE_MS), Directories(measures), LookUps(measures, scenario.look_ups_found)]
    honest = [node for number, node in enumerate(ids) if number not in hostile]
    checks += [Trust(honest), LinksTook()]
    if not hostile:  # adversaries stay active until the end, so the network is never idle
        checks.append(KeptBounded(measures, honest))
    if isinstance(measures.desktops, Desktops):
        checks.append(HostsFound(measures.desktops))
    if applied.faults:
        checks.append(FaultsTook(recipe.plan))
    return Stage(world, measures, checks, verify)


def _cast(recipe: Recipe, scenario: Scenario, options: Options, pairs: list[KeyPair]) -> tuple[dict[int, None], int]:
    """Choose the adversaries and their target.

    For a targeted attack, replace their keys in `pairs` with keys whose IDs are close to the target.
    """
    able = range(min(SEEDS, recipe.nodes), recipe.nodes)
    least = 2 if scenario.is_aimed else 1
    if options.get("adversaries") and len(able) < least:
        raise UnknownScenarioError(
            f"the first {SEEDS} nodes are bootstrap nodes, which neither attack nor are a target: "
            f"use --nodes {SEEDS + least} or more"
        )
    count = count_share(recipe.nodes, "adversaries", options.get("adversaries", 0), 1000)
    hostile = dict.fromkeys(
        sorted(derive(recipe.seed, "adversaries").sample(able, min(count, max(0, len(able) + 1 - least))))
    )
    target = next((number for number in able if number not in hostile), 0)
    if scenario.is_aimed and hostile:
        aim = point(CONTENT) if scenario.adversary is ContentEclipse else key_position(NodeId(pairs[target].public))
        made = grind_keys(recipe.seed, aim, len(hostile), recipe.nodes)
        for number, pair in zip(hostile, made, strict=True):
            pairs[number] = pair
    return hostile, target


def _intrusion(recruit: Recruit | None, crew: Crew) -> Make | None:
    if recruit is None:
        return None

    def make(me: NodeId, rng: Random, records: Mapping[Any, bytes]) -> Machine:
        del records
        return recruit(me, rng, crew)

    return make


def build(recipe: Recipe, recorded: Iterable[int]) -> tuple[World, Sequence[Check]]:
    """Return the overlay simulation and its checks for a run's settings, in the form netsim.engine.replay needs."""
    made = stage(recipe, recorded)
    return made.world, made.checks


def _shared() -> Callable[[bytes], Chain]:
    """Return a parser of peer directory entries, with a cache that all simulated nodes share."""
    open_entry = entry_parser(NO_NETWORK)
    kept = dict[bytes, Chain]()

    def opened(data: bytes) -> Chain:
        chain = kept.get(data)
        if chain is None:
            chain = kept[data] = open_entry(data)
        return chain

    return opened
