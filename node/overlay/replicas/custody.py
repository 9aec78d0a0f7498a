"""A node's record of each chunk that it owns or holds (a "custody"), and the rows in which it is stored.

Source: docs/internals/protocol.md §4, docs/internals/architecture.md.
"""

import re
from collections.abc import Iterable
from functools import cache
from typing import Final, NamedTuple, Protocol

from consensus.encoding import MalformedError, Value, decode, encode
from consensus.ids import Digest, Millis, Network, NodeId
from consensus.replicas import deposits
from consensus.replicas.placement import REPLICAS
from consensus.replicas.terms import COPIES_MAX
from consensus.signing import digest
from node.overlay.machine import Persist, Verify
from node.overlay.replica_protocol.host_messages import Place
from node.overlay.replica_protocol.limits import ReplicateLimits as ReplicateLimits  # noqa: PLC0414
from node.overlay.replica_protocol.replica_frames import SignedReceipt

TABLE: Final = "replicas"
"""The table for per-chunk rows: ("at", chunk) is a custody, ("in", chunk) an incoming transfer, and ("barred", chunk,
node) a holder that served corrupt data. ("rebuilt", chunk) marks a custody that was rebuilt from its deposit file.
"""


class Signs(Protocol):
    """The node's identity key, such as a consensus.signing.KeyPair."""

    def sign(self, name: str, network: Network, message: bytes) -> bytes:
        """Sign a message in the domain `name`."""


def _name(network: Network, signed: SignedReceipt) -> Digest:
    """Return `receipt_id(receipt)` without re-encoding the receipt, which would double the cost of loading a chunk."""
    return digest("receipt", network, signed.packed)


class HolderState:
    """The local view of another storage node that holds a replica of a chunk."""

    __slots__ = (
        "j",
        "judged",
        "live",
        "misses",
        "network",
        "passed",
        "recall",
        "signed",
        "silent",
        "since",
        "until",
        "watched",
    )

    def __init__(self, receipt: deposits.Receipt, signed: SignedReceipt, now: Millis, *, live: bool) -> None:
        self.j = receipt.j
        self.renew(receipt, signed)
        self.live = live
        """Whether it counts as one of the copies. If not, it must first pass a challenge."""
        self.watched = now
        """The start of our uninterrupted monitoring of it."""
        self.passed = now
        self.misses = 0
        self.silent: Millis | None = None
        """When its current run of missed challenges began, or None if it has missed none since it last passed."""
        self.recall = not live
        """Whether to challenge it in the next round, because it is new or back, or we want to rely on it."""
        self.judged = True
        """Whether its placement has been checked. False while the required registry is unknown."""

    @property
    def name(self) -> Digest:
        """The ID of its receipt. Only challenges need it, so it is not computed when a record is loaded."""
        return _name(self.network, self.signed)

    def has_passed_since(self, moment: int) -> bool:
        """Return whether the node is a holder and passed our challenge since `moment`, ignoring restart grace."""
        return self.live and self.passed > self.watched and self.passed >= moment

    def recall_silence(self, passed: Millis, silent: Millis) -> None:
        """Restore the times of a run of missed challenges from before a restart."""
        self.passed, self.silent, self.misses = min(passed, self.watched), min(silent, self.watched), 1

    def renew(self, receipt: deposits.Receipt, signed: SignedReceipt) -> None:
        """Set the receipt that the node signed for its replica."""
        self.network = receipt.network
        self.since = receipt.since
        self.until = receipt.until
        self.signed = signed


