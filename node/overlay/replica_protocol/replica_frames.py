"""The frames of `Channel.REPLICAS`: canonical CBOR arrays [version, kind, …] with every field bounded.

    offer ── reply      (an exchange)    the placing node asks a candidate to store a replica
    told                                 receipts, sent to a chunk's members
    undone · released                    a transfer has failed; a replica has been deleted
    asked ── shown                       a challenge on several replicas; the segments, in one or more frames
    missing ── reply    (an exchange)    a holder notifies the owner that another holder is gone
    revoked                              the owner notifies the holders that one of them served corrupt data
    lease                                holders compare their records of an absent owner's lease

A challenge is kind 11, which names its segments. Earlier releases only know kinds 5 and 9, in which a seed or nonce
selects 32 segments of each replica. Both are answered, and such nodes are sent kind 9. `read` enforces all bounds, so
callers need not check again.

Receipts and deposits stay encoded here, and consensus/replicas/deposits decodes them.
"""

from collections.abc import Callable
from enum import IntEnum
from typing import Final, NamedTuple, TypeAlias

from consensus.encoding import MalformedError, Value, decode, encode
from consensus.ids import Digest, NodeId
from consensus.merkle import SEGMENT
from consensus.replicas.deposits import CHALLENGED, DEPOSIT_BYTES_MAX, RECEIPT_BYTES_MAX, Segment
from consensus.replicas.placement import MEMBERS_MAX, REPLICAS

VERSION: Final = 1
FRAME_BYTES_MAX: Final = 192 * 1024
"""Enough for 8 segments with their proofs, and below the 256 KiB that a stream may have in flight."""
ITEMS_MAX: Final = 64
"""The maximum replicas per challenge, and receipts per notice."""
_PROOF_MAX: Final = 12
_ASKED = bytes((0x85, VERSION, 9))
_SHOWN = bytes((0x84, VERSION, 6))
_ITEM = b"\x82\x58\x20"
_TRIPLE = b"\x83"
_DIGEST = b"\x58\x20"


class OfferAnswer(IntEnum):
    """A candidate's reply to an offer, or an owner's reply to a missing-holder notice."""

    YES = 0
    FULL = 1
    BUSY = 2
    HELD = 3
    NOT_PLACED = 4
    SAME_ENTITY = 5
    UNKNOWN = 6
    """The candidate does not yet know the slot's seed, or the registry needed to check the holders' placement."""
    LATE = 7
    """By the candidate's clock, the deposit is too old for a first holder."""
    EARLY = 8
    """By the candidate's clock, the deposit's slot is in the future."""
    OTHER_SEED = 9
    """The candidate's chain has a different seed for that slot."""
    EXCLUDED = 10
    """The voters have excluded the owner."""
    LIMITED = 11
    """The candidate's volunteer has limited or refused the owner."""
    NOT_CONTRIBUTING = 12
    """The allowance of the owners that are neither admitted nor contributing is used up."""


SPACE_REFUSALS: Final = frozenset(
    {OfferAnswer.FULL, OfferAnswer.EXCLUDED, OfferAnswer.LIMITED, OfferAnswer.NOT_CONTRIBUTING}
)
"""The answers that deny an owner space. Releases up to 0.4.0 can decode only FULL."""


class SignedReceipt(NamedTuple):
    """An encoded receipt and its holder's signature."""

    packed: bytes
    signature: bytes


class ReplicaOffer(NamedTuple):
    """A request to store replica `j` of a chunk, with the owner's signed deposit and the other holders' receipts."""

    deposit: bytes
    signature: bytes
    j: int
    holders: tuple[SignedReceipt, ...]


class ReplicaReply(NamedTuple):
    """The reply to an offer or a missing-holder notice."""

    answer: OfferAnswer


class ReceiptsNotice(NamedTuple):
    """A notice of new or renewed receipts, in which nodes confirm that they store a replica."""

    receipts: tuple[SignedReceipt, ...]


class CopyUndone(NamedTuple):
    """A notice that an accepted replica could not be fetched or did not match the owner's commitment."""

    chunk: Digest
    j: int


