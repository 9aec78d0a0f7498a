"""The rules for storage receipts: which count, which surplus node deletes its replica, and which nodes are notified.

Each member applies them independently, using only its own knowledge. Source: docs/internals/protocol.md §4.
"""

from collections.abc import Iterable, Mapping, Sequence

from consensus.encoding import MalformedError
from consensus.ids import Digest, Millis, Network, NodeId
from consensus.replicas.deposits import Receipt, discrepancy, read_receipt
from consensus.replicas.placement import REPLICAS, SKEW_EPOCHS
from node.overlay.machine import Action, Channel, Noted, Send
from node.overlay.replica_protocol.host_messages import Placed, Uncounted
from node.overlay.replica_protocol.replica_frames import ITEMS_MAX, SignedReceipt, encode_receipts_notice
from node.overlay.replicas.custody import Custody, HolderState, ReplicateLimits
from node.overlay.replicas.register import PlacementRegistry


def span(limits: ReplicateLimits, receipt: Receipt, slot: int) -> tuple[int, int]:
    """Return the slot at which to validate a storage receipt, and its maximum validity period in slots.

    The signer's or forwarder's clock may be SKEW_EPOCHS ahead of ours or behind.
    """
    slack = SKEW_EPOCHS * limits.hour_slots
    at = max(slot, min(receipt.since, slot + slack))
    at = min(at, max(receipt.until - 1, at - slack))
    return at, (limits.era_hours + limits.overlap_hours) * limits.hour_slots


def is_postdated(limits: ReplicateLimits, since: int, slot: int) -> bool:
    """Return whether a receipt or deposit that starts at `since` was signed while its signer's clock was far ahead."""
    return since > slot + SKEW_EPOCHS * limits.hour_slots


def valid_receipts(limits: ReplicateLimits, custody: Custody, me: NodeId, slot: int) -> dict[NodeId, SignedReceipt]:
    """Return the receipts of a chunk's live holders that may be forwarded. One invalid receipt voids a message."""
    signers: dict[NodeId, HolderState | Custody] = {node: one for node, one in custody.holders.items() if one.live}
    return {
        node: one.signed
        for node, one in (signers | {me: custody}).items()
        if one.signed is not None and slot < one.until and not is_postdated(limits, one.since, slot)
    }


def is_second(known: HolderState, receipt: Receipt) -> bool:
    """Return whether a storage node has signed for two different replicas of a chunk in one validity period.

    A different term is allowed, because the holder may have lost its disk and been chosen again.
    """
    return known.live and known.j != receipt.j and known.until == receipt.until


def reason_to_reject(
    limits: ReplicateLimits, custody: Custody, slot: int, sender: NodeId, receipt: Receipt
) -> str | None:
    """Return why no honest node would have sent a receipt, or None. The signature is not checked.

    The registry is not consulted, because the sender's may be an era ahead of ours or behind.
    """
    deposit = custody.deposit
    holders = custody.holders
    wrong = discrepancy(receipt, deposit, *span(limits, receipt, slot))
    if wrong is not None:
        return wrong
    known = holders.get(receipt.holder)
    if known is not None:
        return "a second replica for one holder" if is_second(known, receipt) else None
    sender_state = holders.get(sender)
    if sender not in {receipt.holder, deposit.owner} and not (sender_state is not None and sender_state.live):
        return "a receipt from a node that is not a member of the chunk"
    return None


def select_new_receipts(
    limits: ReplicateLimits,
    custodies: Mapping[Digest, Custody],
    us: tuple[NodeId, Network],
    slot: int,
    sender: NodeId,
    receipts: Iterable[SignedReceipt],
) -> list[tuple[Custody, Receipt, SignedReceipt]]:
    """Return the storage receipts that add information about our chunks. Their signatures are not checked yet.

    Raises MalformedError for a receipt that no honest node would send.
    """
    me, network = us
    learned = []
    for signed in receipts:
        receipt = read_receipt(signed.packed, network)
        custody = custodies.get(receipt.chunk)
        if custody is None or receipt.holder == me:
            continue
        known = custody.holders.get(receipt.holder)
        if known is not None and known.live and known.signed.packed == signed.packed:
            continue
        wrong = reason_to_reject(limits, custody, slot, sender, receipt)
        if wrong is not None:
            raise MalformedError(wrong)
        learned.append((custody, receipt, signed))
    return learned


def is_veteran(register: PlacementRegistry, custody: Custody, sender: NodeId, receipt: Receipt) -> bool:
    """Return whether to accept a node as a holder of a chunk that was placed too long ago to check its selection.

    Holders accept that from the owner only. Otherwise one of them could copy its replica to accomplices and displace
    the rest.
    """
    deposit = custody.deposit
    return (custody.owned or sender == deposit.owner) and register.may_be_veteran(deposit, receipt.holder)