class Custody:
    """One node's record of a chunk it owns or stores: the owner's deposit, the storage nodes and their receipts."""

    __slots__ = (
        "asked",
        "before",
        "copying",
        "deposit",
        "holders",
        "left",
        "mine",
        "name",
        "owned",
        "owner_until",
        "packed",
        "placing_until",
        "ring",
        "signature",
        "signed",
        "since",
        "until",
        "vacant",
        "watched_since",
    )

    def __init__(self, deposit: deposits.Deposit, packed: bytes, signature: bytes, *, owned: bool) -> None:
        self.deposit = deposit
        self.packed = packed
        self.signature = signature
        self.owned = owned
        self.mine = -1
        """The index of the replica that we hold, or −1 for none."""
        self.signed: SignedReceipt | None = None
        self.name = self.before = Digest(b"")
        """The IDs of our current and previous receipts."""
        self.since = self.until = 0
        self.holders: dict[NodeId, HolderState] = {}
        """The other holders."""
        self.ring: tuple[NodeId, ...] = ()
        """The live holders including this node, sorted, for assigning repairs."""
        self.vacant: list[NodeId] = []
        """Holders that have been given up and not yet replaced."""
        self.left: dict[NodeId, None] = {}
        """Nodes that recently released a replica, and so are asked last. Not persisted."""
        self.owner_until = Millis(0)
        """The owner has promised to repair the chunk by this time."""
        self.placing_until = Millis(0)
        """Until then a new holder leaves the initial placement to the owner, as it does not know the others yet."""
        self.copying: dict[int, NodeId] = {}
        """The node that is fetching each replica from us."""
        self.asked: dict[NodeId, int] = {}
        """The epoch in which each member last challenged us."""
        self.watched_since = Millis(0)

    def pass_over(self, node: NodeId, most: int) -> None:
        """Move a node to the end of the candidates for storing this chunk, remembering at most `most` such nodes."""
        self.left[node] = None
        while len(self.left) > most:
            del self.left[next(iter(self.left))]

    def reopens(self, order: Place, *, is_postdated: bool) -> bool:
        """Return whether `order` is a newer request to place this chunk of ours, which no node stores yet.

        `is_postdated` says that the deposit was signed while the clock was far ahead, so that its slot is the later.
        """
        deposit = self.deposit
        same = (order.size, order.roots) == (self.deposit.size, self.deposit.roots)
        return self.owned and not self.ring and same and (is_postdated or order.opened > deposit.opened)

    def commit(self, deposit: deposits.Deposit, packed: bytes, signature: bytes) -> None:
        """Replace a signed storage request (deposit) that no node accepted with a later one for the same replicas."""
        self.deposit = deposit
        self.packed = packed
        self.signature = signature

    def take_receipt(self, receipt: deposits.Receipt, signed: SignedReceipt) -> None:
        """Set the receipt that this node signed for its own replica of the chunk."""
        name = _name(receipt.network, signed)
        self.before = self.name or name
        self.mine, self.name, self.signed = receipt.j, name, signed
        self.since, self.until = receipt.since, receipt.until

    def update_ring(self, me: NodeId) -> None:
        """Recompute `ring`, the sorted IDs of the chunk's live storage nodes, after any change to them."""
        live = [node for node, holding in self.holders.items() if holding.live]
        if self.mine >= 0:
            live.append(me)
        self.ring = tuple(sorted(live))

    def recall_holders(self) -> None:
        """Have every live holder challenged for this chunk in the next round."""
        for holding in self.holders.values():
            holding.recall |= holding.live

    def missing_replicas(self) -> list[int]:
        """Return the indexes of the replicas that have no other live holder, in order."""
        held = {holding.j for holding in self.holders.values() if holding.live}
        return [j for j in range(REPLICAS) if j not in held]

    def replicas_to_place(self, copies: int) -> list[int]:
        """Return the replicas that the owner places next to reach `copies`: the missing ones, or else the rarest."""
        held = [holding.j for holding in self.holders.values() if holding.live]
        return self.missing_replicas() or sorted(range(REPLICAS), key=held.count)[: max(0, copies - len(held))]

    def members(self) -> Iterable[NodeId]:
        """Yield the other nodes that own or store the chunk, starting with the owner."""
        if not self.owned:
            yield self.deposit.owner
        yield from self.holders

    def persist(self) -> Persist:
        """Return the action that saves this chunk record."""
        return Persist(TABLE, ("at", self.deposit.chunk), self._row())

    def _row(self) -> bytes:
        holders: list[Value] = [
            [*holding.signed, holding.live, *((holding.passed, holding.silent) if holding.misses else ())]
            for holding in self.holders.values()
        ]
        own: Value = None if self.signed is None else self.signed
        copying: list[Value] = [[j, node] for j, node in self.copying.items()]
        return encode([1, self.packed, self.signature, self.owned, own, holders, copying])