class SegmentsAsked(NamedTuple):
    """A challenge: its epoch, the receipts being challenged, and the nonce that selects their segments."""

    epoch: int
    items: tuple[tuple[Digest, Digest], ...]
    """Pairs of chunk and receipt ID."""
    nonce: Digest | None
    """The challenger's unpredictable nonce. None means the epoch's seed, as used by earlier releases."""


class SampleRequest(NamedTuple):
    """A challenge that names its segments."""

    epoch: int
    items: tuple[tuple[Digest, Digest, tuple[int, ...]], ...]
    """For each replica: the chunk, the receipt ID, and 1 to CHALLENGED segment numbers in ascending order."""


class SegmentsShown(NamedTuple):
    """A response to a storage challenge: some or all of the requested replica segments, by chunk."""

    epoch: int
    items: tuple[tuple[Digest, tuple[Segment, ...]], ...]


class HolderMissing(NamedTuple):
    """A request to the owner to re-encode the replica of a holder that has been failing challenges for too long."""

    chunk: Digest
    holder: NodeId


class ReplicaReleased(NamedTuple):
    """A notice that the sender does not hold, or no longer holds, a replica of this chunk."""

    chunk: Digest


class HolderRevoked(NamedTuple):
    """The owner's notice that a holder has served corrupt data and must not be counted."""

    chunk: Digest
    holder: NodeId


class LeaseNotice(NamedTuple):
    """A holder's record of an owner's lease in `epoch`. `chunk` is one that sender and recipient both hold."""

    owner: NodeId
    chunk: Digest
    epoch: int
    renewed: int
    age: int
    is_reclaimed: bool
    is_request: bool
    """Whether the recipient should answer with its own record."""


ReplicaFrame: TypeAlias = (
    ReplicaOffer
    | ReplicaReply
    | ReceiptsNotice
    | CopyUndone
    | SegmentsAsked
    | SampleRequest
    | SegmentsShown
    | HolderMissing
    | ReplicaReleased
    | HolderRevoked
    | LeaseNotice
)


def read(data: bytes) -> ReplicaFrame:
    """Decode a frame. Raises MalformedError."""
    if len(data) > FRAME_BYTES_MAX:
        raise MalformedError(f"a replication message of {len(data)} bytes exceeds the limit of {FRAME_BYTES_MAX}")
    value = decode(data)
    if not isinstance(value, list) or len(value) < 2 or type(value[0]) is not int or type(value[1]) is not int:
        raise MalformedError("a peer sent a replica frame without a version")
    version, kind, *fields = value
    if version != VERSION:
        raise MalformedError("a replication message has an unsupported version")
    if kind not in _READERS:
        raise MalformedError("a replication message is of an unknown kind")
    count, reader = _READERS[kind]
    if len(fields) != count:
        raise MalformedError("a replication message has the wrong number of fields for its kind")
    return reader(fields)


def offer(frame: ReplicaOffer) -> bytes:
    """Encode a request to store a replica."""
    return encode([VERSION, 1, frame.deposit, frame.signature, frame.j, [list(holder) for holder in frame.holders]])


def reply(answer: OfferAnswer) -> bytes:
    """Encode the reply to a replica offer or to a report of a missing storage node."""
    return _REPLIES[answer]


def encode_receipts_notice(receipts: tuple[SignedReceipt, ...]) -> bytes:
    """Encode a notice of at most ITEMS_MAX receipts."""
    return encode([VERSION, 3, [list(receipt) for receipt in receipts]])


def encode_transfer_failed(chunk: Digest, j: int) -> bytes:
    """Encode the notice that a transfer has failed."""
    return encode([VERSION, 4, chunk, j])


def encode_challenge(epoch: int, nonce: Digest, items: list[tuple[Digest, Digest]]) -> bytes:
    """Encode a challenge on at most ITEMS_MAX (chunk, receipt ID) pairs. The nonce selects the segments."""
    parts = [_ASKED, encode(epoch), _DIGEST, nonce, _array(len(items))]
    for chunk, receipt in items:
        parts += (_ITEM, chunk, _DIGEST, receipt)
    return b"".join(parts)


def encode_sample_request(request: SampleRequest) -> bytes:
    """Encode a challenge on named segments of at most ITEMS_MAX replicas."""
    return encode([VERSION, 11, request.epoch, [[chunk, name, [*indexes]] for chunk, name, indexes in request.items]])