def reason_to_ignore(
    register: PlacementRegistry, custody: Custody, me: NodeId, receipt: Receipt, *, veteran: bool = False
) -> str | None:
    """Return why to ignore a receipt without blaming its sender, or None if it counts or cannot be checked yet."""
    entity = register.entity(receipt.holder)
    others = [custody.deposit.owner, *(node for node, holding in custody.holders.items() if holding.live)]
    if custody.mine >= 0:
        others.append(me)
    if any(register.entity(other) == entity for other in others if other != receipt.holder):
        return "a second replica for one entity"
    if not veteran and register.was_placed(custody.deposit, receipt) is False:
        return "a receipt from a node that was not placed"
    return None


def find_misplaced(register: PlacementRegistry, custody: Custody, me: NodeId, network: Network) -> list[NodeId]:
    """Return the provisionally accepted holders whose placement has now turned out to be invalid."""
    wrong = []
    for node, holding in custody.holders.items():
        if not holding.judged:
            receipt = read_receipt(holding.signed.packed, network)
            if reason_to_ignore(register, custody, me, receipt) is not None:
                wrong.append(node)
            holding.judged = register.was_placed(custody.deposit, receipt) is not None
    return wrong


def surplus(register: PlacementRegistry, limits: ReplicateLimits, custody: Custody, me: NodeId, now: Millis) -> bool:
    """Return whether our replica is surplus: enough recently verified nodes rank above us, by distinct replica first
    and then by placement order.

    If none of those is always on, a holder that is takes the last place, or the place of its own replica. The first one
    never releases, so members with different views cannot all do so.
    """
    deposit = custody.deposit
    fresh = now - limits.seen_ms
    held = {node: holding.j for node, holding in custody.holders.items() if holding.has_passed_since(fresh)}
    if len(held) < register.terms.copies:
        return False
    held[me] = custody.mine
    orders = [register.ranks(deposit, j) for j in range(REPLICAS)]
    last = limits.ranks_max
    ranked = sorted((orders[j].index(node) if node in orders[j] else last, j, node) for node, j in held.items())
    firsts = {j: node for _, j, node in reversed(ranked)}
    before = sorted((firsts[j] != node, rank, j, node) for rank, j, node in ranked)
    kept = [node for _, _, _, node in before[: register.terms.copies]]
    always_on = next((node for _, _, _, node in before if node in register.policy.always_on), None)
    if always_on is None or always_on in kept:
        return me not in kept
    displaced = firsts[held[always_on]] if kept[-1] in firsts.values() else kept[-1]
    return me not in {kept[0], always_on} and (me == displaced or me not in kept)


def has_lasting_copies(register: PlacementRegistry, custody: Custody, *, proved_since: int | None = None) -> bool:
    """Return whether the other nodes that stay hold as many copies of a chunk as they can, and at least one."""
    owner = custody.deposit.owner
    copies = sum(
        holding.live and not holding.misses if proved_since is None else holding.has_passed_since(proved_since)
        for node, holding in custody.holders.items()
        if register.is_lasting(owner, node)
    )
    return copies >= max(1, register.lasting_copies(owner))


def settlement(custody: Custody) -> Placed | None:
    """Return the storage node of each of a chunk's replicas in order, or None if any replica has none."""
    held = {holding.j: node for node, holding in custody.holders.items() if holding.live}
    if len(held) < REPLICAS:
        return None
    nodes = tuple(held[j] for j in range(REPLICAS))
    return Placed(custody.deposit.chunk, nodes, tuple(custody.holders[node].signed for node in nodes))


def introductions(limits: ReplicateLimits, custody: Custody, me: NodeId, slot: int) -> list[Action]:
    """Send a chunk's owner and each of its storage nodes the receipts of all other live storage nodes."""
    receipts = valid_receipts(limits, custody, me, slot)
    sends: list[Action] = []
    for member in custody.members():
        others = tuple(signed for node, signed in receipts.items() if node != member)
        if others:
            sends.append(Send(member, Channel.REPLICAS, encode_receipts_notice(others)))
    return sends


def notices(unsent: Mapping[NodeId, Sequence[SignedReceipt]]) -> list[Action]:
    """Send each node its pending receipts, in as few frames as possible."""
    return [
        Send(node, Channel.REPLICAS, encode_receipts_notice(tuple(receipts[at : at + ITEMS_MAX])))
        for node, receipts in unsent.items()
        for at in range(0, len(receipts), ITEMS_MAX)
    ]


def count_ignored(actions: Sequence[Action]) -> int:
    """Count the ignored receipts. Each is charged to its sender as a whole frame."""
    return sum(isinstance(action, Noted) and isinstance(action.fact, Uncounted) for action in actions)
