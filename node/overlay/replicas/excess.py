"""The replicas that a storage node holds beyond its offer or its limits for owners, and why they are still there."""

from collections.abc import Collection, Mapping, Sequence
from enum import StrEnum
from typing import NamedTuple

from consensus.ids import NodeId


class HandoverState(StrEnum):
    """Why an unwanted replica has not been deleted yet."""

    TRANSFERRING = "transferring"
    CONFIRMING = "confirming"
    NO_SUCCESSOR = "no_successor"
    NOT_ACCEPTED = "not_accepted"
    REBUILT = "rebuilt"


class HandoverConditions(NamedTuple):
    """The circumstances of a handover, which its numbers do not show."""

    states: Collection[HandoverState] = ()
    silent_holders: Sequence[NodeId] = ()
    is_connected: bool = True


class Excess:
    """A countdown of the bytes to hand over. `total` is the amount above the offered space, and may be negative."""

    def __init__(self, total: int, held: Mapping[NodeId, int], limits: Mapping[NodeId, int]) -> None:
        self._by_owner = {owner: held[owner] - limit for owner, limit in limits.items() if held.get(owner, 0) > limit}
        self._of_anyone = total - sum(self._by_owner.values())

    @property
    def size(self) -> int:
        """The bytes that remain."""
        return sum(max(0, size) for size in (self._of_anyone, *self._by_owner.values()))

    def includes(self, owner: NodeId) -> bool:
        """Return whether handing over a replica of this owner would reduce the excess."""
        return self._of_anyone > 0 or self._by_owner.get(owner, 0) > 0

    def deduct(self, owner: NodeId, size: int) -> None:
        """Count a replica as handed over."""
        if self._by_owner.get(owner, 0) > 0:
            self._by_owner[owner] -= size
        else:
            self._of_anyone -= size
