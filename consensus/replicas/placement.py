"""Replica placement: selects storage nodes, challengers and repairers from a seed, so that no party chooses them.

    key of replica j = H("place" ‖ seed ‖ chunk ‖ j)      order = nodes by BLAKE3-keyed(key, node id), ascending

This is rendezvous hashing. A node that joins or leaves moves only its own share. Every node has the same chance
whatever its ID, whereas with plain distances an ID ground to fall into a wide gap would attract more. Each replica has
its own order, so the load of a failed node spreads over all others.

The seed is that of the deposit's opening slot + 2, and a node accepts an initial replica only for a recent deposit. An
entity stores at most one replica of a chunk, and the owner's entity stores none.

Source: docs/internals/protocol.md §4; Thaler & Ravishankar, "Using name-based mappings to increase hit rates" (1998).
"""

from collections.abc import Collection, Mapping, Sequence
from heapq import nsmallest
from typing import Final, NamedTuple

from blake3 import blake3

from consensus.ids import Digest, Network, NodeId
from consensus.signing import digest

REPLICAS: Final = 3
"""R: the number of encoded replicas per chunk. A network that keeps more copies repeats them (terms.py)."""

MEMBERS_MAX: Final = 7
"""The most storage nodes of one chunk that an offer lists, and for which challengers can be selected."""


REVEALED: Final = 2
"""The number of slots from the commitment to a chunk to the slot whose seed selects its storage nodes."""

PLACING_EPOCHS: Final = 24
"""The number of epochs within which a chunk's replicas must be placed. Its owner then starts again with a new seed."""

SKEW_EPOCHS: Final = 2
"""The tolerated clock difference between two honest nodes, in epochs."""


class Registrant(NamedTuple):
    """A candidate storage node: its ID, the ID of its pool (or its own again) and the space that it offers in bytes."""

    node: NodeId
    entity: bytes
    capacity: int


def placement_key(network: Network, seed: Digest, chunk: Digest, j: int) -> Digest:
    """Return the key that orders the nodes for replica j (0 to 255): H("place" ‖ seed ‖ chunk ‖ j u8) in its domain."""
    return digest("place", network, seed + chunk + bytes((j,)))


def order(key: Digest, registry: Sequence[Registrant], size: int, first: int) -> tuple[NodeId, ...]:
    """Return the `first` best nodes for a placement key, in order, among those that offer at least `size` bytes.

    The result does not depend on the order of `registry`. Costs one hash per registrant: about 1 ms for 1,000.
    """
    scored = [(blake3(member.node, key=key).digest(), member.node) for member in registry if member.capacity >= size]
    return tuple(node for _, node in nsmallest(first, scored))


def is_selected(key: Digest, node: NodeId, eligible: int, ranks: int) -> bool:
    """Return whether a node's score alone puts it among the first `ranks` of `eligible` nodes.

    On average `ranks` nodes qualify, and all do if there are no more than that. Costs one hash instead of one per node.
    """
    score = int.from_bytes(blake3(node, key=key).digest(), "big")
    return score * eligible < ranks << 256


def opening_range(epoch: int, epoch_slots: int) -> tuple[int, int]:
    """Return the half-open range of slots in which a chunk may have been committed to still be placed in epoch `epoch`.

    This is the range by the owner's clock.
    """
    return (epoch - PLACING_EPOCHS) * epoch_slots, (epoch + 1) * epoch_slots


def accepted_opening_range(epoch: int, epoch_slots: int) -> tuple[int, int]:
    """Return the commitment slots for which a storage node accepts a new chunk: `opening_range` ± SKEW_EPOCHS."""
    first, end = opening_range(epoch, epoch_slots)
    return first - SKEW_EPOCHS * epoch_slots, end + SKEW_EPOCHS * epoch_slots


def next_holder(
    order: Sequence[NodeId],
    entities: Mapping[NodeId, bytes],
    taken: Collection[bytes],
    passed_over: Collection[NodeId],
) -> NodeId | None:
    """Return the next node in `order` to offer a replica to, or None.

    Skip nodes in `passed_over`, nodes that are not in `entities`, and nodes whose pool (or own ID) is in `taken`.
    """
    for node in order:
        entity = entities.get(node)
        if entity is not None and entity not in taken and node not in passed_over:
            return node
    return None


def lots(network: Network, seed: Digest, chunk: Digest, epoch: int) -> Digest:
    """Return an epoch's 32 random bytes for one chunk, from which its challengers and its repairer are selected."""
    return digest("watch", network, seed + chunk + epoch.to_bytes(8, "big"))


def watcher(drawn: Digest, holders: Sequence[NodeId], target: int, owner: NodeId) -> NodeId:
    """Return this epoch's challenger of the node at index `target` of the sorted `holders`: another of them, or the
    owner.

    These are the parties that know the root. There may be at most MEMBERS_MAX storage nodes. The bias is below 2⁻²⁹.
    """
    at = int.from_bytes(drawn[4 * target : 4 * target + 4], "big") % len(holders)
    if at == len(holders) - 1:
        return owner
    return holders[at if at < target else at + 1]


def repairer(drawn: Digest, holders: Sequence[NodeId]) -> NodeId:
    """Return the node in the sorted, non-empty `holders` that starts repairs in this epoch."""
    return holders[int.from_bytes(drawn[28:], "big") % len(holders)]