def encode_segments(epoch: int, items: list[tuple[Digest, tuple[Segment, ...]]]) -> bytes:
    """Encode a challenge response, also by hand. The caller must keep it below FRAME_BYTES_MAX."""
    parts = [_SHOWN, encode(epoch), _array(len(items))]
    for chunk, segments in items:
        parts += (_ITEM, chunk, _array(len(segments)))
        for number, data, proof in segments:
            parts += (_TRIPLE, encode(number), encode(data), _array(len(proof)))
            for sibling in proof:
                parts += (_DIGEST, sibling)
    return b"".join(parts)


def _array(count: int) -> bytes:
    """Return the CBOR header of an array of at most 255 items."""
    return bytes((0x80 | count,)) if count < 24 else bytes((0x98, count))


def encode_holder_missing(chunk: Digest, holder: NodeId) -> bytes:
    """Encode the notice that a holder is gone."""
    return encode([VERSION, 7, chunk, holder])


def encode_released(chunk: Digest) -> bytes:
    """Encode the notice that a replica has been released."""
    return encode([VERSION, 8, chunk])


def encode_revoked(chunk: Digest, holder: NodeId) -> bytes:
    """Encode the notice that a holder has served corrupt data."""
    return encode([VERSION, 10, chunk, holder])


def encode_lease_notice(notice: LeaseNotice) -> bytes:
    """Encode a holder's record of a lease."""
    return encode([VERSION, 20, *notice])


def _bytes(value: Value, size: int) -> bytes:
    if type(value) is not bytes or len(value) != size:
        raise MalformedError(f"a replication message field must be exactly {size} bytes")
    return value


def _at_most(value: Value, most: int) -> bytes:
    if type(value) is not bytes or len(value) > most:
        raise MalformedError(f"a replication message field must be at most {most} bytes")
    return value


def _number(value: Value, most: int) -> int:
    if type(value) is not int or not 0 <= value <= most:
        raise MalformedError(f"a replication message field must be a number from 0 to {most}")
    return value


def _items(value: Value, most: int, width: int) -> list[list[Value]]:
    """Validate a list of at most `most` arrays with `width` items each."""
    if not isinstance(value, list) or len(value) > most:
        raise MalformedError(f"a replication message field must be an array of at most {most} items")
    items: list[list[Value]] = []
    for item in value:
        if not isinstance(item, list) or len(item) != width:
            raise MalformedError(f"an item in a replication message must be an array of {width} fields")
        items.append(item)
    return items


def _receipts(value: Value, most: int) -> tuple[SignedReceipt, ...]:
    return tuple(
        SignedReceipt(_at_most(packed, RECEIPT_BYTES_MAX), _bytes(signature, 64))
        for packed, signature in _items(value, most, 2)
    )


def _read_offer(fields: list[Value]) -> ReplicaFrame:
    deposit, signature, j, holders = fields
    return ReplicaOffer(
        _at_most(deposit, DEPOSIT_BYTES_MAX),
        _bytes(signature, 64),
        _number(j, REPLICAS - 1),
        _receipts(holders, MEMBERS_MAX),
    )


def _read_reply(fields: list[Value]) -> ReplicaFrame:
    return ReplicaReply(OfferAnswer(_number(fields[0], len(OfferAnswer) - 1)))


def _read_receipts_notice(fields: list[Value]) -> ReplicaFrame:
    receipts = _receipts(fields[0], ITEMS_MAX)
    if not receipts:
        raise MalformedError("a notice of storage receipts is empty")
    return ReceiptsNotice(receipts)


def _read_undone(fields: list[Value]) -> ReplicaFrame:
    return CopyUndone(Digest(_bytes(fields[0], 32)), _number(fields[1], REPLICAS - 1))


def _read_asked(fields: list[Value]) -> ReplicaFrame:
    epoch, nonce, listed = fields
    return _asked(epoch, listed, Digest(_bytes(nonce, 32)))


def _read_asked_by_seed(fields: list[Value]) -> ReplicaFrame:
    epoch, listed = fields
    return _asked(epoch, listed, None)


