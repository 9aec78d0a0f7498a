"""Inferring the state of all of a storage node's replicas from challenges on a sample of them (sweep.py)."""

from enum import Enum

from consensus.ids import Millis, NodeId
from node.overlay.replica_protocol.limits import ReplicateLimits


class Presumption(Enum):
    """An assumption about all replicas on a storage node, drawn from those that were challenged."""

    GONE = 1
    """It was given up for one chunk, and has passed no challenge for any other."""
    BACK = 2
    """It has passed a challenge for a chunk for which it was given up."""


class HolderHealth:
    """One node's view of the holders that it challenges. A restart forgets it; the next samples restore it."""

    def __init__(self, limits: ReplicateLimits) -> None:
        self._limits = limits
        self._passed: dict[NodeId, Millis] = {}
        self._losses: dict[NodeId, tuple[Millis, Millis]] = {}
        """When each holder's latest run of lost replicas began, and when the last was found."""
        self.presumed: dict[NodeId, Presumption] = {}
        self.changes = 0
        """How often `presumed` has changed."""

    def on_passed(self, now: Millis, node: NodeId, *, was_live: bool) -> None:
        """Record a passed challenge."""
        self._passed[node] = now
        if not was_live or self.presumed.get(node) is Presumption.GONE:
            self._presume(node, Presumption.BACK)

    def last_passed(self, node: NodeId) -> Millis:
        """Return when a holder last passed a challenge for any chunk, or 0."""
        return self._passed.get(node, Millis(0))

    def on_given_up(self, now: Millis, node: NodeId) -> None:
        """Record that a holder has missed the challenges for one chunk for too long."""
        if now - self._passed.get(node, 0) >= self._limits.repair_ms * 3 // 4:
            self._presume(node, Presumption.GONE)
        else:
            self.on_lost_replica(now, node)

    def on_lost_replica(self, now: Millis, node: NodeId) -> None:
        """Record that a holder which is online has failed for one replica, and so may have lost more."""
        self._losses[node] = self.losing_since(now, node) or now, now
        if self.presumed.get(node) is Presumption.BACK:
            del self.presumed[node]

    def losing_since(self, now: Millis, node: NodeId) -> Millis | None:
        """Return when a holder was first found to have lost replicas, unless none was found for an era."""
        first, last = self._losses.get(node, (None, 0))
        return first if now - last < self._limits.era_hours * self._limits.epoch_ms else None

    def _presume(self, node: NodeId, presumption: Presumption) -> None:
        if self.presumed.get(node) is not presumption:
            self.presumed[node] = presumption
            self.changes += 1
