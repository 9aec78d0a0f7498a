"""Determining which nodes may hold a replica, from the registries of recent eras. Source: docs/internals/protocol.md
§4.
"""

from collections.abc import Callable, Container, Sequence
from typing import Final

from consensus.ids import Network, NodeId
from consensus.replicas.deposits import Deposit, Receipt
from consensus.replicas.placement import MEMBERS_MAX, REPLICAS, Registrant, order, placement_key
from consensus.replicas.terms import ORIGINAL_TERMS
from node.overlay.replica_protocol.host_messages import StoragePolicy
from node.overlay.replica_protocol.index_pages import is_page
from node.overlay.replica_protocol.limits import ReplicateLimits

ERAS_KEPT: Final = 3
"""A valid receipt began in this era or the previous one, and is checked against that era and the one before it."""


class PlacementRegistry:
    """The lists of storage nodes (registries) of recent eras, and queries on which nodes may hold a replica.

    Nodes adopt a new registry at different times, and a receipt outlives its era. Placement is therefore checked
    against the receipt's own era and the one before, which gives the same result at any time on every node that has
    both.
    """

    def __init__(
        self, network: Network, limits: ReplicateLimits, is_current: Callable[[NodeId], bool] = lambda _node: True
    ) -> None:
        """`is_current` returns whether a node runs a version that lists its replicas and understands revocations."""
        self._network = network
        self._limits = limits
        self.is_current = is_current
        self.policy = StoragePolicy()
        self.terms = limits.initial_terms
        self.unreliable: dict[NodeId, None] = {}
        """Nodes that have served a corrupt replica since the start."""
        self._registries: dict[int, Sequence[Registrant]] = {}
        self._era = 0
        self._earlier: dict[NodeId, bytes] = {}
        self.entities: dict[NodeId, bytes] = {}
        """Each node's entity in the newest registry."""

    def enter(self, era: int, registry: Sequence[Registrant]) -> bool:
        """Store an era's registry, in any order, and keep the newest. Return whether any node's offer grew."""
        offered = {member.node: member.capacity for member in self._registries.get(self._era, ())}
        registries = self._registries | {era: registry}
        eras = sorted(registries)[-ERAS_KEPT:]
        self._registries = {era: registries[era] for era in eras}
        self._era = eras[-1]
        self._earlier = {member.node: member.entity for era in eras[:-1] for member in registries[era]}
        self.entities = {member.node: member.entity for member in registries[self._era]}
        return any(member.capacity > offered.get(member.node, 0) for member in registries[self._era])

    def entity(self, node: NodeId) -> bytes:
        """Return the pool that a node belongs or last belonged to, or the node's own ID if it has none."""
        return self.entities.get(node) or self._earlier.get(node, node)

    def permits(self, owner: NodeId, holder: NodeId) -> bool:
        """Return whether a node may store an owner's replicas. This never changes the placement order."""
        return self.policy.permits(owner, holder)

    def is_lasting(self, owner: NodeId, holder: NodeId) -> bool:
        """Return whether a node may store an owner's replicas and is not leaving the network."""
        return holder != owner and holder not in self.policy.leaving and self.permits(owner, holder)

    def lasting_copies(self, owner: NodeId, without: Container[NodeId] = ()) -> int:
        """Return how many copies of an owner's chunk the nodes that stay can hold, at most the network's number.

        Up to R every node counts, so that a pool is no reason to settle for fewer.
        """
        nodes = 0
        entities = {self.entity(owner)}
        for node, entity in self.entities.items():
            if node not in without and self.is_lasting(owner, node):
                nodes += 1
                entities.add(entity)
                if len(entities) > self.terms.copies:
                    break
        return max(min(REPLICAS, nodes), len(entities) - 1)

    def copies_sought(self, owner: NodeId) -> int:
        """Return the copies to place of an owner's chunk: R, and further ones as far as the members allow."""
        return max(REPLICAS, self.lasting_copies(owner))

    def handover_copies(self, owner: NodeId, holder: NodeId) -> int:
        """Return the copies that other nodes must have before a holder that needs the space releases its own."""
        return max(REPLICAS, self.lasting_copies(owner, without=[holder]))

    @property
    def holders_max(self) -> int:
        """The most holders in a chunk's record. Nodes that are off at weekends cause nearly twice the copies."""
        return MEMBERS_MAX if self.terms.copies == REPLICAS else 3 * self.terms.copies

    @property
    def has_holder_audits(self) -> bool:
        """Whether holders download each other's replicas. Releases that know no storage terms would refuse that."""
        return self.terms != ORIGINAL_TERMS

    def ranks(self, deposit: Deposit, j: int) -> tuple[NodeId, ...]:
        """Return the nodes that may hold replica `j` according to the newest registry, best first."""
        return self._ranks(self._era, deposit, j)

    def _ranks(self, era: int, deposit: Deposit, j: int) -> tuple[NodeId, ...]:
        key = placement_key(self._network, deposit.seed, deposit.chunk, j)
        return order(key, self._registries.get(era, ()), deposit.size, self._limits.ranks_max)

    def takes(self, node: NodeId, deposit: Deposit, j: int) -> bool:
        """Return whether a node may accept replica `j` now, according to the newest or the previous registry."""
        return any(node in self._ranks(era, deposit, j) for era in (self._era, self._era - 1))

    def was_placed(self, deposit: Deposit, receipt: Receipt) -> bool | None:
        """Return whether a receipt's signer was eligible for the replica in the receipt's first era or the one before.

        Returns None if that depends on an unknown registry. It computes at most two placement orders.
        """
        began = receipt.since // (self._limits.era_hours * self._limits.hour_slots)
        eras = [era for era in (began, began - 1) if era >= 0]
        if any(receipt.holder in self._ranks(era, deposit, receipt.j) for era in eras):
            return True
        return False if all(era in self._registries for era in eras) else None

    def is_aged(self, deposit: Deposit) -> bool:
        """Return whether a chunk's storage request (deposit) is older than every list of storage nodes that is kept.

        The selection of its holders can then no longer be checked: the network may have grown until none ranks among
        the first.
        """
        return deposit.opened // (self._limits.era_hours * self._limits.hour_slots) <= self._era - ERAS_KEPT

    def may_be_veteran(self, deposit: Deposit, node: NodeId) -> bool:
        """Return whether a node may have been selected to store a chunk from a list of nodes that is no longer kept."""
        return self.is_aged(deposit) and (node in self.entities or node in self._earlier)

    def preferred(self, deposit: Deposit, j: int, first: Container[NodeId] = ()) -> tuple[NodeId, ...]:
        """Return the nodes to offer replica `j` to, in order. Unreliable nodes go last, as do, for part of a session
        index, nodes too old to list it. Otherwise those in `first` lead.
        """
        wants_listing = is_page(deposit.owner, deposit.chunk)

        def drawbacks(node: NodeId) -> tuple[bool, bool, bool]:
            return node in self.unreliable, wants_listing and not self.is_current(node), node not in first

        permitted = [node for node in self.ranks(deposit, j) if self.permits(deposit.owner, node)]
        return tuple(sorted(permitted, key=drawbacks))

    def all_in_order(self, deposit: Deposit, j: int) -> tuple[NodeId, ...]:
        """Return all nodes of the newest registry in the order of replica j, whatever space they offer today."""
        registry = self._registries.get(self._era, ())
        return order(placement_key(self._network, deposit.seed, deposit.chunk, j), registry, 0, len(registry))
