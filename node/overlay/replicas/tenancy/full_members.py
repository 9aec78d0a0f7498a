"""The members that have lately denied space to this node's own chunks.

A session does not wait for copies beyond the third that only they could store. They are remembered for an era, even if
they accept a smaller replica meanwhile, because each change makes the daemon recount all sessions.

    table      key       value
    replicas   "full"    [[node, epoch of its last refusal], …]
"""

from typing import Final

from consensus.encoding import encode
from consensus.ids import NodeId
from consensus.replicas.placement import REPLICAS
from node.overlay.machine import Action
from node.overlay.replica_protocol.limits import ReplicateLimits
from node.overlay.replicas.custody import TABLE
from node.overlay.replicas.custody_index import read_fields
from node.overlay.rows import RowAccess, RowKey

_FULL: Final[RowKey] = ("full",)


class FullMembers:
    """An owner's stored record of refusals."""

    def __init__(self, limits: ReplicateLimits, rows: RowAccess) -> None:
        self._limits = limits
        self._rows = rows

    def recent(self, slot: int) -> dict[NodeId, int]:
        """Return the epoch of each member's last refusal, if it is within an era of the slot."""
        epoch = slot // self._limits.hour_slots
        members = {}
        for entry in read_fields(self._rows.get(TABLE, _FULL)):
            match entry:
                case [bytes(node), int(refused)] if abs(epoch - refused) <= self._limits.era_hours:
                    members[NodeId(node)] = refused
                case _:
                    pass
        return members

    def note(self, node: NodeId, slot: int) -> list[Action]:
        """Record a refusal, at most once in an epoch, and drop the outdated ones."""
        members, epoch = self.recent(slot), slot // self._limits.hour_slots
        if self._limits.initial_terms.copies == REPLICAS or members.get(node) == epoch:
            return []
        members[node] = epoch
        return [*self._rows.put(TABLE, _FULL, encode([*members.items()]))]
