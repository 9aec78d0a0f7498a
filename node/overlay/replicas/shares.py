"""The share of a storage node's capacity that one owner may fill.

An owner's replicas spread over all other nodes, so R ÷ (number of owners) of each disk lets it store one average disk's
worth. In a network of four that is the whole disk. A tenth of the capacity is reserved in equal parts, so that an owner
that joins late still finds space.
"""

from collections.abc import Collection, Mapping
from typing import Final

from consensus.ids import NodeId
from consensus.replicas.placement import REPLICAS

LEAST_SHARE: Final = 4
"""However large the network is, an owner may fill the capacity divided by this."""
RESERVED_SHARE: Final = 10


def allowance(capacity: int, floor: int, owner: NodeId, others: Collection[NodeId], held: Mapping[NodeId, int]) -> int:
    """Return the bytes that an owner may still add to this holder.

    `floor` is the least share, `others` the other nodes that offer storage, and `held` the bytes of each owner.
    """
    owners = len(others) + 1
    share = max(floor, capacity // LEAST_SHARE, capacity * REPLICAS // owners)
    reserve = capacity // RESERVED_SHARE // owners
    unused = reserve * len(others) - sum(min(reserve, size) for node, size in held.items() if node in others)
    free = capacity - sum(held.values())
    own = held.get(owner, 0)
    return min(share - own, free, max(free - unused, reserve - own))
