"""Encoding and decoding the protobuf messages of libp2p's gossipsub and kad-dht, with a limit on every field.

Input is untrusted: a decoder either returns a message within its limits or raises MalformedError. Unknown fields are
skipped, as protobuf requires, and are bounded by the frame size. The length prefix is left to the transport.

Two choices keep the hot path short. A published message is spliced into its frame as bytes, so it is forwarded as
received. Every author is an Ed25519 key embedded in its own peer ID, so verifying a signature needs no lookup. Strings
are declared as bytes and decoded here, because protobuf implementations treat invalid UTF-8 differently.

Source: libp2p/specs: pubsub/README.md ("Message", "Message Signing"), pubsub/gossipsub/gossipsub-v1.1.md ("Protobuf"),
gossipsub-v1.2.md, kad-dht/README.md ("RPC messages"), peer-ids/peer-ids.md ("Keys", "Peer IDs").
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from enum import IntEnum
from functools import lru_cache
from typing import Any, Final, NamedTuple

from google.protobuf.message import DecodeError

from consensus.encoding import MalformedError
from consensus.ids import NodeId
from node.overlay.protobufs import KAD, KAD_PEER, MESSAGE, RPC

SEQNO_BYTES: Final = 8
SIGNATURE_BYTES: Final = 64

_KEY_HEAD: Final = bytes.fromhex("08011220")  # protobuf: type = Ed25519, data = 32 bytes
_ID_HEAD: Final = bytes.fromhex("0024") + _KEY_HEAD  # multihash: identity, 36 bytes
_ID_BYTES: Final = len(_ID_HEAD) + 32
_SIGNATURE_HEAD: Final = b"\x2a\x40"  # field 5, 64 bytes
_SIGNED_PREFIX: Final = b"libp2p-pubsub:"
_KEY_FIELD_BYTES: Final = 2 + len(_KEY_HEAD) + 32
_PUBLISH_HEAD: Final = b"\x12"  # field 2 of an RPC


@dataclass(frozen=True, slots=True)
class RpcLimits:
    """Limits for a gossip frame."""

    frame_bytes_max: int = 1 << 20  # go-libp2p and js-libp2p also reject longer frames
    data_bytes_max: int = 1_000_000  # per message; leaves space for its header in the frame
    messages_max: int = 4096  # a frame full of messages of 250 B
    topics_max: int = 128  # subscriptions, GRAFTs, PRUNEs and IHAVEs, each; a network has five topics
    topic_bytes_max: int = 128
    ids_max: int = 8192  # total message IDs; fits a burst of 5,000, which is go-libp2p's limit
    id_bytes_max: int = 64  # ours are 46
    exchanged_max: int = 32  # peers in a PRUNE; go-libp2p and js-libp2p send 16


@dataclass(frozen=True, slots=True)
class KadLimits:
    """Limits for a DHT frame."""

    frame_bytes_max: int = 1 << 16  # 20 contacts of 4 addresses take 8 KiB
    key_bytes_max: int = 128
    value_bytes_max: int = 32_768
    time_bytes_max: int = 64  # RFC 3339
    peers_max: int = 64  # of each kind; k is 20
    addresses_max: int = 16
    address_bytes_max: int = 256  # /onion3 takes 39
    id_bytes_max: int = 64


RPC_LIMITS: Final = RpcLimits()
KAD_LIMITS: Final = KadLimits()


class Message(NamedTuple):
    """A published message in StrictSign form. Its signature has not been verified."""

    id: bytes
    """The author's peer ID ‖ seqno, 46 bytes."""
    author: NodeId
    topic: str
    data: bytes
    signature: bytes
    raw: bytes
    """The message as received, including its signature."""


class Subscription(NamedTuple):
    """A subscription to a topic, or its cancellation."""

    subscribe: bool
    topic: str


class Ihave(NamedTuple):
    """The messages that the sender can provide."""

    topic: str
    ids: tuple[bytes, ...]


class Prune(NamedTuple):
    """A notice that the sender has removed us from its mesh."""

    topic: str
    peers: tuple[bytes, ...] = ()
    """The peer IDs of other subscribers. Any signed records that came with them are discarded."""
    backoff_s: int = 0
    """Seconds to wait before the next GRAFT, 0 ≤ n < 2⁶⁴. 0 means unspecified."""