StoredHolder = tuple[deposits.Receipt, SignedReceipt, bool, tuple[Millis, Millis] | None]
"""A holder's receipt, whether it is live, and if it is failing, its last pass and first miss."""


class CustodyRow(NamedTuple):
    """A node's stored record of one chunk, decoded."""

    deposit: deposits.Deposit
    packed: bytes
    signature: bytes
    owned: bool
    own: tuple[deposits.Receipt, SignedReceipt] | None
    holders: tuple[StoredHolder, ...]
    copying: tuple[tuple[int, NodeId], ...]

    def restore(self, me: NodeId, now: Millis) -> Custody:
        """Rebuild the in-memory chunk record from this row."""
        custody = Custody(self.deposit, self.packed, self.signature, owned=self.owned)
        if self.own is not None:
            custody.take_receipt(*self.own)
        for receipt, signed, live, silence in self.holders:
            holding = custody.holders[receipt.holder] = HolderState(receipt, signed, now, live=live)
            if silence is not None:
                holding.recall_silence(*silence)
        custody.copying.update(self.copying)
        custody.update_ring(me)
        return custody


@cache
def _usual_row() -> re.Pattern[bytes]:
    """Return the pattern of a record without a transfer, whose other holders are all live and answering."""

    def signed(head: bytes, sizes: range) -> bytes:
        bodies = b"|".join(b"%b.{%d}" % (re.escape(bytes((size % 256,))), size) for size in sizes)
        return rb"%b(%b)\x58\x40(.{64})" % (head, bodies)

    deposit, receipt = signed(rb"\x59\x01", range(288, 304)), signed(rb"\x58", range(224, 256))
    holders = (rb"(?:\x83%b\xf5)?" % receipt) * COPIES_MAX
    return re.compile(rb"\x87\x01%b([\xf4\xf5])(?:\xf6|\x82%b)(.)%b\x80" % (deposit, receipt, holders), re.DOTALL)


def decode_row(data: bytes) -> Value:
    """Return or raise what `decode` does, but faster for a usual chunk record, which a restore reads a dozen times."""
    if (match := _usual_row().fullmatch(data)) is None:
        return decode(data)
    deposit, signature, owned, receipt, signed, head, *rest = match.groups()
    # Each deposit and receipt is matched together with the last byte of its length.
    holders: list[Value] = [[rest[at][1:], rest[at + 1], True] for at in range(0, len(rest), 2) if rest[at]]
    if head[0] != 0x80 + len(holders):
        return decode(data)
    return [1, deposit[1:], signature, owned == b"\xf5", [receipt[1:], signed] if receipt else None, holders, []]


def read_row(data: bytes, network: Network, *, with_others: bool = True) -> CustodyRow:
    """Decode the stored record of a chunk that this node owns or holds. Raises MalformedError if it is damaged."""
    match decode_row(data):
        case [1, bytes(packed), bytes(signature), bool(owned), own, list(holders), list(copying)]:
            pass
        case _:
            raise MalformedError("a chunk's stored replication record is invalid")
    mine = None
    match own:
        case [bytes(receipt), bytes(signed)]:
            mine = (deposits.read_receipt(receipt, network), SignedReceipt(receipt, signed))
        case None:
            pass
        case _:
            raise MalformedError("this node's receipt in a chunk's stored replication record is invalid")
    others = _read_holders(holders, network) if with_others else []
    fetching = []
    for item in copying:
        match item:
            case [int(j), bytes(node)]:
                fetching.append((j, NodeId(node)))
            case _:
                raise MalformedError("an outgoing transfer in a chunk's stored replication record is invalid")
    deposit = deposits.read_deposit(packed, network)
    return CustodyRow(deposit, packed, signature, owned, mine, tuple(others), tuple(fetching))


