"""What a finished simulation was meant to test, and how much of it really happened.

Invariants hold trivially in a run without its attack, fault or workload, so every count here must be above 0 for a run
to pass (netsim.results.verdict).
"""

from collections.abc import Iterable
from math import comb
from typing import NamedTuple

from netsim.catalogue import named
from netsim.consensus.equivocators import Doubled
from netsim.consensus.scenarios import AgreementStage, own_faults
from netsim.engine.fault_types import EVIDENCE, Admit, Churn, Dismiss, Fault, Leave, MassRestart, RottenDisk
from netsim.engine.faults import draw_crashes, format_fault, without_empty_field
from netsim.engine.replay import Recipe
from netsim.engine.world import World
from netsim.peers.adversaries import Intruder
from netsim.peers.desktops import Desktops
from netsim.peers.gossip_attack_nodes import Sybil
from netsim.peers.gossip_attacks import GossipAttackStage
from netsim.peers.setup import Stage
from netsim.replicas.adversaries import SERVED, SHOWN
from netsim.replicas.durability import DurabilityStage
from netsim.replicas.leases import LeaseStage
from netsim.rewards.behaviours import CheckedBehaviour
from netsim.rewards.cases import EconomyStage


class RunSubject(NamedTuple):
    """The number of nodes that attacked or met a fault, and the count of each event that the run depends on."""

    nodes: int
    events: dict[str, int]


def _faults(world: World, planned: Iterable[Fault], *expected: str) -> dict[str, int]:
    """Count the faults that had an effect, for each kind that is planned or that the scenario is named after."""
    return {name: world.effective(name) for name in (*expected, *(EVIDENCE[type(fault)] for fault in planned))}


def skipped_faults(recipe: Recipe) -> list[str]:
    """Return the planned faults that start after the end or draw no event. Others of their kind would hide that."""
    skipped = []
    for fault in recipe.plan.faults:
        events = [fault]
        if isinstance(fault, Churn | MassRestart):
            events = draw_crashes(fault, recipe.plan, recipe.seed, recipe.nodes)
        if all(event.at > recipe.duration_ms for event in events):
            skipped.append(without_empty_field(format_fault(fault)))
    return skipped


def of_overlay(stage: Stage, recipe: Recipe) -> RunSubject:
    """Return the subject of an overlay simulation."""
    world, measures = stage.world, stage.measures
    scenario = named(recipe.scenario)
    options = dict(recipe.options)
    events = _faults(world, recipe.plan.faults, *scenario.needs)
    affected = world.affected()
    if scenario.adversary is not None:
        intruders = {node.index: node.machine for node in world.nodes if isinstance(node.machine, Intruder)}
        events["hostile actions"] = sum(intruder.done for intruder in intruders.values())
        affected |= intruders.keys()
    if "loss" in options:
        events["frames lost, doubled or reordered"] = sum(
            world.counts[f"frames {fate}"] for fate in ("lost", "doubled", "overtaken")
        )
        affected |= {node.index for node in world.nodes if node.bytes_out}
    if "sought" in options:
        events["lookups of the target"] = len(measures.sought)
    if isinstance(measures.desktops, Desktops):
        events["session lookups"] = measures.desktops.counted.settled
    if options.get("look_ups"):
        events["lookups"] = len(measures.look_ups)
    if options["messages"] or not options.get("look_ups"):
        events["deliveries"] = measures.latencies.total()
    events["pairs of honest nodes running at the end"] = comb(len(measures.honest()), 2)
    return RunSubject(len(affected), events)


def of_gossip_attack(stage: GossipAttackStage, recipe: Recipe) -> RunSubject:
    """Return the subject of a gossip attack."""
    world, observer = stage.world, stage.measures
    events = _faults(world, recipe.plan.faults)
    if observer.part_time:
        events["deliveries due at nodes that stayed on"] = observer.wanted
    if named(recipe.scenario).options["sybils"] or observer.sybils:
        events["messages dropped"] = sum(
            node.machine.dropped for node in world.nodes if isinstance(node.machine, Sybil)
        )
    return RunSubject(len(observer.sybils) + len(world.affected()), events | {"messages": len(observer.sent)})