class Rpc(NamedTuple):
    """One gossip frame."""

    subscriptions: tuple[Subscription, ...] = ()
    publish: tuple[Message, ...] = ()
    ihave: tuple[Ihave, ...] = ()
    iwant: tuple[bytes, ...] = ()
    graft: tuple[str, ...] = ()
    prune: tuple[Prune, ...] = ()
    idontwant: tuple[bytes, ...] = ()


class KadType(IntEnum):
    """The type of a DHT request or response."""

    PUT_VALUE = 0
    GET_VALUE = 1
    ADD_PROVIDER = 2
    GET_PROVIDERS = 3
    FIND_NODE = 4
    PING = 5


class KadRecord(NamedTuple):
    """A key and its value."""

    key: bytes
    value: bytes
    time_received: str = ""
    """An RFC 3339 time set by the node that stored the record. It is untrusted."""


class KadPeer(NamedTuple):
    """A peer as reported by another node."""

    id: bytes
    """A libp2p peer ID. `node_id` converts it."""
    addresses: tuple[bytes, ...] = ()
    """Binary multiaddrs."""
    connection: int = 0
    """0 not connected, 1 connected, 2 can connect, 3 cannot connect."""


class KadMessage(NamedTuple):
    """One DHT frame."""

    type: KadType
    key: bytes = b""
    record: KadRecord | None = None
    closer: tuple[KadPeer, ...] = ()
    providers: tuple[KadPeer, ...] = ()


def public_key_pb(node: NodeId) -> bytes:
    """Return libp2p's 36-byte protobuf encoding of an Ed25519 public key."""
    return _KEY_HEAD + node


def peer_id(node: NodeId) -> bytes:
    """Return a node's 38-byte libp2p peer ID: the identity multihash of its encoded public key."""
    return _ID_HEAD + node


def node_id(peer: bytes) -> NodeId:
    """Return the node for a peer ID. Raises MalformedError for other key types, hashed IDs and invalid bytes."""
    if len(peer) != _ID_BYTES or not peer.startswith(_ID_HEAD):
        raise MalformedError("not the peer id of an Ed25519 key")
    return NodeId(peer[len(_ID_HEAD) :])


_NOTHING: Final[tuple[Any, ...]] = ()


def _parse(kind: Any, data: bytes, most: int) -> Any:
    if len(data) > most:
        raise MalformedError(f"{len(data)} bytes exceed the limit of {most}")
    try:
        return kind.FromString(data)
    except DecodeError as error:
        raise MalformedError("not protobuf") from error


def _capped(what: str, value: bytes, most: int) -> bytes:
    if len(value) > most:
        raise MalformedError(f"{what} of {len(value)} bytes exceeds the limit of {most}")
    return value


def _counted(what: str, items: Sequence[Any], most: int) -> Sequence[Any]:
    if len(items) > most:  # checked before any item is decoded
        raise MalformedError(f"{len(items)} {what} exceed the limit of {most}")
    return items


def _topic(raw: bytes, most: int) -> str:
    if not 0 < len(raw) <= most:
        raise MalformedError(f"a topic of {len(raw)} bytes, 1 to {most} are allowed")
    try:
        return raw.decode()
    except UnicodeDecodeError as error:
        raise MalformedError("a topic that is not UTF-8") from error


def decode_message(raw: bytes, limits: RpcLimits = RPC_LIMITS) -> Message:
    """Decode a published message. Raises MalformedError unless it satisfies StrictSign.

    That requires an author with an Ed25519 key in its peer ID, an 8-byte seqno, a topic, a 64-byte signature, and no
    key other than the author's.
    """
    parsed = _parse(MESSAGE, raw, limits.frame_bytes_max)
    sender = getattr(parsed, "from")
    seqno = parsed.seqno
    signature = parsed.signature
    key = parsed.key
    author = node_id(sender)
    if len(seqno) != SEQNO_BYTES or len(signature) != SIGNATURE_BYTES:
        raise MalformedError("a message needs a seqno of 8 bytes and a signature of 64")
    if key and key != _KEY_HEAD + author:
        raise MalformedError("a message with a key that is not its author's")
    data = _capped("data", parsed.data, limits.data_bytes_max)
    return Message(sender + seqno, author, _topic(parsed.topic, limits.topic_bytes_max), data, signature, raw)


