"""What the daemons of a devnet report about each other: a lookup, their gossip, and the leaders that work elected."""

from dataclasses import dataclass
from typing import Final

from consensus.params import STATE_EPOCHS, Params, settled_epochs
from node.health.calls import STATUS, DaemonStatus
from node.health.credit import has_own_credit
from node.network_spec.calls import EXPLAIN, CreditBreakdown, ExplainArguments
from node.network_spec.inspection_calls import BLOCKS, SLOTS_MAX, BlocksArguments, LookupResult
from node.testbed.cli_runner import ask_in_thread
from node.testbed.devnet import Devnet, DevNode
from node.text.console import format_count, size

ID_DIGITS: Final = 8


@dataclass(frozen=True, slots=True)
class NodeActivity:
    """One daemon's status, and its standing on the owner's chain."""

    node: str
    peers: int
    contacts: int
    replicas: int
    replica_bytes: int
    address: str
    gossip_bytes: int
    """Received since it started."""
    credit_mb: int
    weight_ppm: int
    blocks_led: int
    """As an elected leader, since the weights have followed the credits."""


@dataclass(frozen=True, slots=True)
class LedBlock:
    """A block, and the node that proposed it."""

    slot: int
    leader: str
    is_fallback: bool


@dataclass(frozen=True, slots=True)
class DevnetActivity:
    """Every node's status, and the owner's recent blocks with the oldest first."""

    owner: str
    nodes: list[NodeActivity]
    blocks: list[LedBlock]
    weighted_from_slot: int | None
    """The slot from which `blocks_led` counts; None while nobody has credit."""

    @property
    def credited_nodes(self) -> int:
        """The number of nodes that have credit."""
        return sum(bool(node.credit_mb) for node in self.nodes)

    @property
    def credited_leaders(self) -> int:
        """The number of nodes that have been elected by their credit."""
        return sum(bool(node.credit_mb and node.blocks_led) for node in self.nodes)

    @property
    def weighted_blocks(self) -> int:
        """The number of blocks whose leader was elected by credit."""
        return sum(node.blocks_led for node in self.nodes)

    def gossip_lines(self) -> list[str]:
        """Return a table of each node's connections and of the gossip that it has received."""
        rows = (f"{row.node[:ID_DIGITS]}{row.peers:>7}{size(row.gossip_bytes):>11}" for row in self.nodes)
        return ["node      peers   received", *rows]

    def election_lines(self, offers: list[str]) -> list[str]:
        """Return a table of each node's storage, credit, weight and blocks. `offers` describes their disks."""
        lines = [f"node    {'offers':>10}{'stores':>10}{'credit':>9}{'weight':>8}{'blocks led':>12}"]
        for row, offer in zip(self.nodes, offers, strict=True):
            stored = f"{offer:>10}{size(row.replica_bytes):>10}{row.credit_mb:>6} MB"
            note = "  (the recorder: its own recording earns nothing)" * (row.node == self.owner)
            lines.append(f"{row.node[:ID_DIGITS]}{stored}{row.weight_ppm / 10_000:>6.0f} %{row.blocks_led:>12}{note}")
        if not self.weighted_blocks:
            return [*lines, "No leader has been elected by work yet: the machine was too busy for the nodes' checks."]
        return [
            *lines,
            "Credit is storage that other nodes have checked, and weight is a node's chance to lead the next block.",
            f"Credit adds up each epoch, and has decided the election since slot {self.weighted_from_slot}.",
        ]


def lookup_lines(asker: DevNode, lookup: LookupResult) -> list[str]:
    """Return the result of a lookup, and the nodes that were asked at each hop."""
    result = "found" if lookup["found"] else "did not find"
    hops = format_count(lookup["hops"], "hop")
    lines = [f"{asker.node.hex()[:ID_DIGITS]} {result} {lookup['node'][:ID_DIGITS]} in {hops} and {lookup['ms']} ms"]
    for hop in sorted({query["hop"] for query in lookup["queries"]}):
        asked = [query["node"][:ID_DIGITS] for query in lookup["queries"] if query["hop"] == hop]
        lines.append(f"hop {hop}: asked {', '.join(asked)}")
    return lines


def first_weighted_slot(params: Params, breakdowns: list[CreditBreakdown]) -> int | None:
    """Return a slot from which the weights include credit of each node that has any, or None if none has.

    The founder is registered before the others, and may have all the weight until their first credit applies.
    """
    credited = [[row["hour"] for row in work["hours"] if has_own_credit(row)] for work in breakdowns]
    firsts = [epochs[0] for epochs in credited if epochs]
    return (max(firsts) + settled_epochs(params) + STATE_EPOCHS) * params.hour_slots if firsts else None


async def survey_activity(net: Devnet, owner: DevNode, params: Params) -> DevnetActivity:
    """Query the running daemons. Raises CommandError."""
    home = owner.home.path
    statuses = [await ask_in_thread(node.home.path, STATUS) for node in net.nodes]
    breakdowns = [await ask_in_thread(home, EXPLAIN, ExplainArguments(node=node.node.hex())) for node in net.nodes]
    slots = (await ask_in_thread(home, BLOCKS, BlocksArguments(slots=SLOTS_MAX)))["slots"]
    blocks = [LedBlock(row["slot"], block["leader"], block["rank"] is None) for row in slots if (block := row["block"])]
    first = first_weighted_slot(params, breakdowns)
    elected = [block.leader for block in blocks if first is not None and block.slot >= first and not block.is_fallback]
    nodes = [_activity(status, work, elected) for status, work in zip(statuses, breakdowns, strict=True)]
    return DevnetActivity(owner.node.hex(), nodes, blocks, first)


def _activity(status: DaemonStatus, work: CreditBreakdown, elected: list[str]) -> NodeActivity:
    gossip = status["activity"]["traffic"].get("gossip")
    return NodeActivity(
        node=status["node"],
        peers=len(status["peers"]),
        contacts=status["contacts"],
        replicas=status["replicas_held"],
        replica_bytes=status["replica_bytes"],
        address=next(iter(status["addresses"]), ""),
        gossip_bytes=0 if gossip is None else gossip["received"],
        credit_mb=work["work_mb"],
        weight_ppm=1_000_000 * work["weight"] // max(1, work["weight_of_all"]),
        blocks_led=elected.count(status["node"]),
    )