def of_durability(stage: DurabilityStage, recipe: Recipe) -> RunSubject:
    """Return the subject of a durability simulation. Without any other source of damage, it is the departures."""
    world, census = stage.world, stage.measures
    options = recipe.option_values()
    counters = {
        "liars": SHOWN,
        "withholders": SERVED,
        "away": "crashes",
        "disks": "disks lost",
        "rot": "replicas damaged",
        "shocks": "shocks",
    }
    events = _faults(world, recipe.plan.faults)
    events |= {name: world.counts[name] for option, name in counters.items() if options.get(option)}
    if options["target_ppm"] and census.departed:
        # These are too rare for most runs. The formula covers them, with the repair time of departures.
        events = {name: count for name, count in events.items() if count or name not in {"disks lost", "shocks"}}
    if options["departures"] or not events:
        events["departures"] = census.departed
    if any(isinstance(fault, RottenDisk) for fault in recipe.plan.faults):
        events["replicas damaged"] = world.counts["replicas damaged"]
    return RunSubject(len(world.affected() | census.liars.keys()), events)


def of_leases(stage: LeaseStage, recipe: Recipe) -> RunSubject:
    """Return the subject of a lease simulation. Disks that never fill would prove nothing."""
    counts = stage.counts
    events = _faults(stage.world, recipe.plan.faults) | {
        "departed owners": counts["owners_departed"],
        "shortages of space": counts["reclaimed"] + counts["reclaimed_early"] + counts["unplaced"],
    }
    if stage.options["halt_d"]:
        events["days with a halted chain"] = stage.measures.day - stage.measures.chain_days
    return RunSubject(len(stage.world.affected()), events)


def of_agreement(stage: AgreementStage, recipe: Recipe) -> RunSubject:
    """Return the subject of a consensus simulation."""
    world, observer = stage.world, stage.measures
    society = observer.society
    options = dict(recipe.options)
    planned = (*own_faults(recipe), *recipe.plan.faults)
    events = _faults(world, planned, *named(recipe.scenario).needs)
    affected = world.affected() | observer.crooked
    affected |= {world.by_id[node].index for node in (*society.arrivals, *(one.node for one in society.requests))}
    if stage.adversary:
        events[f"dishonest decisions of {stage.adversary.name}"] = stage.adversary.deviations
    if "crooked" in options:
        events["proven equivocations"] = len(observer.crooked.intersection(observer.expelled()))
    if options.get("lies_from") or recipe.scenario == "club-liar":
        events["partitions with a liar on both sides"] = world.facts[Doubled]
    if recipe.scenario == "agree-slow" and options["share"] == 100:
        affected |= {node.index for node in world.nodes}
        events["slow links"] = comb(len(world.nodes), 2) if options["latency_ms"] else 0
    if recipe.scenario == "club-hours":
        events["nodes judged on a week of credit"] = sum(row["is_covered"] for row in stage.credit_shares())
    if recipe.scenario == "club-grows":
        events["newcomers registered"] = max(0, observer.numbers()["registered"] - len(society.spec.founders))
    if recipe.scenario == "club-changes" or any(isinstance(fault, Admit | Dismiss | Leave) for fault in planned):
        events["changes of the voters"] = len({before.named for before, _ in observer.handovers.values()})
    if recipe.scenario == "club-life" and not planned:
        events["planned faults"] = 0
    events |= {"final checkpoints": observer.final_epoch, "honest nodes running at the end": len(observer.honest)}
    return RunSubject(len(affected), events)


def of_economy(stage: EconomyStage, recipe: Recipe) -> RunSubject:
    """Return the subject of an economy scenario, over all rows. Its nodes are the identities under test."""
    events = {name: stage.acts[name] for name in named(recipe.scenario).needs}
    tested = [case.operators[-1] for case in stage.cases if case.strategy != "none"]
    if recipe.behaviour:
        events = {
            f"dishonest decisions of {case.strategy} (n = {case.n})": strategy.deviations
            for case in stage.cases
            if isinstance(strategy := case.operators[-1].strategy, CheckedBehaviour)
        }
    if stage.hours or dict(recipe.options).get("sleep_h"):
        events["slots with a node outside its hours"] = stage.acts["slots with a node outside its hours"]
    identities = max((operator.identities for operator in tested), default=0)
    if recipe.scenario == "poot-split" and not recipe.behaviour:
        events["additional identities"] = identities - 1
    if tested:
        events["rows in which the operator worked"] = sum(row.share_work > 0 for row in stage.rows)
    return RunSubject(identities, events | {"blocks": sum({row.digest: row.slots for row in stage.rows}.values())})