def signed_bytes(message: Message) -> bytes:
    """Return the signed bytes: "libp2p-pubsub:" ‖ the message re-encoded without its signature and key."""
    return _signed(message.raw)


@lru_cache(maxsize=1 << 7)
def _signed(raw: bytes) -> bytes:
    parsed = MESSAGE.FromString(raw)
    parsed.ClearField("signature")
    parsed.ClearField("key")
    return _SIGNED_PREFIX + bytes(parsed.SerializeToString())


def compact(message: Message, signed: bytes) -> Message:
    """Strip any unsigned data that a relay may have added to a message. `signed` comes from `signed_bytes`."""
    extra = len(message.raw) - (len(signed) - len(_SIGNED_PREFIX)) - len(_SIGNATURE_HEAD) - SIGNATURE_BYTES
    if extra in (0, _KEY_FIELD_BYTES):  # nothing, or the author's key
        return message
    return message._replace(raw=signed[len(_SIGNED_PREFIX) :] + _SIGNATURE_HEAD + message.signature)


def sign_message(author: NodeId, seqno: int, topic: str, data: bytes, sign: Callable[[bytes], bytes]) -> Message:
    """Build a message and sign it with `sign`, the author's plain Ed25519. Raises MalformedError if over RPC_LIMITS.

    The key field is omitted because the peer ID contains the key (libp2p/specs pubsub, "Message").
    """
    if seqno >> 8 * SEQNO_BYTES:
        raise MalformedError(
            f"sequence number {seqno} does not fit {SEQNO_BYTES} bytes: set the clock to before the year 2554"
        )
    sender = peer_id(author)
    number = seqno.to_bytes(SEQNO_BYTES, "big")
    name = topic.encode(errors="surrogatepass")
    _topic(name, RPC_LIMITS.topic_bytes_max)
    _capped("data", data, RPC_LIMITS.data_bytes_max)
    body = MESSAGE(**{"from": sender, "data": data, "seqno": number, "topic": name}).SerializeToString()
    signature = sign(_SIGNED_PREFIX + body)
    raw = body + _SIGNATURE_HEAD + signature
    return Message(sender + number, author, topic, data, signature, raw)


def decode_rpc(frame: bytes, limits: RpcLimits = RPC_LIMITS) -> Rpc:
    """Decode a gossip frame and all its messages. Raises MalformedError.

    Recent short frames are cached, because the same bytes arrive from several peers.
    """
    if limits is RPC_LIMITS and len(frame) <= _SHORT_BYTES:
        return _short_rpc(frame)
    return _whole_rpc(frame, limits)


_SHORT_BYTES: Final = 1024


@lru_cache(maxsize=1 << 11)
def _short_rpc(frame: bytes) -> Rpc:
    """Decode a short frame, caching the last 2,048 (at most 8 MB)."""
    return _whole_rpc(frame, RPC_LIMITS)


def _whole_rpc(frame: bytes, limits: RpcLimits) -> Rpc:
    parsed = _parse(RPC, frame, limits.frame_bytes_max)
    publish = _counted("messages", parsed.publish, limits.messages_max)
    subscriptions = _counted("subscriptions", parsed.subscriptions, limits.topics_max)
    messages = tuple([decode_message(raw, limits) for raw in publish]) if publish else _NOTHING
    wishes = _NOTHING
    if subscriptions:
        most = limits.topic_bytes_max
        wishes = tuple([Subscription(each.subscribe, _topic(each.topic, most)) for each in subscriptions])
    if not parsed.HasField("control"):
        return Rpc(wishes, messages)
    return Rpc(wishes, messages, *_decode_control(parsed.control, limits))