def _asked(epoch: Value, listed: Value, nonce: Digest | None) -> ReplicaFrame:
    items = tuple(
        (Digest(_bytes(chunk, 32)), Digest(_bytes(receipt, 32))) for chunk, receipt in _items(listed, ITEMS_MAX, 2)
    )
    if not items or len({chunk for chunk, _ in items}) != len(items):
        raise MalformedError("a storage challenge is empty or repeats a chunk")
    return SegmentsAsked(_number(epoch, (1 << 64) - 1), items, nonce)


def _read_sample_request(fields: list[Value]) -> ReplicaFrame:
    items = []
    for chunk, receipt, listed in _items(fields[1], ITEMS_MAX, 3):
        if not isinstance(listed, list) or not 1 <= len(listed) <= CHALLENGED:
            raise MalformedError(f"a storage challenge must name 1 to {CHALLENGED} segments of a replica")
        indexes = tuple(_number(index, (1 << 32) - 1) for index in listed)
        if [*indexes] != sorted({*indexes}):
            raise MalformedError("a storage challenge must name its segments in ascending order")
        items.append((Digest(_bytes(chunk, 32)), Digest(_bytes(receipt, 32)), indexes))
    if not items or len({chunk for chunk, _, _ in items}) != len(items):
        raise MalformedError("a storage challenge is empty or repeats a chunk")
    return SampleRequest(_number(fields[0], (1 << 64) - 1), tuple(items))


def _read_shown(fields: list[Value]) -> ReplicaFrame:
    items = []
    for chunk, segments in _items(fields[1], ITEMS_MAX, 2):
        parts = []
        for index, data, proof in _items(segments, CHALLENGED, 3):
            if not isinstance(proof, list) or len(proof) > _PROOF_MAX:
                raise MalformedError("a response to a storage challenge has a malformed Merkle proof")
            siblings = tuple(_bytes(sibling, 32) for sibling in proof)
            parts.append(Segment(_number(index, (1 << 32) - 1), _at_most(data, SEGMENT), siblings))
        if not parts:
            raise MalformedError("a response to a storage challenge has no segments for a chunk")
        items.append((Digest(_bytes(chunk, 32)), tuple(parts)))
    if not items or len({chunk for chunk, _ in items}) != len(items):
        raise MalformedError("a response to a storage challenge is empty or repeats a chunk")
    return SegmentsShown(_number(fields[0], (1 << 64) - 1), tuple(items))


def _read_missing(fields: list[Value]) -> ReplicaFrame:
    return HolderMissing(Digest(_bytes(fields[0], 32)), NodeId(_bytes(fields[1], 32)))


def _read_released(fields: list[Value]) -> ReplicaFrame:
    return ReplicaReleased(Digest(_bytes(fields[0], 32)))


def _read_revoked(fields: list[Value]) -> ReplicaFrame:
    return HolderRevoked(Digest(_bytes(fields[0], 32)), NodeId(_bytes(fields[1], 32)))


def _read_lease_notice(fields: list[Value]) -> ReplicaFrame:
    owner, chunk, *numbers, is_reclaimed, is_request = fields
    if not isinstance(is_reclaimed, bool) or not isinstance(is_request, bool):
        raise MalformedError("the flags of a lease notice must be true or false")
    epoch, renewed, age = (_number(number, (1 << 64) - 1) for number in numbers)
    return LeaseNotice(
        NodeId(_bytes(owner, 32)), Digest(_bytes(chunk, 32)), epoch, renewed, age, is_reclaimed, is_request
    )


_READERS: Final[dict[int, tuple[int, Callable[[list[Value]], ReplicaFrame]]]] = {
    1: (4, _read_offer),
    2: (1, _read_reply),
    3: (1, _read_receipts_notice),
    4: (2, _read_undone),
    5: (2, _read_asked_by_seed),
    6: (2, _read_shown),
    7: (2, _read_missing),
    8: (1, _read_released),
    9: (3, _read_asked),
    10: (2, _read_revoked),
    11: (2, _read_sample_request),
    20: (7, _read_lease_notice),
}
_REPLIES: Final = {answer: encode([VERSION, 2, int(answer)]) for answer in OfferAnswer}
