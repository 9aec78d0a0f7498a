"""Reference implementations that only tests need: the contracts' proof checks, ideal placement and plain sortition."""

from collections.abc import Mapping, Sequence
from heapq import nsmallest

from consensus.ids import Digest, Network, NodeId
from consensus.members.schedule import draw_key, uniform
from consensus.params import RANKS
from consensus.replicas.placement import REPLICAS, Registrant, next_holder, order, placement_key
from consensus.rewards.facts import _bind, _node


def is_fact(root: Digest, index: int, leaf: Digest, proof: Sequence[Digest]) -> bool:
    """Return whether a leaf is at index `index` of the facts tree. A malformed proof is False."""
    return 0 <= index < 4 and _climbed(4, index, leaf, proof) == root


def is_listed(root: Digest, count: int, index: int, entry: Digest, proof: Sequence[Digest]) -> bool:
    """Return whether an entry is at index `index` of a list of `count` entries. A malformed proof is False."""
    if not 0 <= index < count < 1 << 256:
        return False
    top = _climbed(count, index, entry, proof)
    return top is not None and _bind(count, top) == root


def _climbed(count: int, index: int, leaf: Digest, proof: Sequence[Digest]) -> Digest | None:
    """Return the top of the tree above a leaf, or None if the siblings have the wrong number or size."""
    if any(len(one) != 32 for one in (leaf, *proof)):
        return None
    node, width, used = leaf, count, 0
    while width > 1:
        if index ^ 1 < width:  # else promoted: this level has no sibling for it
            if used == len(proof):
                return None
            node = _node(proof[used], node) if index & 1 else _node(node, proof[used])
            used += 1
        index, width = index >> 1, (width + 1) >> 1
    return node if used == len(proof) else None


def first_holders(
    network: Network, seed: Digest, chunk: Digest, size: int, owner_entity: bytes, registry: Sequence[Registrant]
) -> tuple[NodeId | None, ...]:
    """Return the nodes that the seed selects for each replica if all accept: distinct entities, not the owner's."""
    entities = {one.node: one.entity for one in registry}
    taken = {owner_entity}
    chosen: list[NodeId | None] = []
    for j in range(REPLICAS):
        ranked = order(placement_key(network, seed, chunk, j), registry, size, len(registry))
        node = next_holder(ranked, entities, taken, ())
        if node is not None:
            taken.add(entities[node])
        chosen.append(node)
    return tuple(chosen)


def sortition_exact(start: bytes, able: Mapping[bytes, int]) -> tuple[bytes, ...]:
    """Return the leaders by computing every key, which the optimised `ranks` must match."""
    keys = [(draw_key(uniform(start, entity), weight), entity) for entity, weight in able.items()]
    return tuple(entity for _, entity in nsmallest(RANKS, keys))