def _decode_control(
    control: Any, limits: RpcLimits
) -> tuple[tuple[Ihave, ...], tuple[bytes, ...], tuple[str, ...], tuple[Prune, ...], tuple[bytes, ...]]:
    most = limits.topics_max
    longest = limits.topic_bytes_max
    room = limits.ids_max
    ihave: list[Ihave] = []
    iwant: list[bytes] = []
    idontwant: list[bytes] = []
    graft = prune = _NOTHING
    if entries := control.ihave:
        for each in _counted("IHAVEs", entries, most):
            ids = _ids(each.ids, room, limits)
            room -= len(ids)
            ihave.append(Ihave(_topic(each.topic, longest), tuple(ids)))
    if entries := control.iwant:
        for each in _counted("IWANTs", entries, most):
            ids = _ids(each.ids, room, limits)
            room -= len(ids)
            iwant.extend(ids)
    if entries := control.idontwant:
        for each in _counted("IDONTWANTs", entries, most):
            ids = _ids(each.ids, room, limits)
            room -= len(ids)
            idontwant.extend(ids)
    if entries := control.graft:
        graft = tuple([_topic(each.topic, longest) for each in _counted("GRAFTs", entries, most)])
    if entries := control.prune:
        prune = tuple([_decode_prune(each, limits) for each in _counted("PRUNEs", entries, most)])
    return tuple(ihave), tuple(iwant), graft, prune, tuple(idontwant)


def _ids(ids: Any, room: int, limits: RpcLimits) -> list[bytes]:
    if len(ids) > room:
        raise MalformedError(f"more than {limits.ids_max} message ids")
    found: list[bytes] = ids[:]
    if found and max(map(len, found)) > limits.id_bytes_max:
        raise MalformedError(f"a message id longer than {limits.id_bytes_max} bytes")
    return found


def _decode_prune(prune: Any, limits: RpcLimits) -> Prune:
    peers = _counted("exchanged peers", prune.peers, limits.exchanged_max)
    found = tuple([_capped("a peer id", each.id, limits.id_bytes_max) for each in peers])
    return Prune(_topic(prune.topic, limits.topic_bytes_max), found, prune.backoff)


def encode_publish(messages: Sequence[Message]) -> bytes:
    """Encode an RPC that only publishes. It is hand-encoded because most frames are of this kind, with one message."""
    if len(messages) == 1:
        raw = messages[0].raw
        return _PUBLISH_HEAD + _varint(len(raw)) + raw
    return b"".join([part for each in messages for part in (_PUBLISH_HEAD, _varint(len(each.raw)), each.raw)])


def _varint(value: int) -> bytes:
    if value < 0x80:
        return bytes((value,))
    return bytes((value & 0x7F | 0x80,)) + _varint(value >> 7)


def encode_rpc(rpc: Rpc, limits: RpcLimits = RPC_LIMITS) -> bytes:
    """Encode a gossip RPC, splicing in its messages unchanged. Raises MalformedError if the frame is too long."""
    out = RPC(publish=[message.raw for message in rpc.publish])
    for subscribe, topic in rpc.subscriptions:
        out.subscriptions.add(subscribe=subscribe, topic=topic.encode())
    for topic, ids in rpc.ihave:
        out.control.ihave.add(topic=topic.encode(), ids=ids)
    if rpc.iwant:
        out.control.iwant.add(ids=rpc.iwant)
    if rpc.idontwant:
        out.control.idontwant.add(ids=rpc.idontwant)
    for topic in rpc.graft:
        out.control.graft.add(topic=topic.encode())
    for topic, peers, backoff_s in rpc.prune:
        entry = out.control.prune.add(topic=topic.encode(), peers=[{"id": peer} for peer in peers])
        if backoff_s:
            entry.backoff = backoff_s
    return _capped("a frame", out.SerializeToString(), limits.frame_bytes_max)


