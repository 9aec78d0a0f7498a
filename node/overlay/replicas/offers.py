"""The storage node's side of a placement: accepting or refusing offers, transfers, and space per owner.

A receipt is signed only after the host has hashed the data on its own disk and found the root that the owner committed
to.

Source: docs/internals/protocol.md §4.

One owner may fill a share of the capacity. An owner's replicas spread over all other nodes, so copies ÷ owners
of each disk lets it store one average disk's worth. In a small club that is the whole disk. A tenth of the
capacity is reserved in equal parts, so that an owner that joins late still finds space.
"""

from collections import Counter
from collections.abc import Callable, Collection, Mapping
from typing import Final, NamedTuple

from consensus.backoff import doubled
from consensus.encoding import MalformedError
from consensus.ids import Digest, Millis, Network, NodeId
from consensus.replicas.deposits import Deposit, Receipt, discrepancy, read_deposit, read_receipt, signable
from consensus.replicas.placement import MEMBERS_MAX, REPLICAS, REVEALED, accepted_opening_range
from node.overlay.machine import Action, Channel, Noted, Rejected, Send, Verify
from node.overlay.replica_protocol.host_messages import Discard, Fetch, Fetched
from node.overlay.replica_protocol.limits import ReplicateLimits
from node.overlay.replica_protocol.replica_frames import (
    SPACE_REFUSALS,
    OfferAnswer,
    ReplicaOffer,
    SignedReceipt,
    encode_receipts_notice,
    encode_transfer_failed,
    reply,
)
from node.overlay.replicas.allowances import OwnerAllowances, SpaceRequest
from node.overlay.replicas.custody import TABLE, Custody, HolderState, incoming_row, read_incoming
from node.overlay.replicas.custody_index import HOLDINGS, HeldReplica
from node.overlay.replicas.custody_table import CustodyTable
from node.overlay.replicas.receipt_rules import span
from node.overlay.replicas.reclaim import Reclaimer
from node.overlay.replicas.register import PlacementRegistry

LEAST_SHARE: Final = 4
"""However large the network is, an owner may fill the capacity divided by this."""
RESERVED_SHARE: Final = 10
PAUSES_REPAIRS: Final = 3
"""The number of paused chunks from which all of a node's repairs are declined."""
PAUSES_OWNER: Final = 64
"""The same for its own chunks, which no other node can place."""


