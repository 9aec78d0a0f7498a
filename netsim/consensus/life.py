"""What the members of a club do to their nodes: join, admit, dismiss, leave, back up and restore.

The engine announces these entries of a plan as events, because their effect depends on the consensus.
"""

from collections import Counter
from typing import Final

from consensus.blocks.actions import DutyDone, NewFinal
from consensus.machine.signing_journal import SigningJournal
from consensus.records import unpack
from netsim.consensus.network import ConsensusOnlyNode, RosterRequest, SharedConsensusSetup
from netsim.engine.fault_injection import DiskLost
from netsim.engine.fault_types import EVIDENCE, Admit, Backup, Dismiss, Join, Leave, Repair
from netsim.engine.faults import Plan
from netsim.engine.nodes import Records
from netsim.engine.world import EPOCH, World
from node.overlay.consensus.agreement import READ_AT_START, READ_LATER

BACKED_UP: Final = (READ_AT_START | READ_LATER) - {"journal"}
"""The consensus tables in a backup that includes the chain (node.backup.storage.contents)."""


class ClubLife:
    """Carries out the members' actions in a plan. Create it before the nodes are added."""

    def __init__(self, world: World, society: SharedConsensusSetup, plan: Plan) -> None:
        self._world = world
        self._society = society
        self._backups: dict[int, Records] = {}
        self._leaving = set[int]()
        self._final_epochs = Counter[int]()
        """The epoch of the last final checkpoint that each node has reported since its disk was new."""
        self._forgotten: dict[int, int] = {}
        """The same for the lost disk of each restored node that has not met a peer yet."""
        self.without_journal = set[int]()
        """The nodes that have not voted since they lost their disk, or part of their voting record."""
        self.lost_sources: dict[int, int] = {}
        """For each node that a repair left without its chain, the highest source epoch of its votes until then."""
        for fault in plan.faults:
            if isinstance(fault, Join):
                society.arrivals[society.ids[fault.node]] = EPOCH + fault.at
        for kind in (Join, Admit, Dismiss, Leave, Backup):
            world.on_fact(kind, self._on_action)
        world.on_fact(DiskLost, self._restore)
        world.on_fact(Repair, self._on_repair)
        world.on_fact(DutyDone, self._on_signed)
        world.on_fact(NewFinal, self._on_final)
        world.every(society.spec.params.slot_ms, self._count_stale_meetings)

    def _on_action(self, now: int, index: int, action: Join | Admit | Dismiss | Leave | Backup) -> None:
        node = self._world.nodes[index]
        self._world.counts[EVIDENCE[type(action)]] += 1
        if isinstance(action, Backup):
            self._backups[index] = {key: row for key, row in node.records.items() if key[0] in BACKED_UP}
        elif not isinstance(action, Join):
            params = self._society.spec.params
            epoch = (now - EPOCH) // (params.slot_ms * params.hour_slots)
            self._society.requests.append(RosterRequest(epoch, node.id, isinstance(action, Admit)))
            if isinstance(action, Leave):  # the node asks for its own dismissal, and the others second it
                self._leaving.add(index)

    def _restore(self, _now: int, index: int, _fact: DiskLost) -> None:
        """Do what `backup restore` does, or `keys import` if the node has no backup."""
        backup = self._backups.get(index, {})
        self._world.nodes[index].records.update(backup)
        self._society.have_signed.add(index)
        self.without_journal.add(index)
        self._world.counts["restores from a backup" if backup else "restores from keys alone"] += 1
        forgotten = self._forgotten[index] = self._final_epochs.pop(index, 0)
        was_only_copy = forgotten > max(self._final_epochs.values(), default=0)
        self._world.counts["restores that lost the only copy of a final checkpoint"] += was_only_copy

    def _on_repair(self, _now: int, index: int, repair: Repair) -> None:
        if repair.forgets_ms:
            self.without_journal.add(index)
        if not repair.keeps_chain:
            rows = (row for (table, _), row in self._world.nodes[index].records.items() if table == "journal")
            self.lost_sources[index] = max((unpack(SigningJournal, row).source_hour for row in rows), default=0)

    def _count_stale_meetings(self) -> None:
        world = self._world
        for index in [*self._forgotten]:
            node = world.nodes[index].machine
            if isinstance(node, ConsensusOnlyNode) and node.peers:
                newest = max(self._final_epochs[world.by_id[peer].index] for peer in node.peers)
                world.counts["restored nodes that met only stale peers"] += newest < self._forgotten.pop(index)

    def _on_signed(self, _now: int, index: int, duty: DutyDone) -> None:
        if duty.what == "vote" and index in self.without_journal:
            self.without_journal.remove(index)
            self._world.counts["restored nodes that voted again"] += 1

    def _on_final(self, now: int, index: int, fact: NewFinal) -> None:
        """Switch a leaving node off once its chain shows that it has handed over its vote."""
        self._final_epochs[index] = fact.point.hour
        node = self._world.nodes[index]
        if index not in self._leaving or not isinstance(node.machine, ConsensusOnlyNode):
            return
        head = node.machine.participant.head()
        if all(voter.node != node.id for at in (head.at_final, head.checkpoint) for voter in at.voters + at.successors):
            self._leaving.remove(index)
            node.gone = True
            self._world.counts["members that left in order"] += 1
            self._world.at(now, lambda: self._world.stop_node(index, "it has left"))