def decode_kad(frame: bytes, limits: KadLimits = KAD_LIMITS) -> KadMessage:
    """Decode a DHT frame. Raises MalformedError."""
    if limits is KAD_LIMITS and (usual := _usual_kad(frame)) is not None:
        return usual
    parsed = _parse(KAD, frame, limits.frame_bytes_max)
    kind = parsed.type
    if not 0 <= kind <= KadType.PING:
        raise MalformedError(f"unknown DHT message type {kind}")
    return KadMessage(
        _KINDS[kind],
        _capped("a key", parsed.key, limits.key_bytes_max),
        _decode_record(parsed.record, limits) if parsed.HasField("record") else None,
        _decode_peers(parsed.closer, limits),
        _decode_peers(parsed.providers, limits),
    )


def _usual_kad(frame: bytes) -> KadMessage | None:
    """Decode a frame with only a type, a key and closer peers, in that order and each under 128 bytes, or return None.

    All requests and most responses have this form. This fast path takes a quarter of the time, because the same peers
    recur and each is decoded once. All other encodings, including invalid ones, are left to protobuf.
    """
    end = len(frame)
    if not 4 <= end <= _USUAL_MAX or frame[0] != 0x08 or frame[1] >= len(_KINDS) or frame[2] != 0x12 or frame[3] > 0x7F:
        return None
    begin = at = 4 + frame[3]
    closer = []
    try:
        while at < end:
            size = frame[at + 1]
            if frame[at] != 0x42 or size > 0x7F:
                return None
            start = at + 2
            at = start + size
            closer.append(_short_peer(frame[start:at]))
    except (IndexError, DecodeError, MalformedError):
        return None
    if at != end or len(closer) > KAD_LIMITS.peers_max:
        return None
    return _new(KadMessage, (_KINDS[frame[1]], frame[4:begin], None, tuple(closer), _NOTHING))


_USUAL_MAX: Final = 4 + 0x7F + KAD_LIMITS.peers_max * (2 + 0x7F)
_new: Final = tuple.__new__  # a NamedTuple's own constructor takes twice as long


@lru_cache(maxsize=1 << 14)
def _short_peer(raw: bytes) -> KadPeer:
    """Decode a peer of under 128 bytes, caching the last 16,384 (at most 8 MB)."""
    return _decode_peer(KAD_PEER.FromString(raw), KAD_LIMITS)


_KINDS: Final = tuple(KadType)


def _decode_record(record: Any, limits: KadLimits) -> KadRecord:
    try:
        time = _capped("a time", record.time, limits.time_bytes_max).decode()
    except UnicodeDecodeError as error:
        raise MalformedError("a time that is not UTF-8") from error
    key = _capped("a record's key", record.key, limits.key_bytes_max)
    return KadRecord(key, _capped("a value", record.value, limits.value_bytes_max), time)


def _decode_peers(peers: Sequence[Any], limits: KadLimits) -> tuple[KadPeer, ...]:
    if not peers:
        return _NOTHING
    return tuple([_decode_peer(peer, limits) for peer in _counted("peers", peers, limits.peers_max)])


def _decode_peer(peer: Any, limits: KadLimits) -> KadPeer:
    addresses = tuple(_counted("addresses", peer.addresses, limits.addresses_max))
    if addresses and max(map(len, addresses)) > limits.address_bytes_max:
        raise MalformedError(f"an address longer than {limits.address_bytes_max} bytes")
    connection = peer.connection
    if not 0 <= connection <= 3:
        raise MalformedError(f"unknown connection type {connection}")
    return KadPeer(_capped("a peer id", peer.id, limits.id_bytes_max), addresses, connection)


def encode_kad(message: KadMessage, limits: KadLimits = KAD_LIMITS) -> bytes:
    """Encode a DHT message. Raises MalformedError if it exceeds the frame limit.

    An empty key and a connection type of 0 are omitted, as in proto3. The message type is always written, because
    js-libp2p relies on it.
    """
    out = KAD(type=message.type)
    if message.key:
        out.key = message.key
    if message.record is not None:
        out.record.key = message.record.key
        out.record.value = message.record.value
        if message.record.time_received:
            out.record.time = message.record.time_received.encode()
    for peers, entries in ((message.closer, out.closer), (message.providers, out.providers)):
        for peer in peers:
            entry = entries.add(id=peer.id, addresses=peer.addresses)
            if peer.connection:
                entry.connection = peer.connection
    return _capped("a frame", out.SerializeToString(), limits.frame_bytes_max)
