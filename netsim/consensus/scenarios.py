"""Consensus scenarios: partitions, crashes, equivocation, clock skew and slow links.

Every block and final checkpoint that any node reports is recorded and checked against these invariants:

- No two honest nodes finalise conflicting checkpoints.
- Slots have blocks wherever a quorum is connected.
- Finality recovers within three epochs after the faults end.
- No honest node is expelled.
- Under rules 4, their promises are kept (netsim.consensus.promises).

Source: docs/internals/protocol.md §6, §7.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from random import Random
from typing import Any, Final

from consensus.ids import NodeId
from consensus.members.tally import Work
from consensus.params import RULES_2
from consensus.time_units import MINUTE_MS
from netsim.catalogue import Options, Scenario, UnknownScenarioError, count_share
from netsim.consensus import clubs
from netsim.consensus.behaviours import AdversaryNode, CheckedAdversary
from netsim.consensus.checkpoints import CheckpointFetcher, KeepsHistory
from netsim.consensus.checks import FILLED, LAG_EPOCHS, CrookedCaught, Filled, Finalises, NobodyFaulted, NoConflict
from netsim.consensus.equivocators import Equivocator, PartitionSpan, TwoFacedVoter
from netsim.consensus.era_keys import ErasableKeys
from netsim.consensus.life import ClubLife
from netsim.consensus.network import ClockJumped, ConsensusOnlyNode, SharedConsensusSetup
from netsim.consensus.observer import ConsensusObserver
from netsim.consensus.promises import CreditFollowsWork, MissesDeserved, VotesEarned
from netsim.consensus.recovery import KeepsThreeVoters, Recovers, SuccessorsSigned
from netsim.consensus.repairs import SignsOnce, StoreRepairs
from netsim.engine.checks import Broken, Check, FaultsTook, TimeForward
from netsim.engine.fault_types import (
    Churn,
    Cut,
    DriftClock,
    Fault,
    FetchCheckpoint,
    Gone,
    Heal,
    Hours,
    Repair,
    Slow,
    StepClock,
)
from netsim.engine.faults import Plan, apply, before_departures, hours_by_node
from netsim.engine.links import TOR, LinkModel
from netsim.engine.replay import Recipe
from netsim.engine.seeds import derive
from netsim.engine.verify import CachedVerify, hashed_proof, verify_hashed_proof
from netsim.engine.world import EPOCH, World
from netsim.network_rules import epoch_ms, network_of, params_from_options
from node.overlay.machine import Machine

LINKS: Final = replace(TOR, life_ms=0, silent=0, outbox_frames=4_096)
"""Connections never expire, so that only the scenario's faults break them."""


@dataclass(frozen=True, slots=True)
class ConsensusScenario:
    """The faults and expectations of one consensus scenario."""

    faults: Callable[[int, int, Options], tuple[Fault, ...]] = lambda _nodes, _ms, _options: ()
    filled: int = FILLED
    kills_leaders: bool = False
    membership: Callable[[SharedConsensusSetup, int, Options], None] = lambda _society, _ms, _options: None
    """Plans the arrivals, admissions and dismissals."""
    is_of_links: bool = False
    """Whether `share` is the percentage of slow nodes, which may be 100."""
    may_stall: bool = False
    """Whether finality is required only while a quorum is connected."""
    erases_keys: bool = False
    """Whether nodes erase their old era keys, as the daemon does."""
    has_random_hours: bool = False
    """Whether its laptops keep random hours. The promises of rules 4 are then checked under any rules."""


def _split(nodes: int, ms: int, options: Options) -> tuple[Fault, ...]:
    """Return a two-way partition for the middle third of the run, or several shorter ones."""
    count = count_share(nodes, "share", options["share"])
    times = options["times"]
    if not (count and times):
        return ()
    one = tuple(range(count))
    other = tuple(range(count, nodes))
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
    count = count_share(nodes, "dead", options["dead"])
    return (Gone(tuple(range(nodes - count, nodes)), epoch_ms(options)),) if count else ()


