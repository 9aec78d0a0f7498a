"""Pausing the offers of nodes whose replicas arrive corrupt.

A holder that the others have stopped counting believes that it has the last copy, and offers it to every candidate in
every epoch. Only the candidates can limit what that costs them. One damaged file must not hold up a node's other
chunks, so a pause applies to a single chunk until several have failed.

Source: docs/internals/protocol.md §4.
"""

from collections import Counter
from typing import Final

from consensus.backoff import doubled
from consensus.ids import Digest, NodeId
from consensus.replicas.deposits import Deposit
from node.overlay.replica_protocol.limits import ReplicateLimits

PAUSES_REPAIRS: Final = 3
"""The number of paused chunks from which all of a node's repairs are declined."""
PAUSES_OWNER: Final = 64
"""The same for its own chunks, which no other node can place."""


class _SenderPauses:
    """The corrupt transfers from one node."""

    def __init__(self) -> None:
        self.next_pause = 1
        self.paused = Counter[Digest]()
        """The remaining epochs of each chunk's pause."""


class CorruptSenders:
    """The nodes that have sent this node a corrupt replica since it started."""

    def __init__(self, limits: ReplicateLimits) -> None:
        self._limits = limits
        self._senders: dict[NodeId, _SenderPauses] = {}
        """The node that failed longest ago comes first."""

    def is_paused(self, node: NodeId, deposit: Deposit) -> bool:
        """Return whether a node's offer of a chunk is to be declined."""
        sender = self._senders.get(node)
        tolerated = PAUSES_OWNER if node == deposit.owner else PAUSES_REPAIRS
        return sender is not None and (deposit.chunk in sender.paused or len(sender.paused) >= tolerated)

    def on_corrupt(self, node: NodeId, chunk: Digest) -> None:
        """Pause a chunk. Each of a node's consecutive failures quadruples the pause, up to an era."""
        sender = self._senders[node] = self._senders.pop(node, _SenderPauses())
        sender.paused[chunk] = sender.next_pause
        sender.next_pause = doubled(sender.next_pause, self._limits.era_hours, times=2)
        if len(self._senders) > self._limits.peers_max:
            del self._senders[next(iter(self._senders))]

    def on_intact(self, node: NodeId) -> None:
        """Make a node's next pause the shortest again."""
        if node in self._senders:
            self._senders[node].next_pause = 1

    def new_epoch(self) -> None:
        """Count down the pauses, and drop those that have ended."""
        for sender in self._senders.values():
            sender.paused -= Counter(sender.paused.keys())
