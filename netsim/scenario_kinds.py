"""The kinds of worlds: whatever differs from one to another stands in this table, and everybody else asks it.

a scenario ── its kind ──→ KINDS ──→ set up · played · reported · explained
"""

import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

from consensus.blocks.actions import NewBlock
from netsim.catalogue import keys_of, named
from netsim.consensus import report as trials_report
from netsim.consensus import scenarios
from netsim.engine import fault_types
from netsim.engine.checks import Check
from netsim.engine.replay import InvalidReplayError, Recipe
from netsim.engine.world import World
from netsim.peers import gossip_attacks, gossip_attacks_report, report
from netsim.peers import setup as peers
from netsim.replicas import durability, durability_report
from netsim.results.animation import Travels
from netsim.results.live import DecidingFigure, play_rows
from netsim.results.run import Report
from netsim.rewards import cases, economy_report
from node.overlay.feeds.logs import Learned
from node.overlay.pubsub.topics import Delivered
from node.overlay.replicas.custody import Stored


class Model(NamedTuple):
    """What a world is made of."""

    runs: tuple[str, ...]
    """The daemon's own code that decides."""
    stands_in: tuple[str, ...]
    """What is replaced by an assumption."""
    leaves_out: tuple[str, ...]
    checks: tuple[str, ...]
    """What breaks a run."""


class Scrutiny(NamedTuple):
    """How closely a run is looked at: it takes longer, to the same trace."""

    real_signatures: bool = False
    """Whether each signature is checked each time."""
    counts_cpu: bool = False
    """Whether the processor time of each node is counted."""


@dataclass(frozen=True, slots=True)
class WorldKind:
    """A kind of world."""

    stage: Callable[[Recipe, Iterable[int], Scrutiny], Any]
    """Sets up what a recipe says, to be played; some nodes are recorded, by their numbers."""
    play: Callable[[Any, int, bool], None]
    """Plays it for so many ms, and shows how far it is, in lines where they are asked for."""
    report: Report
    model: Model
    decides: Mapping[str, str]
    """The figures that decide a run, and what each is."""
    means: Mapping[str, str] = field(default_factory=dict)
    """Options that mean something of their own in it."""
    faults: Mapping[str, type[fault_types.Fault]] = field(default_factory=dict)
    """What can happen in it, by the tables of a plan."""
    travels: Travels | None = None
    """What is seen going from node to node when a run is played in its page; None where there are no frames."""
    has_slots: bool = False
    """Whether the rules of its network are options."""
    leaves_tape: bool = True
    """Whether a run that breaks is kept; else its command is all that it takes to see it again."""


def _intruders(stage: Any) -> list[int]:
    """The nodes that are made otherwise than the world's own."""
    return [node.index for node in stage.world.nodes if node.make is not stage.world.make]


_FAULTS: Final = {name: fault for name, fault in fault_types.KINDS.items() if fault not in fault_types.OF_CHUNKS}

