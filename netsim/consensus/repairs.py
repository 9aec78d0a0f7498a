"""What a repair leaves of a node's store (node.daemon.self_repair), and the check that the node never signs twice."""

from collections import Counter, defaultdict
from functools import partial
from typing import Final, NamedTuple

from consensus.blocks.actions import Topic
from consensus.blocks.block import BlockHeader, read_block
from consensus.blocks.finality import Vote, read_vote, votes_conflict
from consensus.ids import NodeId
from consensus.machine.pool_terms import POOL_TABLE
from consensus.machine.signatory import IN_DOUBT, SILENCE
from netsim.consensus.observer import ConsensusObserver
from netsim.engine.checks import Check, Report
from netsim.engine.fault_injection import DiskLost
from netsim.engine.fault_types import EVIDENCE, Repair
from netsim.engine.faults import Plan
from netsim.engine.nodes import Records
from netsim.engine.world import World
from node.overlay.consensus.agreement import READ_AT_START, READ_LATER
from node.overlay.consensus.clocks import OFFSET_MS_MAX
from node.overlay.feeds.logs import Announce

CHAIN_TABLES: Final = (READ_AT_START | READ_LATER) - {"journal", POOL_TABLE}
"""The consensus tables that the redo log does not hold."""


class StoreRepairs:
    """Carries out the repairs in a plan."""

    def __init__(self, world: World, plan: Plan) -> None:
        self._world = world
        self._logged: dict[Repair, Records] = {}
        """The journal rows in the readable part of each damaged redo log."""
        for fault in plan.faults:
            if isinstance(fault, Repair) and fault.forgets_ms:
                world.at(world.now + fault.at - fault.forgets_ms, partial(self._copy_journal, fault))
        world.on_fact(Repair, self._rebuild)

    def _copy_journal(self, repair: Repair) -> None:
        records = self._world.nodes[repair.node].records
        self._logged[repair] = {key: row for key, row in records.items() if key[0] == "journal"}

    def _rebuild(self, _now: int, index: int, repair: Repair) -> None:
        node = self._world.nodes[index]
        counts = self._world.counts
        counts[EVIDENCE[Repair]] += 1
        if not repair.keeps_chain:
            counts["repairs that lost the chain"] += 1
            node.records = {key: row for key, row in node.records.items() if key[0] not in CHAIN_TABLES}
        if repair.forgets_ms:
            rebuilt = {key: row for key, row in node.records.items() if key[0] != "journal"}
            rebuilt |= self._logged.get(repair, {})
            counts["repairs with a voting record in doubt"] += 1
            counts["repairs that lost part of a voting record"] += rebuilt != node.records
            node.records = rebuilt | {("journal", SILENCE): IN_DOUBT}


class Signature(NamedTuple):
    """What a node signed, and whether its clock was correct then."""

    message: Vote | BlockHeader
    is_on_time: bool


class SignsOnce(Check):
    """Checks that no honest node signs conflicting votes or two blocks for a slot, even if nobody receives them.

    The rules for a restored voter leave two cases open, which are only counted: it can repeat a time for which a wrong
    clock made it sign, and it can surround a forgotten vote as long as that undoes no final checkpoint.
    """

    def __init__(self, observer: ConsensusObserver) -> None:
        self._observer = observer
        self._world = observer.world
        self._signatures = defaultdict[int, list[Signature]](list)
        self._forgotten = Counter[int]()
        """How many of each node's first signatures its journal may lack."""

    def watch(self, world: World, report: Report) -> None:
        """Compare each signature with the node's earlier ones."""
        self._observer.society.on_announce = partial(self._compare, report)
        world.on_fact(DiskLost, self._forget)
        world.on_fact(Repair, self._forget)

    def _forget(self, _now: int, index: int, loss: DiskLost | Repair) -> None:
        if isinstance(loss, DiskLost) or loss.forgets_ms:
            self._forgotten[index] = len(self._signatures[index])

    def _compare(self, report: Report, name: NodeId, record: Announce) -> None:
        world = self._world
        node = world.by_id[name]
        if node.index in self._observer.crooked or (message := _signed_by(name, record)) is None:
            return
        is_on_time = abs(node.now(world.now) - world.now) <= OFFSET_MS_MAX
        for number, earlier in enumerate(self._signatures[node.index]):
            if (conflict := _describe_conflict(earlier.message, message)) is None:
                continue
            is_forgotten = number < self._forgotten[node.index]
            if is_forgotten and not (is_on_time and earlier.is_on_time):
                world.counts["forgotten signatures contradicted because of a wrong clock"] += 1
            elif is_forgotten and self._keeps_finality(earlier.message, message):
                world.counts["forgotten votes surrounded"] += 1
            else:
                report(node.index, conflict)
        self._signatures[node.index].append(Signature(message, is_on_time))

    def _keeps_finality(self, earlier: Vote | BlockHeader, later: Vote | BlockHeader) -> bool:
        if not (isinstance(earlier, Vote) and isinstance(later, Vote)):
            return False
        return later.target_hour > earlier.target_hour and later.source_hour >= self._observer.final_epoch


def _signed_by(node: NodeId, record: Announce) -> Vote | BlockHeader | None:
    if record.topic == Topic.VOTES:
        return read_vote(record.data).vote
    if record.topic == Topic.BLOCKS and (header := read_block(record.data).header).entity == node:
        return header
    return None


def _describe_conflict(earlier: Vote | BlockHeader, later: Vote | BlockHeader) -> str | None:
    if isinstance(earlier, Vote) and isinstance(later, Vote) and votes_conflict(earlier, later):
        return f"its vote in epoch {later.target_hour} conflicts with its vote in epoch {earlier.target_hour}"
    if isinstance(earlier, BlockHeader) and isinstance(later, BlockHeader) and earlier.slot == later.slot:
        return None if earlier == later else f"it signed two blocks for slot {later.slot}"
    return None
