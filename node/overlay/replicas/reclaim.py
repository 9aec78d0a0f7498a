"""Removing lapsed replicas when their space is needed, so that as many chunks as possible keep a copy.

Space is needed for an offer that would otherwise be refused, and while the node stores more than it may. A lapsed
replica never displaces another.

One new recording makes several holders remove replicas at the same moment, before they hear of each other's removals.
They therefore draw the same lots for each chunk, and the winner keeps its copy for as long as it can.

Source: docs/internals/protocol.md §4.
"""

from collections import Counter
from collections.abc import Callable, Iterable
from typing import Final, NamedTuple

from blake3 import blake3

from consensus.encoding import MalformedError
from consensus.ids import Digest, NodeId
from node.overlay.machine import Action, Noted
from node.overlay.replica_protocol.index_pages import is_page
from node.overlay.replicas.custody import TABLE, Custody, live_holders
from node.overlay.replicas.custody_index import HOLDINGS, HeldReplica, read_held
from node.overlay.replicas.custody_table import CustodyTable
from node.overlay.replicas.leases import Leases, sample_held

CANDIDATES: Final = 1024
"""The lapsed replicas that are kept ready for removal. Each epoch's sample refills and improves them."""


class ReplicaReclaimed(NamedTuple):
    """Event on a holder: it has removed a lapsed replica, of which it knew `copies` including its own."""

    chunk: Digest
    owner: NodeId
    copies: int


class Reclaimer:
    """Selects and removes one node's lapsed replicas. `release` deletes a replica."""

    def __init__(
        self, me: NodeId, custodies: CustodyTable, leases: Leases, release: Callable[[Custody], list[Action]]
    ) -> None:
        self._me = me
        self._custodies = custodies
        self._leases = leases
        self._release = release
        self._candidates: list[HeldReplica] = []

    def on_epoch(self, seed: Digest) -> None:
        """Look for further lapsed replicas."""
        sample = sample_held(self._custodies, seed) if self._leases.lapsed_owners() else []
        self._candidates = self._in_order({*self._candidates, *sample})[:CANDIDATES]

    def candidates(self) -> list[HeldReplica]:
        """Return lapsed replicas in the order in which they should be removed."""
        return self._in_order(self._candidates)

    def select(self, owner: NodeId, fits: Callable[[Counter[NodeId]], bool]) -> list[HeldReplica]:
        """Return the replicas to remove for an owner's offer, or none if that would not make enough space.

        `fits` says whether the offer is acceptable once these bytes of each owner are freed.
        """
        if self._leases.has_run_out(owner) or not self._candidates or not fits(_bytes_by_owner(self._candidates)):
            return []
        selected: list[HeldReplica] = []
        freed = Counter[NodeId]()
        for held in self.candidates():
            selected.append(held)
            freed[held.owner] += held.size
            if fits(freed):
                break
        else:
            return []
        for held in selected[::-1]:  # a later replica may be large enough alone, or only it frees the right allowance
            if fits(rest := freed - _bytes_by_owner([held])):
                selected.remove(held)
                freed = rest
        return selected

    def remove(self, replicas: Iterable[HeldReplica]) -> list[Action]:
        """Delete replicas that `candidates` or `select` has returned in this step."""
        actions: list[Action] = []
        for held in replicas:
            self._candidates.remove(held)
            if (custody := self._custodies.get(held.chunk)) is not None:
                actions.append(Noted(ReplicaReclaimed(held.chunk, held.owner, len(custody.ring))))
                actions += self._leases.mark_reclaimed(custody) + self._release(custody)
        return actions

    def _in_order(self, replicas: Iterable[HeldReplica]) -> list[HeldReplica]:
        """Sort those that are still lapsed and held.

        Last copies go last, and before them those that the other holders rely on. Recordings go before index pages,
        which a restore needs to find the rest. Then a replica goes the earlier, the more holders keep theirs longer.
        Ties go by the distance to the best other lot, so that two holders work through their chunks from opposite ends.
        """
        lapsed = self._leases.lapsed_owners()

        def rank(held: HeldReplica) -> tuple[bool, bool, bool, int, int, Digest]:
            ours = holder_lot(held.chunk, self._me)
            others = [
                holder_lot(held.chunk, node) for node, _, live in self._custodies.holder_replicas(held.chunk) if live
            ]
            ahead = sum(lot > ours for lot in others)
            lead = ours - max(others, default=0)
            return not others, not ahead, is_page(held.owner, held.chunk), -ahead, lead, held.chunk

        return sorted((held for held in replicas if held.owner in lapsed and self._count_copies(held)), key=rank)

    def _count_copies(self, held: HeldReplica) -> int:
        """Count the live holders of a replica's chunk, or return 0 if this node is no longer one."""
        rows, key = self._custodies.rows, ("held", held.root)
        if read_held(key, rows.get(HOLDINGS, key)) != held:
            return 0
        try:
            return live_holders(rows.get(TABLE, ("at", held.chunk)) or b"")
        except MalformedError:  # without its record, a replica cannot be released
            return 0


def holder_lot(chunk: Digest, holder: NodeId, salt: bytes = b"") -> int:
    """Return a holder's lot for a chunk. The highest keeps its replica longest."""
    return int.from_bytes(blake3(chunk + holder + salt).digest(8), "big")


def _bytes_by_owner(replicas: Iterable[HeldReplica]) -> Counter[NodeId]:
    sizes = Counter[NodeId]()
    for held in replicas:
        sizes[held.owner] += held.size
    return sizes