KINDS: Final[Mapping[str, WorldKind]] = {
    "overlay": WorldKind(
        lambda recipe, recorded, asked: peers.stage(
            recipe,
            recorded,
            real_signatures=asked.real_signatures,
            cpu_ns=time.thread_time_ns if asked.counts_cpu else None,
        ),
        DecidingFigure("entries that a directory has in the mean", peers.Stage.held, " %").play,
        report,
        Model(
            (
                "whole peers: Kademlia, gossip, replicated directory, their frames encoded and decoded as on the wire",
                "signatures, each made for real and checked once for all nodes (--real-signatures: each time)",
            ),
            (
                "Tor: circuits of 250 ms one way and 500 kB/s in the median, 4 s to connect, that break after 4 hours in the mean",
                "these figures are shaped like published ones; only a private Tor network was measured",
                "disks: what is kept is there at the next start, unless a fault says otherwise",
                "the pictures of shared desktops: measured rates, in guessed shares of the time; they take no room on the links",
            ),
            (
                "Noise, yamux and sockets",
                "replicas of chunks, and the chain",
                "processor time: a machine answers at once",
            ),
            (
                "every node that is up at the end has the newest directory entry of everybody",
                "enough look-ups find their node",
                "no honest node shuts out another, and where nobody means ill none keeps more than is going on",
                "time never goes back, and each fault and each loss that was to be took place",
            ),
        ),
        {
            "entries_missing": "at nodes that are up at the end",
            "delivery_ms.p50": "to reach a node, half of the times",
            "delivery_ms.p99": "to reach a node, 99 times of 100",
            "look_ups_found": "that found their node",
            "look_up_ms": "in the median",
            "bytes_per_node_s": "received",
        },
        means={"rate": "per cent of the nodes that go in an hour", "share": "per cent of the nodes that start again"},
        faults=_FAULTS,
        travels=Travels(
            "directory entry", "directory entries", {Learned: lambda fact: bytes(fact.item.digest)}, _intruders
        ),
    ),
    "durability": WorldKind(
        lambda recipe, recorded, asked: durability.stage(
            recipe, recorded, keys=keys_of if asked.real_signatures else None
        ),
        DecidingFigure("chunks that are short of a copy", durability.DurabilityStage.short).play,
        durability_report,
        Model(
            ("the daemon's replication: placement, challenges, repair, renewal, receipts and their signatures",),
            (
                "disks of chunks, of which a replica's roots are computed and its bytes are not kept",
                "departures: exponential lifetimes; nobody is away for a while, and no disk fails, unless `away`, `disks`, `rot` or a fault says so",
                "transfers: `kb_s` over each link, whatever else it carries",
            ),
            (
                "gossip, Kademlia and the directory: who is registered is told at the ERA's change",
                "correlated failures: a data centre, an operator or a country that goes at once",
            ),
            (
                "a chunk that has a copy is back at three within the repair time and a day",
                "no true holder takes a false answer, or signs for other bytes than were placed",
            ),
        ),
        {
            "lost": "chunks",
            "lost_a_year_expected": "a chunk-year, from the time on last copies",
            "readable_share": "of the time, of chunks that are not lost",
            "repair_h.mean": "until a copy that left is replaced",
            "copies_made": "since the first placement",
        },
        means={"away": "per cent of the time for which a holder is away, two hours at a time in the mean"},
        faults=fault_types.KINDS,
        travels=Travels("chunk", "chunks", {Stored: lambda fact: bytes(fact.chunk)}, lambda made: made.measures.liars),
        has_slots=True,
    ),
    "agreement": WorldKind(
        lambda recipe, recorded, _asked: scenarios.stage(recipe, recorded),
        DecidingFigure("HOURs that finality is behind", scenarios.AgreementStage.behind).play,
        trials_report,
        Model(
            (
                "the daemon's consensus: draws, blocks, votes, fork choice, finality, reports and credits, journals and restarts",
            ),
            (
                "gossip: every record goes once to every other node, over links of some round trips",
                "witnesses: reports are signed by their real keys, challenges are not sent",
                "payloads: they are empty, and valid when their header names them",
            ),
            ("Kademlia, replicas and the execution layer", "processor time: a block is checked at once"),
            (
                "no two final checkpoints contradict each other",
                "enough slots have a block, and finality is back at the end",
                "nobody is expelled but those who signed twice, and they are",
            ),
        ),
        {
            "filled": "share of the slots that have a block",
            "forked": "blocks on other branches",
            "final_lag_hours.max": "HOURs until a checkpoint is final",
            "server_share_blocks": "made by the Server",
            "spread_ms.p99": "until a block is everywhere",
        },
        faults=_FAULTS,
        travels=Travels(
            "block", "blocks", {NewBlock: lambda fact: bytes(fact.block)}, lambda made: made.measures.crooked
        ),
        has_slots=True,
    ),
    "economy": WorldKind(
        lambda recipe, _recorded, _asked: cases.stage(recipe),
        play_rows,
        economy_report,
        Model(
            ("the consensus's own functions: witnesses, credits, draws, misses, rewards, ERAs",),
            (
                "storage and relay: log-normal, a median of 50 GB and sigma 1, a tenth of it relayed",
                "machines: away for 5 % of the time in the median, two hours at a time",
                "sessions: they close at random, stored and shown as the rule asks",
            ),
            (
                "frames, forks and latency: everybody sees every block at once",
                "prices, money and why anybody takes part",
            ),
            (
                "who has at most 20 % of the work, or of the nodes, leads in no more than 1.33 times its share of the work, and a hundredth",
            ),
        ),
        {"server_share_blocks": "made by the Server", "ever_led": "share of the nodes that led once"},
        means={"share": "per cent of the work that the operator has"},
        has_slots=True,
        leaves_tape=False,
    ),
    "siege": WorldKind(
        lambda recipe, recorded, _asked: gossip_attacks.stage(recipe, recorded),
        DecidingFigure("places in honest meshes that Sybils hold", gossip_attacks.SiegeStage.taken, " %").play,
        gossip_attacks_report,
        Model(
            (
                "the daemon's gossip router, as shipped, with its blocklist: meshes, scores, IHAVE and IWANT, frames as on the wire",
                "Sybils as in the published evaluation: GRAFT at once and again a minute after a PRUNE, no IHAVE, no IWANT answered",
            ),
            (
                "links: 25 ms ± 10 %, no limit of bandwidth, as there; `latency_ms` 250 and `spread` 500 are Tor's",
                "load: 2 messages a second from a tenth of the nodes; there it was 120. Messages of 2 KiB",
                "connections: each honest node dials 20, as there; of fewer than a hundred nodes that is most of them",
            ),
            (
                "IP addresses (P6) and the delivery penalty (P3), which our router does not have",
                "Kademlia and peer exchange: nobody dials anybody who was not chosen at the start",
                "processor time and memory of the victims",
            ),
            ("every message reaches every honest node (`least` in 1,000)", "the Sybils were given what they dropped"),
        ),
        {
            "deliveries_lost": "to honest nodes",
            "delivery_ms.p99": "to reach a node, 99 times of 100",
            "delivery_ms_end.p99": "in the last half minute",
            "sybil_places_end": "share of the places in honest meshes",
            "thin_meshes_end": "with fewer honest places than the low degree",
        },
        means={"rate": "messages in 100 s, of all nodes"},
        faults={"slow": fault_types.Slow},
        travels=Travels("message", "messages", {Delivered: lambda fact: fact.message_id}, _intruders),
    ),
}


def kind_of(scenario: str) -> WorldKind:
    """The kind of a scenario, by the scenario's name; raises Unknown."""
    return KINDS[named(scenario).kind]


def build(recipe: Recipe, recorded: Iterable[int]) -> tuple[World, Sequence[Check]]:
    """What netsim.engine.replay needs to run a recipe again; raises Refused for a kind that leaves no tapes."""
    kind = kind_of(recipe.scenario)
    if not kind.leaves_tape:
        raise InvalidReplayError(f"{recipe.scenario} is played again by its command, and by no tape")
    made = kind.stage(recipe, recorded, Scrutiny())
    return made.world, made.checks