def _attrition(nodes: int, ms: int, options: Options) -> tuple[Fault, ...]:
    """Return faults that remove `lost` per cent of the nodes evenly over the run, sparing the fallback proposer."""
    count = count_share(nodes, "lost", options["lost"])
    return tuple(Gone((nodes - 1 - turn,), ms * (2 * turn + 1) // (2 * count)) for turn in range(count))


def _churn(nodes: int, ms: int, options: Options) -> tuple[Fault, ...]:
    """Return churn that takes nodes offline for `down` per cent of each 1.5 epochs. Rules 1 spare the founder."""
    epoch = epoch_ms(options)
    down = int(3 * epoch // 2 * options["down"] // 100)
    if not down:
        return ()
    until = max(epoch, ms - LAG_EPOCHS * epoch)
    first = 0 if options.get("rules", 0) >= RULES_2 else 1
    return (Churn(epoch // 2, until, 3 * epoch // 2 - down, down, tuple(range(first, nodes))),)


def _skew(nodes: int, ms: int, options: Options) -> tuple[Fault, ...]:
    """Return faults that set a third of the clocks forward and a third back by `skew` seconds, with 50 ppm of drift."""
    del ms
    if not options["skew"]:
        return ()
    sign = (1, -1, 0)
    slot = params_from_options(options).slot_ms
    steps = [StepClock(node, slot, sign[node % 3] * 1000 * options["skew"]) for node in range(nodes) if sign[node % 3]]
    return (*steps, *(DriftClock(node, slot, 50 * sign[node % 3]) for node in range(nodes) if sign[node % 3]))


def _slow_links(nodes: int, ms: int, options: Options) -> tuple[Fault, ...]:
    """Return a fault that slows the last nodes (the fallback proposer is the first), unless all nodes are slow."""
    del ms
    count = count_share(nodes, "share", options["share"]) if options["latency_ms"] else 0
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
    "club-nights": ConsensusScenario(clubs.nights, filled=0),
    "club-hours": ConsensusScenario(has_random_hours=True),
    "club-founder-leaves": ConsensusScenario(clubs.departure),
    "club-clocks": ConsensusScenario(clubs.wrong_clocks, filled=0),
    "club-grows": ConsensusScenario(filled=950, membership=clubs.plan_growth),
    "club-liar": ConsensusScenario(clubs.split_around_liar, filled=0),
    "club-changes": ConsensusScenario(filled=0, membership=clubs.plan_changes),
    "club-life": ConsensusScenario(may_stall=True, erases_keys=True),
}


class AgreementStage:
    """A consensus simulation that is ready to run, with its metrics and checks."""

    def __init__(
        self, world: World, chronicle: ConsensusObserver, checks: Sequence[Check], adversary: CheckedAdversary | None
    ) -> None:
        self.world = world
        self.measures = chronicle
        self.checks = checks
        self.adversary = adversary
        self.broken: Broken | None = None

    def credit_shares(self) -> list[dict[str, Any]]:
        """Return each storing node's share of the work and of the credit, if the run judges them."""
        return [row for check in self.checks if isinstance(check, CreditFollowsWork) for row in check.shares()]

    def behind(self) -> float:
        """Return the current finality lag in epochs."""
        return float(self.measures.epoch - self.measures.final_epoch)


def own_faults(recipe: Recipe) -> tuple[Fault, ...]:
    """Return the faults that a consensus scenario adds to those in the recipe's plan."""
    options = recipe.option_values()
    own = CONSENSUS_SCENARIOS[recipe.scenario]
    faults = own.faults(recipe.nodes, recipe.duration_ms, options)
    if own.has_random_hours:
        faults += tuple(clubs.random_hours(recipe, recipe.duration_ms - recovery_ms(recipe.scenario, options)))
    stated = hours_by_node(recipe.plan, recipe.nodes)  # they take the place of a node's own hours
    kept = (fault for fault in faults if not (isinstance(fault, Hours) and fault.nodes[0] in stated))
    return before_departures(kept, recipe.plan)


def least_minutes(options: Options) -> int:
    """Return the length of the shortest run in which finality can be judged."""
    return -(-(2 + LAG_EPOCHS) * epoch_ms(options) // MINUTE_MS)


def stored_mb(recipe: Recipe, node: int) -> int:
    """Return the MB that a node stores for the others."""
    rng = derive(recipe.seed, "work", node)
    if not CONSENSUS_SCENARIOS[recipe.scenario].has_random_hours:
        return rng.randrange(100, 1_000_000)
    return 1_000 * rng.choice(clubs.STORED_GB) if node < recipe.nodes - recipe.option_values()["idle"] else 0


def recovery_ms(scenario: str, options: Options) -> int:
    """Return for how long all nodes must be on at the end of a run, so that finality can be required of them."""
    return 0 if CONSENSUS_SCENARIOS[scenario].may_stall else (1 + LAG_EPOCHS) * epoch_ms(options)


def is_only_faults(scenario: Scenario, options: Options) -> bool:
    """Return whether a scenario has no liars, newcomers or other events outside its fault plan."""
    own = CONSENSUS_SCENARIOS[scenario.name]
    has_others = any(options.get(name) for name in ("crooked", "lies_from", "guests", "dismissed", "admitted", "idle"))
    return not (has_others or own.kills_leaders or own.is_of_links)


def stage(recipe: Recipe, recorded: Iterable[int] = (), *, real_signatures: bool = False) -> AgreementStage:
    """Build a consensus simulation from a run's settings. Raise UnknownScenarioError for invalid options."""
    options = recipe.option_values()
    sitting = CONSENSUS_SCENARIOS[recipe.scenario]
    nodes = recipe.nodes
    least = least_minutes(options)
    if recipe.duration_ms < least * MINUTE_MS:
        raise UnknownScenarioError(
            f"a consensus scenario requires at least {2 + LAG_EPOCHS} epochs: use --minutes {least} or more"
        )
    for name in ("share", "dead", "lost", "down", "crooked"):
        if not 0 <= options.get(name, 0) < (101 if sitting.is_of_links else 100):
            raise UnknownScenarioError(f"the option {name} is {options[name]}: must be a percentage below 100")
    spec = network_of(options, nodes)
    founders = spec.voters
    society = SharedConsensusSetup(recipe.seed, nodes, founders, spec.params, **spec.eras)
    society.times_witnesses |= sitting.has_random_hours or bool(hours_by_node(recipe.plan, nodes))
    if real_signatures:
        society.rules = replace(society.rules, verify=CachedVerify(real=True), shared=None)
    if not options.get("vrf", 1):
        society.rules = replace(society.rules, prove=hashed_proof, verify_proof=verify_hashed_proof)
    sitting.membership(society, recipe.duration_ms, options)
    plan = Plan((*own_faults(recipe), *recipe.plan.faults))
    crooked = frozenset(range(nodes - count_share(nodes, "crooked", options.get("crooked", 0)), nodes))
    two_faced = frozenset({founders - 1} if options.get("lies_from") else ())
    adversary = CheckedAdversary(recipe, founders, crooked | two_faced) if recipe.behaviour else None
    designed = adversary.nodes if adversary else frozenset()
    number = {node: index for index, node in enumerate(society.ids)}

    def make(me: NodeId, rng: Random, records: Mapping[Any, bytes]) -> Machine:
        index = number[me]
        work = Work(stored_mb(recipe, index), 0, 1_000) if options.get("reports", 1) else None
        clock_rng = rng if options.get("clock_check", 1) else None

        def build(rows: Mapping[Any, bytes]) -> ConsensusOnlyNode:
            own = erasable.open(index) if sitting.erases_keys else None
            if adversary and index in designed:
                return AdversaryNode(adversary, society, index, rows, work, clock_rng, own)
            return (Equivocator if index in crooked else ConsensusOnlyNode)(society, index, rows, work, clock_rng, own)

        if index in two_faced:
            return TwoFacedVoter(build, records, _splits(plan, society, recipe.duration_ms), options["lies_from"])
        return build(records)

    world = World(recipe.seed, make, _links(sitting, options), recorded=recorded)
    chronicle = ConsensusObserver(world, society, crooked | two_faced | designed)
    erasable = ErasableKeys(world, society)
    life = ClubLife(world, society, plan)
    for node in society.ids:
        world.add(node, at=society.arrivals.get(node))
    apply(world, plan)
    world.on_fact(ClockJumped, lambda now, index, _fact: world.at(now, partial(_restart, world, index)))
    if sitting.kills_leaders:
        _kill_leaders(world, chronicle, recipe.duration_ms)
    checks = _add_repairs(chronicle, plan)
    promises = _promise_checks(chronicle, recipe)
    if sitting.may_stall:
        checks += _life_checks(chronicle, life, is_strict=bool(options["strict"]))
        return AgreementStage(world, chronicle, [*checks, *promises], adversary)
    # Under rules 2 no node is always online, so a slot stays empty if all its proposers are down.
    offline = round(10 * options.get("down", 0)) if society.spec.rules_2_era is not None else 0
    if any(isinstance(fault, Hours) for fault in plan.faults):
        offline = FILLED
    checks += [
        TimeForward(chronicle.epoch_ms),
        NoConflict(chronicle),
        NobodyFaulted(chronicle),
        *promises,
        Finalises(chronicle),
        Filled(chronicle, max(0, sitting.filled - offline)),
    ]
    if crooked:
        checks.append(CrookedCaught(chronicle, crooked | two_faced))
    if plan.faults:
        checks.append(FaultsTook(plan))
    return AgreementStage(world, chronicle, checks, adversary)


def _add_repairs(observer: ConsensusObserver, plan: Plan) -> list[Check]:
    """Set up the repairs and checkpoints of a plan that has any, and return their checks."""
    if not any(isinstance(fault, Repair | FetchCheckpoint) for fault in plan.faults):
        return []
    StoreRepairs(observer.world, plan)
    CheckpointFetcher(observer)
    return [SignsOnce(observer), KeepsHistory(observer)]


def _life_checks(observer: ConsensusObserver, life: ClubLife, *, is_strict: bool) -> list[Check]:
    """Return the checks of safety and recovery. Handovers are checked under rules 3, or always if `is_strict`."""
    checks = [NoConflict(observer), NobodyFaulted(observer), Recovers(observer, life)]
    spec = observer.society.spec
    era = 0 if is_strict else spec.rules_3_era
    if era is not None:
        checks += [check(observer, era * spec.params.era_hours) for check in (KeepsThreeVoters, SuccessorsSigned)]
    return checks


def _promise_checks(observer: ConsensusObserver, recipe: Recipe) -> list[Check]:
    """Return the checks of rules 4, from their first era on. Other faults than hours would excuse a lack of credit."""
    spec = observer.society.spec
    stored = [stored_mb(recipe, node) * recipe.option_values().get("reports", 1) for node in range(recipe.nodes)]
    has_random_hours = CONSENSUS_SCENARIOS[recipe.scenario].has_random_hours
    if spec.rules_4_era is None and not has_random_hours:
        return []
    first_epoch = (spec.rules_4_era or 0) * spec.params.era_hours
    checks: list[Check] = [CreditFollowsWork(observer, stored)] if has_random_hours else []
    return [*checks, VotesEarned(observer, first_epoch, stored), MissesDeserved(observer, first_epoch)]


def _splits(plan: Plan, society: SharedConsensusSetup, duration_ms: int) -> list[PartitionSpan]:
    """Return the partitions of a plan. Of the two cuts that make one, the first names the far side as its targets."""
    heals = [fault for fault in plan.faults if isinstance(fault, Heal)]
    splits = []
    for cut in (fault for fault in plan.faults if isinstance(fault, Cut)):
        healed = min((heal.at for heal in heals if heal.name == cut.name and heal.at >= cut.at), default=duration_ms)
        ends = cut.at + cut.for_ms if cut.for_ms else healed
        splits.append(PartitionSpan(EPOCH + cut.at, EPOCH + ends, frozenset(society.ids[node] for node in cut.targets)))
    return splits


def _restart(world: World, index: int) -> None:
    world.stop_node(index, "its clock was set")
    world.start(world.nodes[index])


def _links(scenario: ConsensusScenario, options: Options) -> LinkModel:
    """Return the link model. It applies `latency_ms` to all links unless `share` limits it to some nodes."""
    latency = options.get("latency_ms", 0)
    is_limited = scenario.is_of_links and options["share"] != 100
    return replace(LINKS, latency_ms=latency) if latency and not is_limited else LINKS


def _kill_leaders(world: World, chronicle: ConsensusObserver, duration_ms: int) -> None:
    """Kill each slot's first leader just before the slot and restart it later. Stop LAG_EPOCHS before the end."""
    first = world.now
    slot_ms = chronicle.slot_ms
    epoch = chronicle.epoch_ms

    def strike() -> None:
        citizens = chronicle.honest
        if not citizens or world.now > first + duration_ms - LAG_EPOCHS * epoch:
            return
        state, slot = citizens[0].participant.next()
        drawn = citizens[0].participant.leaders(state, slot)
        if drawn and drawn[0] != chronicle.society.spec.server and (victim := world.by_id[NodeId(drawn[0])]).up:
            world.stop_node(victim.index, "it would have led")
            world.counts["leaders killed"] += 1
            world.affect("leaders killed", victim.index)
            world.at(world.now + slot_ms // 2, lambda: world.start(victim))

    world.every(slot_ms, strike, start=world.now + epoch - 1)
