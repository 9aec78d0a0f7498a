"""The kinds of simulation. KINDS defines how each kind is built, run, reported and explained.

All differences between the kinds are in this table, so other modules need no special cases.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

from consensus.blocks.actions import NewBlock
from netsim import evidence, subjects
from netsim.catalogue import Options, Scenario, keys_of, named
from netsim.consensus import report as trials_report
from netsim.consensus import scenarios
from netsim.engine import fault_types
from netsim.engine.checks import Check
from netsim.engine.cpu_clock import CpuClock
from netsim.engine.faults import possible_counters
from netsim.engine.replay import InvalidReplayError, Recipe
from netsim.engine.world import World
from netsim.network_rules import network_command, network_of
from netsim.peers import gossip_attacks, gossip_attacks_report, report
from netsim.peers import setup as peers
from netsim.replicas import durability, durability_report, leases, leases_report
from netsim.results.animation import AnimatedItem
from netsim.results.live import KeyMetric, play_rows
from netsim.results.metrics import Metric
from netsim.results.run import Report, Run
from netsim.results.verdict import RateFinding, conclude
from netsim.rewards import cases, economy_report
from node.network_spec.parameters import PARAMETERS
from node.overlay.feeds.logs import Learned
from node.overlay.pubsub.topics import Delivered
from node.overlay.replica_protocol.host_messages import Stored


class Model(NamedTuple):
    """The description of a simulation's model."""

    runs: tuple[str, ...]
    """The daemon code that really runs."""
    stands_in: tuple[str, ...]
    """The parts that are replaced by assumptions."""
    leaves_out: tuple[str, ...]
    checks: tuple[str, ...]
    """The invariants whose violation fails a run."""


class Instrumentation(NamedTuple):
    """Optional measurements, which slow a run but do not change its trace."""

    real_signatures: bool = False
    """Whether every node verifies every signature itself."""
    counts_cpu: bool = False
    """Whether each node's CPU time is measured."""


@dataclass(frozen=True, slots=True)
class WorldKind:
    """A kind of simulation."""

    stage: Callable[[Recipe, Iterable[int], Instrumentation], Any]
    """Builds the simulation from a run's settings, given the indexes of the nodes whose steps are recorded."""
    play: Callable[[Any, int, bool], None]
    """Runs it for a duration in ms and shows the progress, as plain lines if requested."""
    report: Report
    model: Model
    decides: Mapping[str, Metric]
    """The key metrics, by their names in result.json."""
    subject: Callable[[Any, Recipe], subjects.RunSubject]
    """Counts what really happened in a finished simulation."""
    weigh: Callable[[evidence.Runs], list[RateFinding]]
    """Returns the statistical findings of one or more results."""
    means: Mapping[str, str] = field(default_factory=dict)
    """Descriptions of the options that have a specific meaning in this kind."""
    faults: Mapping[str, type[fault_types.Fault]] = field(default_factory=dict)
    """The supported faults, by TOML table name."""
    own_counters: Callable[[Recipe], set[str]] = lambda _recipe: set()
    """Returns the fault counters that the simulation may increment through faults that are not in the recipe's plan."""
    travels: AnimatedItem | None = None
    """The items that the report's animation shows, or None if the simulation has no frames."""
    parameters: tuple[str, ...] = ()
    """The consensus parameters that the simulation uses."""
    has_signatures: bool = True
    """Whether nodes can verify real signatures."""
    is_only_faults: Callable[[Scenario, Options], bool] = lambda _scenario, _options: False
    """Whether the fault plan is all that happens to the nodes, so that real daemons can repeat the run."""
    leaves_tape: bool = True
    """Whether a failed run writes a replay file. Otherwise its command line is enough to reproduce it."""

    @property
    def has_slots(self) -> bool:
        """Whether the consensus parameters are available as options."""
        return bool(self.parameters)

    def network_spec(self, recipe: Recipe) -> dict[str, Any] | None:
        """Return what a run simulates of a network's specification as JSON data, or None if that is nothing."""
        spec = network_of(recipe.option_values(), recipe.nodes).to_json()
        spec["parameters"] = {name: spec["parameters"][name] for name in self.parameters}
        if spec["rules"] is None:
            spec |= {"voters": None, "admitted": None}
        return spec if any(spec.values()) else None

    def findings(self, runs: evidence.Runs) -> list[RateFinding]:
        """Return all findings of one or more results."""
        return [*self.weigh(runs), *evidence.of_skipped_faults(runs)]

    def result(self, stage: Any, run: Run) -> dict[str, Any]:
        """Return the results of a finished simulation as JSON data, with its verdict and the evidence for it."""
        numbers = {**self.report.result(stage, run), "faults_skipped": subjects.skipped_faults(run.recipe)}
        subject = self.subject(stage, run.recipe)
        return {
            **numbers,
            **conclude(numbers, subject.events, self.findings([numbers])),
            "affected": subject._asdict(),
            "network_spec": self.network_spec(run.recipe),
            "network_create": network_command(dict(run.recipe.network_settings) | numbers["options"]),
        }