def _read_holders(holders: list[Value], network: Network) -> list[StoredHolder]:
    others: list[StoredHolder] = []
    for item in holders:
        match item:
            case [bytes(receipt), bytes(signed), bool(live)]:
                others.append((deposits.read_receipt(receipt, network), SignedReceipt(receipt, signed), live, None))
            case [bytes(receipt), bytes(signed), bool(live), int(passed), int(silent)]:
                silence = Millis(passed), Millis(silent)
                others.append((deposits.read_receipt(receipt, network), SignedReceipt(receipt, signed), live, silence))
            case _:
                raise MalformedError("a storage node's entry in a chunk's stored replication record is invalid")
    return others


def live_holders(data: bytes) -> int:
    """Count the live storage nodes in a chunk's stored record, including this node. Raises MalformedError."""
    match decode_row(data):
        case [1, bytes(), bytes(), bool(), own, list(holders), list()]:
            live = [item for item in holders if isinstance(item, list) and item[2:3] == [True]]
            return len(live) + (own is not None)
        case _:
            raise MalformedError("a chunk's stored replication record is invalid")


def holder_replicas(data: bytes, network: Network) -> list[tuple[NodeId, int, bool]]:
    """Return each other holder in a stored record, its replica and whether it is live. Raises MalformedError."""
    match decode_row(data):
        case [1, bytes(), bytes(), bool(), _, list(holders), list()]:
            return [(receipt.holder, receipt.j, live) for receipt, _, live, _ in _read_holders(holders, network)]
        case _:
            raise MalformedError("a chunk's stored replication record is invalid")


def incoming_row(packed: bytes, signature: bytes, j: int, leader: NodeId) -> bytes:
    """Encode the stored record of an incoming replica transfer."""
    return encode([1, packed, signature, j, leader])


def read_incoming(data: bytes, network: Network) -> tuple[deposits.Deposit, bytes, bytes, int, NodeId]:
    """Decode a transfer row: deposit, its encoding, signature, replica index and sender. Raises MalformedError."""
    match decode(data):
        case [1, bytes(packed), bytes(signature), int(j), bytes(leader)]:
            return deposits.read_deposit(packed, network), packed, signature, j, NodeId(leader)
        case _:
            raise MalformedError("the stored record of an incoming replica transfer is invalid")


def encode_deposit_file(custody: Custody) -> bytes:
    """Encode the file beside a replica from which its record can be rebuilt."""
    receipts: list[Value] = [holding.signed for holding in custody.holders.values()]
    return encode([1, custody.packed, custody.signature, receipts])


def read_deposit_file(data: bytes, network: Network, verify: Verify, now: Millis) -> Custody:
    """Rebuild a record, without our receipt. Other holders count once they pass a challenge. Raises MalformedError."""
    match decode(data):
        case [1, bytes(packed), bytes(signature), list(receipts)]:
            deposit = deposits.read_deposit(packed, network)
        case _:
            raise MalformedError("a replica's deposit file is invalid")
    if not verify(deposit.owner, signature, deposits.signable(deposit)):
        raise MalformedError("a replica's deposit file has an invalid signature")
    custody = Custody(deposit, packed, signature, owned=False)
    for item in receipts:
        match item:
            case [bytes(body), bytes(signed)]:
                receipt = deposits.read_receipt(body, network)
                if receipt.chunk == deposit.chunk and verify(receipt.holder, signed, deposits.signable(receipt)):
                    custody.holders[receipt.holder] = HolderState(receipt, SignedReceipt(body, signed), now, live=False)
            case _:
                pass
    return custody
