"""Learning a chunk's holders, from receipts sent to this node and from the lists that an owner requests.

Source: docs/internals/protocol.md §4.
"""

from collections.abc import Callable
from dataclasses import dataclass

from consensus.encoding import MalformedError
from consensus.ids import Digest, Millis, Network, NodeId
from consensus.replicas.deposits import Deposit, Receipt, discrepancy, read_deposit, read_receipt
from consensus.replicas.placement import REPLICAS
from consensus.signing import domain
from node.overlay.machine import Action, Noted, Rejected, Verify
from node.overlay.replica_protocol.host_messages import AdoptReplicas, Repaired, SignedCustody, Uncounted
from node.overlay.replica_protocol.replica_frames import ReceiptsNotice, SignedReceipt
from node.overlay.replicas import receipt_rules
from node.overlay.replicas.challenges import ChallengeScheduler
from node.overlay.replicas.custody import Custody, HolderState, ReplicateLimits
from node.overlay.replicas.custody_table import CustodyTable
from node.overlay.replicas.placement_jobs import PlacementJobs
from node.overlay.replicas.register import PlacementRegistry
from node.overlay.replicas.repair import Repairs
from node.overlay.replicas.withdrawal import Withdrawals


@dataclass(frozen=True, slots=True, eq=False, repr=False)
class Membership:
    """Records which nodes store each chunk. `on_admitted` is called for each, with whether we placed that replica."""

    _me: NodeId
    _network: Network
    _limits: ReplicateLimits
    _verify: Verify
    _custodies: CustodyTable
    _register: PlacementRegistry
    _watch: ChallengeScheduler
    _placing: PlacementJobs
    _repairs: Repairs
    _withdrawals: Withdrawals
    _on_admitted: Callable[[Custody, bool], list[Action]]

    def _is_signed(self, receipt: Receipt, signed: SignedReceipt) -> bool:
        return self._verify(receipt.holder, signed.signature, domain("receipt", self._network) + signed.packed)

    def on_receipts(self, now: Millis, peer: NodeId, frame: ReceiptsNotice) -> list[Action]:
        """Handle new or renewed receipts, in which other nodes confirm that they store a replica."""
        us = (self._me, self._network)
        slot = self._placing.slot
        try:
            learned = receipt_rules.select_new_receipts(self._limits, self._custodies, us, slot, peer, frame.receipts)
        except MalformedError as fault:
            return [Noted(Rejected(peer, str(fault)))]
        if not all(self._is_signed(receipt, signed) for _, receipt, signed in learned):
            return [Noted(Rejected(peer, "a receipt with an invalid signature"))]
        known = {signed for _, _, signed in learned}
        actions = self._withdrawals.on_receipts(now, (signed for signed in frame.receipts if signed not in known))
        for custody, receipt, signed in learned:
            if self._is_introduction(now, peer, custody, receipt.holder):
                self._repairs.forget_holder(custody, receipt.holder)
            if receipt.holder in custody.holders:
                actions += self._renew(custody, receipt, signed)
            else:
                actions += self._admit(now, peer, custody, receipt, signed)
        return actions

    def _is_introduction(self, now: Millis, peer: NodeId, custody: Custody, node: NodeId) -> bool:
        """Return whether a member vouches for a new holder that has so far only announced itself.

        It is then admitted as if the member's notice had come first. Otherwise we might make another copy before we
        have challenged it.
        """
        known, sender = custody.holders.get(node), custody.holders.get(peer)
        if known is None or known.live or known.misses or node in custody.vacant or not known.recall:
            return False
        is_new = known.passed == known.watched < now - self._limits.seen_ms
        return is_new and (peer == custody.deposit.owner or (sender is not None and sender.live))

    def _renew(self, custody: Custody, receipt: Receipt, signed: SignedReceipt) -> list[Action]:
        known = custody.holders[receipt.holder]
        is_postdated = receipt_rules.is_postdated(self._limits, known.since, self._placing.slot)
        is_older = receipt.until < known.until and not is_postdated
        if is_older or receipt_rules.is_second(known, receipt):  # superseded within the same notice
            return []
        if known.j != receipt.j:
            self._watch.forget(receipt.chunk, receipt.holder)
            known.j = receipt.j
        known.renew(receipt, signed)
        known.recall = known.recall or not known.live
        return self._custodies.save(custody)

    def _admit(
        self, now: Millis, peer: NodeId, custody: Custody, receipt: Receipt, signed: SignedReceipt
    ) -> list[Action]:
        """Add a chunk's new storage node from a valid receipt, which may complete one of our placements."""
        node = receipt.holder
        key = (receipt.chunk, receipt.j)
        register = self._register
        expected = self._placing.expects(key, node)
        sender = custody.holders.get(peer)
        from_owner = peer == custody.deposit.owner
        veteran = receipt_rules.is_veteran(register, custody, peer, receipt)
        wrong = receipt_rules.reason_to_ignore(register, custody, self._me, receipt, veteran=veteran)
        # A barred node is offered the replica last. Another member may have sent it a different one meanwhile.
        was_asked = expected or self._placing.is_candidate(receipt.chunk, node)
        if not (was_asked or from_owner) and self._custodies.is_barred(receipt.chunk, node):
            wrong = "a receipt by a holder that served corrupt data"
        if wrong is not None:
            return [Noted(Uncounted(receipt.chunk, node, peer, wrong))]
        if not expected and not self._make_room(custody):
            return []
        judged = veteran or register.was_placed(custody.deposit, receipt) is True
        vouched = from_owner or (sender is not None and sender.live)
        holding = self._add(now, custody, receipt, signed, live=expected or (vouched and judged))
        holding.judged = judged
        actions = self._custodies.bar(receipt.chunk, node, barred=False) + self._repairs.revocations(custody, node)
        if expected:
            actions += self._complete_job(now, custody, key, node)
        elif holding.live and custody.vacant:
            custody.vacant.pop(0)
        elif not holding.live:
            self._custodies.watch(custody, now)  # only a challenge can make it count
        return [*self._custodies.save(custody), *actions, *self._on_admitted(custody, expected)]

    def _add(
        self, now: Millis, custody: Custody, receipt: Receipt, signed: SignedReceipt, *, live: bool
    ) -> HolderState:
        late = Millis(now - self._limits.seen_ms - 1)  # not yet proven, so challenged in the next round
        holding = custody.holders[receipt.holder] = HolderState(receipt, signed, late, live=live)
        holding.recall = True
        custody.update_ring(self._me)
        return holding

    def _complete_job(self, now: Millis, custody: Custody, key: tuple[Digest, int], node: NodeId) -> list[Action]:
        """Complete a replica's placement, and introduce the chunk's owner and storage nodes to each other."""
        old = self._placing.old(key)
        actions = self._placing.finish(now, key, node)
        actions += self._custodies.removals.set_heir(key[0], node, is_heir=not custody.owned)
        if old in custody.vacant:
            custody.vacant.remove(old)
        if old is not None:
            actions.append(Noted(Repaired(*key, old, node)))
        if old is not None or len(custody.ring) >= min(REPLICAS, self._register.lasting_copies(custody.deposit.owner)):
            actions += receipt_rules.introductions(self._limits, custody, self._me, self._placing.slot)
        return actions + self._repairs.repair(now, custody)

    def _make_room(self, custody: Custody) -> bool:
        """Return whether another holder can be recorded, removing a failed one if necessary."""
        if len(custody.holders) < self._register.holders_max - 1:
            return True
        failed = next((node for node, holding in custody.holders.items() if not holding.live), None)
        if failed is not None:
            self._repairs.forget_holder(custody, failed)
        return failed is not None

    # An owner that has lost its records

    def adopt(self, now: Millis, order: AdoptReplicas) -> tuple[list[Action], int | None]:
        """Record the replicas that a holder has listed; also return how many were unknown, or None for an invalid list.

        They count before they are challenged. Nothing is deleted on that account, and a million challenges would take
        months.
        """
        actions: list[Action] = []
        adopted = 0
        for listed in order.replicas:
            try:
                receipt = read_receipt(listed.receipt.packed, self._network)
                known = self._custodies.get(receipt.chunk)
                deposit = self._check(order.holder, listed, receipt, known)
            except MalformedError as fault:
                return [*actions, Noted(Rejected(order.holder, str(fault)))], None
            is_kept = known is not None and known.owned  # a withdrawal removes the record
            if not is_kept and deposit.chunk in self._withdrawals:
                actions += self._withdrawals.on_receipts(now, [listed.receipt])
            elif recorded := self._adopt_one(now, known, deposit, receipt, listed):
                actions += recorded
                adopted += 1
        return actions, adopted

    def _check(self, holder: NodeId, listed: SignedCustody, receipt: Receipt, known: Custody | None) -> Deposit:
        """Verify our signed storage request and a node's receipt, and return the request. Raises MalformedError."""
        if known is not None and known.owned and (known.packed, known.signature) == (listed.deposit, listed.signature):
            deposit = known.deposit
        else:
            deposit = read_deposit(listed.deposit, self._network)
            signable = domain("deposit", self._network) + listed.deposit
            if deposit.owner != self._me or not self._verify(self._me, listed.signature, signable):
                raise MalformedError(
                    "a storage node listed a replica whose storage request was not signed by this node"
                )
        # A receipt of any age is enough: it shows where to look, and the holder renews it.
        fault = discrepancy(receipt, deposit, receipt.since, receipt_rules.span(self._limits, receipt, 0)[1])
        if fault is not None or receipt.holder != holder or not self._is_signed(receipt, listed.receipt):
            raise MalformedError(fault or "a storage node listed a replica without a valid receipt of its own")
        return deposit

    def _adopt_one(
        self, now: Millis, custody: Custody | None, deposit: Deposit, receipt: Receipt, listed: SignedCustody
    ) -> list[Action]:
        """Record that a node stores a replica of our chunk. Return no actions if there is nothing to record."""
        chunk = deposit.chunk
        if custody is None:
            custody = Custody(deposit, listed.deposit, listed.signature, owned=True)
            self._custodies.add(custody, now)
        elif not custody.owned or custody.deposit.roots != deposit.roots or receipt.holder in custody.holders:
            return []
        elif self._placing.expects((chunk, receipt.j), receipt.holder):
            return []  # its receipt is about to arrive and complete that job
        elif self._custodies.is_barred(chunk, receipt.holder) or not self._make_room(custody):
            return []
        elif not custody.holders and not self._placing.under_way(chunk):
            # the holders validate each other against this deposit
            custody.commit(deposit, listed.deposit, listed.signature)
        self._add(now, custody, receipt, listed.receipt, live=True)
        return [*self._custodies.save(custody), *self._on_admitted(custody, False)]