def _intruders(stage: Any) -> list[int]:
    """Return the indexes of the nodes that do not use the simulation's default factory."""
    return [node.index for node in stage.world.nodes if node.make is not stage.world.make]


def _downtime_counters(recipe: Recipe) -> set[str]:
    """Return the fault counters that the `away` option of the durability scenario increments."""
    return {"crashes", "restarts"} if dict(recipe.options)["away"] else set()


def _play_agreement(stage: scenarios.AgreementStage, duration_ms: int, as_lines: bool) -> None:
    KeyMetric("finality lag in epochs", scenarios.AgreementStage.behind).play(stage, duration_ms, as_lines)
    if stage.adversary and stage.adversary.mistake:  # the engine takes any exception for a bug in the node
        raise stage.adversary.mistake


def _faults_except(*omitted: type[fault_types.Fault]) -> dict[str, type[fault_types.Fault]]:
    return {name: fault for name, fault in fault_types.KINDS.items() if fault not in omitted}


KINDS: Final[Mapping[str, WorldKind]] = {
    "overlay": WorldKind(
        lambda recipe, recorded, asked: peers.stage(
            recipe,
            recorded,
            real_signatures=asked.real_signatures,
            cpu_ns=CpuClock().read if asked.counts_cpu else None,
        ),
        KeyMetric("mean peer directory completeness", peers.Stage.held, " %").play,
        report,
        Model(
            (
                "full peers: Kademlia, gossip and the replicated peer directory, with frames encoded as on the wire",
                "signatures: really created, and verified once for all nodes (by every node with --real-signatures)",
            ),
            (
                "Tor circuits: median one-way latency 250 ms, 300 kB/s, 4 s to connect, mean lifetime 4 hours",
                "these values follow published measurements; only a private Tor network was measured",
                "disks: persisted data survives a restart, unless a fault specifies otherwise",
                "shared desktop video: measured rates with an estimated usage mix; it uses no link capacity",
            ),
            (
                "Noise, yamux and sockets",
                "chunk replicas and the chain",
                "CPU time: a state machine responds instantly",
            ),
            (
                "every node that is online at the end has every author's newest peer directory entry",
                "enough lookups find their node",
                "no honest node blocks another and, without adversaries, no node's memory grows unboundedly",
                "time never goes backwards, and every planned fault and loss occurred",
            ),
        ),
        {
            "entries_missing": Metric("Missing on running nodes at the end", "entries"),
            "delivery_ms.p50": Metric("Delivery time, median", "seconds", 0.001),
            "delivery_ms.p99": Metric("Delivery time, 99th percentile", "seconds", 0.001),
            "look_ups_found": Metric("Successful lookups", "lookups"),
            "look_up_ms": Metric("Lookup time, median", "seconds", 0.001),
            "bytes_per_node_s": Metric("Traffic received per node", "bytes per second"),
        },
        subjects.of_overlay,
        evidence.of_overlay,
        means={"rate": "percentage of nodes that go offline each hour", "share": "percentage of nodes that restart"},
        is_only_faults=lambda scenario, options: scenario.adversary is None and "loss" not in options,
        faults=_faults_except(*fault_types.OF_CHUNKS, *fault_types.OF_CONSENSUS),
        travels=AnimatedItem(
            "directory entry", "directory entries", {Learned: lambda fact: bytes(fact.item.digest)}, _intruders
        ),
    ),
    "durability": WorldKind(
        lambda recipe, recorded, asked: durability.stage(
            recipe, recorded, keys=keys_of if asked.real_signatures else None
        ),
        KeyMetric("under-replicated chunks", durability.DurabilityStage.short).play,
        durability_report,
        Model(
            ("the daemon's replication: placement, challenges, repair, renewal, receipts and their signatures",),
            (
                "chunk disks: each replica has a real Merkle root, but not its full data",
                (
                    "departures: exponential lifetimes; no downtime or disk failures unless `away`, `disks`, "
                    "`rot` or a fault specifies them"
                ),
                "transfers: `kb_s` on every link, regardless of other traffic",
            ),
            (
                "gossip, Kademlia and the peer directory: nodes are given the registry at each new era",
                "failures that single out the holders of a chunk: `shocks` destroy nodes at random",
            ),
            (
                "a surviving chunk has all its copies again within the repair time plus a day",
                "the loss rate is significantly below `target_ppm`, by count, by time on a single copy or by formula",
                "no honest storage node accepts a false response or signs for other bytes than were placed",
            ),
        ),
        {
            "lost": Metric("Lost", "chunks"),
            "lost_a_year_closed_form": Metric("Expected loss", "chunks per million and year", 1e6),
            "sessions_lost_a_year_closed_form": Metric("One-hour sessions hit", "per million and year", 1e6),
            "readable_share": Metric("Surviving chunks readable", "% of the time", 100),
            "repair_h.mean": Metric("Repair time, mean", "hours"),
            "copies_made": Metric("Copies made after placement", "copies"),
        },
        subjects.of_durability,
        evidence.of_durability,
        means={"away": "percentage of the time that a storage node is offline, for two hours on average"},
        faults=_faults_except(*fault_types.OF_CONSENSUS),
        own_counters=_downtime_counters,
        travels=AnimatedItem(
            "chunk", "chunks", {Stored: lambda fact: bytes(fact.chunk)}, lambda made: made.measures.liars
        ),
        parameters=("slot_ms", "hour_slots", "era_hours"),
    ),
    "leases": WorldKind(
        lambda recipe, recorded, _asked: leases.stage(recipe, recorded),
        KeyMetric("disk space in use", leases.LeaseStage.used_percent, " %").play,
        leases_report,
        Model(
            ("the daemon's replication: placement, challenges, repair, deletion, leases and the removal of replicas",),
            (
                "time: an epoch lasts a day, and a silent storage node is replaced after twenty",
                "owners: one chunk a quarter, of which each keeps its first and its newest",
                "one further owner never leaves, but is away for three quarters of each lease",
                "the peer directory and the chain: every running node is given their state each day",
            ),
            ("dishonest nodes, disk failures and transfer times", "the allowance of owners that do not contribute"),
            (
                "every recording of an active owner gets all its copies within ten days",
                "no replica is removed to make space while its lease is current",
            ),
        ),
        {
            "unplaced": Metric("Without all their copies", "recordings"),
            "reclaimed": Metric("Removed after their lease", "replicas"),
            "reclaimed_early": Metric("Removed during their lease", "replicas"),
            "used_percent": Metric("In use at the end", "% of the disks"),
        },
        subjects.of_leases,
        lambda _runs: [],
        means={
            "lease_d": "length of the lease in days (0: no lease)",
            "owners": "number of owners that record, depart and are replaced",
            "owners_leaving": "percentage of those owners that leave permanently each month",
            "disk_chunks": "number of replicas that fit on each disk",
            "halt_d": "days for which the chain halts after the first year",
        },
        faults={"hours": fault_types.Hours},
        has_signatures=False,
    ),
    "agreement": WorldKind(
        lambda recipe, recorded, asked: scenarios.stage(recipe, recorded, real_signatures=asked.real_signatures),
        _play_agreement,
        trials_report,
        Model(
            (
                (
                    "the daemon's consensus: leader election, blocks, votes, fork choice, finality, reports, credits, "
                    "admissions, journals and restarts"
                ),
                "the daemon's clock check, which decides whether a node may sign",
            ),
            (
                "gossip: every record is sent once to every other node, with a latency of a few round trips",
                "witnesses: those connected to a node when it reports sign with their real keys, without challenges",
                "with hours or rules 4, witnesses and reports keep the daemon's times within an epoch",
                "payloads: empty, and valid if they match their header",
                "newcomers: they need no proof of work, and sync from the genesis",
            ),
            (
                "Kademlia, replicas and the execution layer",
                "CPU time: a block is validated instantly",
                "the daemon's slewing towards its peers' time, by half a second per minute at most",
            ),
            (
                "no two final checkpoints conflict",
                "enough slots have a block, and finality has recovered by the end",
                "all equivocating nodes are expelled, and no others",
                "under rules 4, no vote without work or admission, and no miss for a leader that had to stay silent",
                "in club-hours the same under any rules, and credit follows storage and hours within 20 %",
            ),
        ),
        {
            "filled": Metric("Slots with a block", "% of slots", 100),
            "forked": Metric("Blocks on other branches", "blocks"),
            "finality_s.p50": Metric("Time to finality, median", "minutes", 1 / 60),
            "final_lag_hours.max": Metric("Longest wait for finality", "epochs"),
            "checkpoints_overdue": Metric("Overdue at the end", "checkpoints"),
            "spread_ms.p99": Metric("Block propagation, 99th percentile", "seconds", 0.001),
        },
        subjects.of_agreement,
        evidence.of_agreement,
        faults=_faults_except(*fault_types.OF_CHUNKS),
        is_only_faults=scenarios.is_only_faults,
        own_counters=lambda recipe: possible_counters(scenarios.own_faults(recipe)),
        travels=AnimatedItem(
            "block", "blocks", {NewBlock: lambda fact: bytes(fact.block)}, lambda made: made.measures.crooked
        ),
        parameters=(*PARAMETERS,),
    ),
    "economy": WorldKind(
        lambda recipe, _recorded, _asked: cases.stage(recipe),
        play_rows,
        economy_report,
        Model(
            ("the consensus functions for witnesses, credits, leader election, misses, rewards and eras",),
            (
                "storage and relay: log-normal with a median of 50 GB and sigma 1; a tenth is relayed",
                "computers: offline for a median of 5 % of the time, two hours at a time",
                "voters: every identity is one, so under rules 2 each takes turns as a fallback proposer",
                "sessions: closed at random times, and stored and challenged as the rules require",
            ),
            (
                "frames, forks and latency: every node sees every block instantly",
                "prices, money and the motives for taking part",
            ),
            (
                (
                    "an operator with at most 20 % of the work or nodes leads at most 1.33 times its share of the "
                    "work, plus 0.01"
                ),
            ),
        ),
        {
            "server_share_blocks": Metric("Blocks by the first founder", "% of blocks", 100),
            "ever_led": Metric("Nodes that led at least once", "% of nodes", 100),
        },
        subjects.of_economy,
        evidence.of_economy,
        means={"share": "percentage of the work that the operator does"},
        faults={"hours": fault_types.Hours},
        parameters=(*PARAMETERS,),
        has_signatures=False,
        leaves_tape=False,
    ),
    "siege": WorldKind(
        lambda recipe, recorded, asked: gossip_attacks.stage(recipe, recorded, real_signatures=asked.real_signatures),
        KeyMetric("Sybil share of honest meshes", gossip_attacks.GossipAttackStage.taken, " %").play,
        gossip_attacks_report,
        Model(
            (
                (
                    "the daemon's unmodified gossip router and blocklist: meshes, scores, IHAVE and IWANT, "
                    "with frames as on the wire"
                ),
                (
                    "Sybils as in the published evaluation: GRAFT immediately and a minute after each PRUNE, no IHAVE, "
                    "IWANT ignored"
                ),
            ),
            (
                (
                    "links: 25 ms ± 10 % and unlimited bandwidth, as in the evaluation; for Tor, "
                    "set `latency_ms` 250 and `spread` 500"
                ),
                "load: 2 messages of 2 KiB per second from a tenth of the nodes; the evaluation used 120",
                (
                    "connections: each honest node dials 20 others, as in the evaluation; below 100 nodes, "
                    "most pairs are connected"
                ),
            ),
            (
                "IP addresses (P6) and the delivery penalty (P3), which Lucid's router does not use",
                "Kademlia and peer exchange: nodes dial only the peers chosen at the start",
                "CPU time and memory of the victims",
            ),
            (
                "every message reaches every honest node (`least` per 1,000)",
                "the Sybils received messages and dropped them",
            ),
        ),
        {
            "deliveries_lost": Metric("Lost on the way to honest nodes", "deliveries"),
            "delivery_ms.p99": Metric("Delivery time, 99th percentile", "milliseconds"),
            "delivery_ms_end.p99": Metric("The same in the last half minute", "milliseconds"),
            "sybil_places_end": Metric("Sybils in honest meshes at the end", "% of mesh peers", 100),
            "thin_meshes_end": Metric("Meshes with too few honest peers", "meshes"),
        },
        subjects.of_gossip_attack,
        evidence.of_gossip_attack,
        means={"rate": "messages per 100 s from all nodes together"},
        faults={"slow": fault_types.Slow, "hours": fault_types.Hours},
        travels=AnimatedItem("message", "messages", {Delivered: lambda fact: fact.message_id}, _intruders),
    ),
}


def kind_of(scenario: str) -> WorldKind:
    """Return the kind of the named scenario, or raise UnknownScenarioError."""
    return KINDS[named(scenario).kind]


def build(recipe: Recipe, recorded: Iterable[int]) -> tuple[World, Sequence[Check]]:
    """Return the simulation and its checks for a run's settings. Raise InvalidReplayError if it has no replay files."""
    kind = kind_of(recipe.scenario)
    if not kind.leaves_tape:
        raise InvalidReplayError(f"{recipe.scenario} has no replay files: repeat its command to reproduce a run")
    made = kind.stage(recipe, recorded, Instrumentation())
    return made.world, made.checks