def allowance(
    capacity: int,
    floor: int,
    owner: NodeId,
    others: Collection[NodeId],
    held: Mapping[NodeId, int],
    copies: int = REPLICAS,
) -> int:
    """Return the bytes that an owner may still add to this holder.

    `floor` is the least share, `others` the other nodes that offer storage, and `held` the bytes of each owner.
    """
    owners = len(others) + 1
    share = max(floor, capacity // LEAST_SHARE, capacity * copies // owners)
    reserve = capacity // RESERVED_SHARE // owners
    unused = reserve * len(others) - sum(min(reserve, size) for node, size in held.items() if node in others)
    free = capacity - sum(held.values())
    own = held.get(owner, 0)
    return min(share - own, free, max(free - unused, reserve - own))


class Transfer(NamedTuple):
    """An incoming replica transfer."""

    ref: int
    leader: NodeId
    j: int
    deposit: Deposit
    packed: bytes
    signature: bytes
    holders: tuple[tuple[Receipt, SignedReceipt], ...]
    until: Millis

    def custody(self, late: Millis) -> Custody:
        """Return the chunk record of a finished transfer. Other holders are unverified, as if last seen at `late`."""
        custody = Custody(self.deposit, self.packed, self.signature, owned=False)
        for receipt, signed in self.holders[: MEMBERS_MAX - 1]:
            custody.holders[receipt.holder] = HolderState(receipt, signed, late, live=True)
        custody.recall_holders()
        return custody


class _SenderPauses:
    """The corrupt transfers from one node."""

    def __init__(self) -> None:
        self.next_pause = 1
        self.paused = Counter[Digest]()
        """The remaining epochs of each chunk's pause."""


class CorruptSenders:
    """Pauses the offers of the nodes that have sent this node a corrupt replica since it started.

    A holder that the others have stopped counting believes that it has the last copy, and offers it to every candidate
    in every epoch. Only the candidates can limit what that costs them. One damaged file must not hold up a node's other
    chunks, so a pause applies to a single chunk until several have failed.
    """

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


class OfferHandler:
    """Handles replica offers, and tracks a node's incoming transfers and the space committed to other owners."""

    def __init__(
        self,
        me: NodeId,
        network: Network,
        limits: ReplicateLimits,
        custodies: CustodyTable,
        register: PlacementRegistry,
        verify: Verify,
        seed_at: Callable[[int], Digest | None],
        has_room: Callable[[int], bool],
        reclaimer: Reclaimer,
    ) -> None:
        self._me = me
        self._network = network
        self._limits = limits
        self._custodies = custodies
        self._register = register
        self._verify = verify
        self._seed_at = seed_at
        self._has_room = has_room
        self._reclaimer = reclaimer
        self.allowances = OwnerAllowances(custodies.rows, register)
        self.corrupt_senders = CorruptSenders(limits)
        self.most = limits.quota_bytes
        """The current limit on bytes held for others. It never exceeds the quota."""
        self._transfers: dict[Digest, Transfer] = {}
        self._refs: dict[int, Digest] = {}
        self._ref = 0
        self._requests: dict[Digest, SpaceRequest] = {}
        """What each transfer has drawn from a shared allowance. A failure returns it, so retries cost nothing."""

    @property
    def _bytes(self) -> int:
        """The bytes held or being fetched."""
        return self._custodies.totals.held_bytes + sum(transfer.deposit.size for transfer in self._transfers.values())

    def _promised(self) -> Counter[NodeId]:
        """Return the bytes of each owner that are held or being fetched."""
        promised = Counter(self._custodies.owner_bytes)
        for transfer in self._transfers.values():
            promised[transfer.deposit.owner] += transfer.deposit.size
        return promised

    def _allowance(self, owner: NodeId, promised: Mapping[NodeId, int]) -> int:
        """Return the bytes that an owner may still send."""
        others = self._register.entities.keys() - {self._me, owner}
        return allowance(self.most, self._limits.owner_bytes, owner, others, promised, self._register.terms.copies)

    def excess(self) -> int:
        """Return the bytes by which the stored and incoming replicas exceed this node's storage limit."""
        return self._bytes - self.most

    def deadline(self) -> Millis | None:
        """Return the earliest transfer deadline, or None."""
        return min((transfer.until for transfer in self._transfers.values()), default=None)

    def roots(self) -> list[Digest]:
        """Return the roots of the replicas that are being fetched."""
        return [transfer.deposit.roots[transfer.j] for transfer in self._transfers.values()]

    def resume(self, now: Millis, data: bytes) -> list[Action]:
        """Restart a transfer that a shutdown interrupted. The other holders will be learnt later."""
        deposit, packed, signature, j, leader = read_incoming(data, self._network)
        return [self._start(now, deposit, ReplicaOffer(packed, signature, j, ()), leader, ())]

    def _start(
        self,
        now: Millis,
        deposit: Deposit,
        frame: ReplicaOffer,
        leader: NodeId,
        holders: tuple[tuple[Receipt, SignedReceipt], ...],
    ) -> Noted:
        self._ref += 1
        until = Millis(now + self._limits.transfer_ms)
        self._transfers[deposit.chunk] = Transfer(
            self._ref, leader, frame.j, deposit, frame.deposit, frame.signature, holders, until
        )
        self._refs[self._ref] = deposit.chunk
        root = deposit.roots[frame.j]
        return Noted(Fetch(self._ref, leader, deposit.chunk, frame.j, root, deposit.size, until))

    def on_offer(self, now: Millis, peer: NodeId, frame: ReplicaOffer, exchange: int, slot: int) -> list[Action]:
        """Accept a request to store a replica, or refuse it with a reason. An invalid request gets no reply."""
        try:
            deposit, holders = self._read(peer, frame, slot)
        except MalformedError as fault:
            return [Noted(Rejected(peer, str(fault)))]
        first, _ = accepted_opening_range(slot // self._limits.hour_slots, self._limits.hour_slots)
        nodes = [receipt.holder for receipt, _ in holders]
        request = SpaceRequest(deposit.owner, deposit.size, peer, nodes, is_old=deposit.opened < first)
        no_space, lapsed = self._find_space(request)
        answer = self._answer(peer, deposit, frame.j, holders, slot, no_space)
        if answer is OfferAnswer.NOT_CONTRIBUTING:
            self.allowances.note_refusal(request, Millis(now + self._limits.repair_ms))
        if answer in SPACE_REFUSALS and peer not in self._register.policy.told_reasons:
            answer = OfferAnswer.FULL
        actions: list[Action] = [Send(peer, Channel.REPLICAS, reply(answer), exchange)]
        custody = self._custodies.peek(deposit.chunk)
        if (
            answer is OfferAnswer.HELD and custody is not None and custody.signed is not None
        ):  # it has missed our receipt
            actions.append(Send(peer, Channel.REPLICAS, encode_receipts_notice((custody.signed,))))
        if answer is OfferAnswer.YES and deposit.chunk not in self._transfers:
            row = incoming_row(frame.deposit, frame.signature, frame.j, peer)
            actions[:0] = self._custodies.rows.put(TABLE, ("in", deposit.chunk), row)
            actions[:0] = self._reclaimer.remove(lapsed) + self.allowances.draw(request, self._promised())
            self._requests[deposit.chunk] = request
            actions.append(self._start(now, deposit, frame, peer, holders))
        return actions

    def _read(
        self, peer: NodeId, frame: ReplicaOffer, slot: int
    ) -> tuple[Deposit, tuple[tuple[Receipt, SignedReceipt], ...]]:
        """Validate an offer and return its deposit and other holders. Raises MalformedError."""
        deposit = read_deposit(frame.deposit, self._network)
        if deposit.owner == self._me:
            raise MalformedError("a peer asked this node to store a replica of this node's own chunk")
        if not self._verify(deposit.owner, frame.signature, signable(deposit)):
            raise MalformedError("a replica offer has an invalid signature from the chunk's owner")
        holders = []
        names: dict[NodeId, None] = {}
        for signed in frame.holders:
            receipt = read_receipt(signed.packed, self._network)
            fault = discrepancy(receipt, deposit, *span(self._limits, receipt, slot))
            if fault is not None:
                raise MalformedError(fault)
            if receipt.holder in names or receipt.holder == self._me:
                raise MalformedError("a replica offer lists a storage node twice, or lists this node")
            if not self._verify(receipt.holder, signed.signature, signable(receipt)):
                raise MalformedError("a replica offer contains a storage node's receipt with an invalid signature")
            names[receipt.holder] = None
            holders.append((receipt, signed))
        if peer != deposit.owner and peer not in names:
            raise MalformedError("a replica offer came from a node that neither owns nor holds the chunk")
        return deposit, tuple(holders)

    def _answer(
        self,
        peer: NodeId,
        deposit: Deposit,
        j: int,
        holders: tuple[tuple[Receipt, SignedReceipt], ...],
        slot: int,
        no_space: OfferAnswer | None,
    ) -> OfferAnswer:
        limits = self._limits
        register = self._register
        custody = self._custodies.peek(deposit.chunk)
        if custody is not None:  # any owner can deposit anything under this digest
            return OfferAnswer.HELD if custody.deposit.owner == deposit.owner else OfferAnswer.BUSY
        under_way = self._transfers.get(deposit.chunk)
        if under_way is not None:
            return OfferAnswer.YES if (under_way.leader, under_way.j) == (peer, j) else OfferAnswer.BUSY
        if self._custodies.rows.get(HOLDINGS, ("held", deposit.roots[j])) is not None:
            return OfferAnswer.BUSY  # both would share a file, so releasing one would delete the other
        if deposit.chunk in self._custodies.removals or self.corrupt_senders.is_paused(peer, deposit):
            return OfferAnswer.BUSY
        if not self._is_eligible(peer, deposit, j):
            return OfferAnswer.NOT_PLACED
        entity = register.entity(self._me)
        others = [deposit.owner, *(receipt.holder for receipt, _ in holders)]
        if any(register.entity(other) == entity for other in others):
            return OfferAnswer.SAME_ENTITY
        if no_space is not None:
            return no_space
        untimely = self._untimely(deposit, holders, slot)  # checked late, as it makes the owner create a new deposit
        if untimely is not None:
            return untimely
        from_peer = sum(1 for transfer in self._transfers.values() if transfer.leader == peer)
        if len(self._transfers) >= limits.incoming_max or from_peer >= limits.incoming_peer_max:
            return OfferAnswer.BUSY
        return OfferAnswer.YES

    def _is_eligible(self, peer: NodeId, deposit: Deposit, j: int) -> bool:
        """Return whether this node may store a replica that this peer offers."""
        if peer != deposit.owner and self._custodies.removals.is_erased(deposit.chunk, deposit.owner):
            return False  # a holder may have missed the deletion, so only the owner can bring the chunk back
        return self._register.takes(self._me, deposit, j) and self._register.permits(deposit.owner, self._me)

    def _find_space(self, request: SpaceRequest) -> tuple[OfferAnswer | None, list[HeldReplica]]:
        """Return why there is no space for a replica, or else None and the lapsed replicas that must make way."""
        if (refusal := self._space_refusal(request, Counter())) is None:
            return None, []
        lapsed = self._reclaimer.select(request.owner, lambda freed: self._space_refusal(request, freed) is None)
        return None if lapsed else refusal, lapsed

    def _space_refusal(self, request: SpaceRequest, freed: Counter[NodeId]) -> OfferAnswer | None:
        """Return why there is no space for a replica even without the `freed` bytes, or None if there is."""
        promised = self._promised() - freed
        if (refusal := self.allowances.refusal(request, self.most, promised)) is not None:
            return refusal
        arriving = request.size + sum(transfer.deposit.size for transfer in self._transfers.values())
        if request.size > self._allowance(request.owner, promised) or not self._has_room(
            max(0, arriving - freed.total())
        ):
            return OfferAnswer.FULL
        return None

    def _untimely(
        self, deposit: Deposit, holders: tuple[tuple[Receipt, SignedReceipt], ...], slot: int
    ) -> OfferAnswer | None:
        """Return why an offer's placement seed is not one that the owner had to use, or None if it appears valid.

        A deposit with a validly placed holder was valid when that holder accepted it, however long ago, and even if a
        reorganisation has changed the seed since. For an aged deposit any listed holder is enough. Either way we are
        among the first `ranks_max`, so the owner did not pick us.
        """
        known = self._seed_at(deposit.opened + REVEALED)
        first, end = accepted_opening_range(slot // self._limits.hour_slots, self._limits.hour_slots)
        if known == deposit.seed and first <= deposit.opened < end:
            return None
        if deposit.opened >= end:
            return OfferAnswer.EARLY
        placed = [self._register.was_placed(deposit, receipt) for receipt, _ in holders]
        if True in placed or any(self._register.may_be_veteran(deposit, receipt.holder) for receipt, _ in holders):
            return None
        if known is not None and known != deposit.seed:
            return OfferAnswer.OTHER_SEED
        return OfferAnswer.UNKNOWN if None in placed or deposit.opened >= first else OfferAnswer.LATE

    def on_fetched(self, order: Fetched) -> tuple[list[Action], Transfer | None]:
        """Finish a transfer. Return the actions, and the transfer if its data matches the owner's commitment."""
        chunk = self._refs.get(order.ref)
        if chunk is None:
            return [] if order.root is None else [Noted(Discard(Digest(b""), order.root))], None
        transfer = self._transfers[chunk]
        if (order.root, order.size) == (transfer.deposit.roots[transfer.j], transfer.deposit.size):
            self.corrupt_senders.on_intact(transfer.leader)
            return self._end(transfer), transfer
        actions = self.drop(chunk)
        if order.root is not None:
            self.corrupt_senders.on_corrupt(transfer.leader, chunk)
            actions.append(Noted(Discard(chunk, order.root)))
            actions.append(Noted(Rejected(transfer.leader, "a replica that does not match its owner's commitment")))
        return actions, None

    def _end(self, transfer: Transfer) -> list[Action]:
        chunk = transfer.deposit.chunk
        del self._transfers[chunk], self._refs[transfer.ref]
        self._requests.pop(chunk, None)
        return [*self._custodies.rows.put(TABLE, ("in", chunk), None)]

    def on_deadline(self, now: Millis) -> list[Action]:
        """Abandon timed-out transfers. Any data that the host fetches afterwards is discarded."""
        actions: list[Action] = []
        for chunk in [chunk for chunk, transfer in self._transfers.items() if transfer.until <= now]:
            actions += self.drop(chunk)
        return actions

    def drop(self, chunk: Digest) -> list[Action]:
        """Abandon the transfer of a chunk, if there is one."""
        transfer = self._transfers.get(chunk)
        if transfer is None:
            return []
        request = self._requests.get(chunk)
        refund = self.allowances.draw(request._replace(size=-request.size), self._promised()) if request else []
        failure = Send(transfer.leader, Channel.REPLICAS, encode_transfer_failed(chunk, transfer.j))
        unfetched = self._custodies.rows.put(TABLE, ("unfetched", chunk), transfer.deposit.owner)
        return [*refund, *unfetched, *self._end(transfer), failure]
