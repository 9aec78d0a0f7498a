"""Whether a storage node accepts more of an owner's replicas, apart from its free space.

An identity costs nothing, so owners that are neither admitted nor contributing draw on allowances that they all share.
Only the replicas that were accepted from an allowance count against it. What an owner stored while it contributed, or
before an upgrade, therefore takes nothing from new members.

A departed owner stops contributing, and its chunks must still be repaired. Repairs have a larger allowance, but not an
unlimited one: an owner can cause repairs at will, by asking one holder at a time to delete.

    table      key                       value
    replicas   "drawn", allowance, node  the bytes that this owner has drawn from the allowance

Source: docs/internals/protocol.md §4.
"""

from collections.abc import Collection, Mapping
from enum import StrEnum
from typing import Final, NamedTuple

from consensus.encoding import encode
from consensus.ids import Millis, NodeId
from node.overlay.machine import Action
from node.overlay.replica_protocol.replica_frames import OfferAnswer
from node.overlay.replicas.custody import TABLE
from node.overlay.replicas.custody_index import read_fields
from node.overlay.replicas.register import PlacementRegistry
from node.overlay.rows import RowAccess, walk

_DRAWN: Final = "drawn"


class SharedAllowance(StrEnum):
    """A part of the offered space for all owners that are neither admitted nor contributing."""

    NEW = "new"
    REPAIRS = "repairs"

    def part_of(self, capacity: int) -> int:
        """Return its size in bytes on a node that offers `capacity`."""
        return capacity // (10 if self is SharedAllowance.NEW else 2)


class SpaceRequest(NamedTuple):
    """The properties of a validated replica offer that select its allowance."""

    owner: NodeId
    size: int
    sender: NodeId
    holders: Collection[NodeId]
    is_old: bool
    """Whether the time for the chunk's first placement has passed."""

    @property
    def is_repair(self) -> bool:
        """Whether it concerns a chunk that is stored already, if the holders' receipts are true."""
        return bool(self.holders) and (self.is_old or self.sender != self.owner)


class OwnerAllowances:
    """Applies exclusions, the volunteer's limits and the shared allowances to replica offers.

    In all methods, `promised` has the bytes of each owner that are stored or arriving.
    """

    def __init__(self, rows: RowAccess, register: PlacementRegistry) -> None:
        self._rows = rows
        self._register = register
        self._refused_repairs: dict[NodeId, tuple[SpaceRequest, Millis]] = {}
        """Each owner's last repair that did not fit, and the time by which it is repeated if it is still needed."""

    def refusal(self, request: SpaceRequest, capacity: int, promised: Mapping[NodeId, int]) -> OfferAnswer | None:
        """Return why the owner may not store this replica here, or None if it may."""
        policy = self._register.policy
        is_existing = self._is_vouched(request) or (request.is_repair and request.is_old)
        if request.owner in policy.excluded and not is_existing:
            return OfferAnswer.EXCLUDED
        limit = policy.owner_limits.get(request.owner)
        if limit is not None and promised.get(request.owner, 0) + request.size > limit:
            return OfferAnswer.LIMITED
        if not policy.shares_allowance(request.owner):
            return None
        if request.size > capacity:
            return OfferAnswer.FULL  # admission would not help
        allowance = self._allowance_for(request)
        fits = self.used(allowance, promised) + request.size <= allowance.part_of(capacity)
        return None if fits else OfferAnswer.NOT_CONTRIBUTING

    def note_refusal(self, request: SpaceRequest, repeated_by: Millis) -> None:
        """Record an offer that was refused because its allowance is used up."""
        if self._allowance_for(request) is SharedAllowance.REPAIRS:
            self._refused_repairs[request.owner] = request, repeated_by

    def refused_repairs(self, now: Millis, capacity: int, promised: Mapping[NodeId, int]) -> list[NodeId]:
        """Return the owners whose repairs were refused lately, and still would be for lack of allowance."""
        self._refused_repairs = {owner: last for owner, last in self._refused_repairs.items() if now <= last[1]}
        return [
            owner
            for owner, (request, _) in self._refused_repairs.items()
            if self.refusal(request, capacity, promised) is OfferAnswer.NOT_CONTRIBUTING
        ]

    def draw(self, request: SpaceRequest, promised: Mapping[NodeId, int]) -> list[Action]:
        """Record an accepted replica, which `promised` does not include yet, and forget deleted ones.

        A negative size returns the bytes of a failed transfer.
        """
        if not self._register.policy.shares_allowance(request.owner):
            return []
        actions: list[Action] = []
        for allowance in SharedAllowance:
            before = self._drawn(allowance)
            after = {owner: min(size, promised.get(owner, 0)) for owner, size in before.items()}
            if allowance is self._allowance_for(request):
                after[request.owner] = max(0, after.get(request.owner, 0) + request.size)
            for owner, size in after.items():
                if size != before.get(owner):
                    actions += self._rows.put(TABLE, (_DRAWN, allowance.value, owner), encode([size]) if size else None)
        return actions

    def used(self, allowance: SharedAllowance, promised: Mapping[NodeId, int]) -> int:
        """Return the bytes of an allowance that are taken."""
        return sum(
            min(size, promised.get(owner, 0))
            for owner, size in self._drawn(allowance).items()
            if self._register.policy.shares_allowance(owner)
        )

    def _is_vouched(self, request: SpaceRequest) -> bool:
        """Return whether an established member stores the chunk. Other receipts may come from the owner's own nodes."""
        vouchers = request.holders if request.is_old else [request.sender]
        return request.is_repair and any(map(self._register.policy.is_established, vouchers))

    def _allowance_for(self, request: SpaceRequest) -> SharedAllowance:
        return SharedAllowance.REPAIRS if self._is_vouched(request) else SharedAllowance.NEW

    def _drawn(self, allowance: SharedAllowance) -> dict[NodeId, int]:
        drawn = {}
        for key, row in walk(self._rows, TABLE, (_DRAWN, allowance.value)):
            match key, read_fields(row):
                case (_, _, bytes(owner)), [int(size)]:
                    drawn[NodeId(owner)] = size
                case _:
                    pass
        return drawn
