"""How the voters record on the chain that a member may not store replicas, or gets a share of space without a vote.

They dismiss a *marker*: an ID that is derived from the member's and belongs to no node. Rules 2 already accept that,
and a dismissed ID has no effect on the consensus. Each decision about a member dismisses its next marker, so it is
excluded while their number is odd. A second series of markers grants and revokes its share in the same way.

Source: docs/internals/protocol.md §4.
"""

from itertools import count
from typing import Final

from consensus.ids import NodeId
from consensus.members.roster import Roster

_PREFIX: Final = b"no-storage"
_FIRST_SHARE: Final = 0x8000
"""The number of the first marker about a share. Both series have one prefix, by which earlier releases hide them."""


def _marker(node: NodeId, number: int) -> NodeId:
    return NodeId(_PREFIX + number.to_bytes(2, "big") + node[:20])


def _count_decisions(roster: Roster | None, node: NodeId, first: int = 0) -> int:
    if roster is None:
        return 0
    return next(number for number in count() if not roster.is_dismissed(_marker(node, first + number)))


def is_marker(node: NodeId) -> bool:
    """Return whether an ID in the roster stands for a decision about storage."""
    return node.startswith(_PREFIX)


def next_marker(roster: Roster | None, node: NodeId) -> NodeId:
    """Return the ID whose dismissal excludes a member, or ends its exclusion."""
    return _marker(node, _count_decisions(roster, node))


def is_excluded(roster: Roster | None, node: NodeId) -> bool:
    """Return whether the voters have excluded a member from storage."""
    return _count_decisions(roster, node) % 2 == 1


def next_share_marker(roster: Roster | None, node: NodeId, skip: int = 0) -> NodeId:
    """Return the ID whose dismissal grants or revokes a member's share, after `skip` more such decisions."""
    return _marker(node, _FIRST_SHARE + _count_decisions(roster, node, _FIRST_SHARE) + skip)


def has_share(roster: Roster | None, node: NodeId) -> bool:
    """Return whether the voters have admitted a member without a vote."""
    return _count_decisions(roster, node, _FIRST_SHARE) % 2 == 1
