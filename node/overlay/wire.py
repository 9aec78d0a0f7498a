"""Encoding and decoding the protobuf messages of libp2p's gossipsub, with a limit on every field.

Input is untrusted: a decoder either returns a message within its limits or raises MalformedError. A frame is malformed
only if it is not protobuf. What is legal in libp2p but beyond a limit, or of no use here, is skipped, and is bounded by
the frame size. The length prefix is left to the transport.

Two choices keep the hot path short. A published message is spliced into its frame as bytes, so it is forwarded as
received. Every author is an Ed25519 key embedded in its own peer ID, so verifying a signature needs no lookup. Strings
are declared as bytes and decoded here, because protobuf implementations treat invalid UTF-8 differently.

Source: libp2p/specs: pubsub/README.md ("Message", "Message Signing"), pubsub/gossipsub/gossipsub-v1.1.md ("Protobuf"),
gossipsub-v1.2.md, peer-ids/peer-ids.md ("Keys", "Peer IDs").
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import lru_cache
from typing import Any, Final, NamedTuple

from consensus.encoding import MalformedError
from consensus.ids import NodeId
from node.overlay.protobufs import MESSAGE, RPC, check_size, parse_protobuf
from node.text.base58 import decode_base58, encode_base58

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
    subscriptions_max: int = 4096
    topics_max: int = 128  # GRAFTs, PRUNEs and IHAVEs, each; a network has five topics
    topic_bytes_max: int = 128
    ids_max: int = 8192  # total message IDs; fits a burst of 5,000, which is go-libp2p's limit
    id_bytes_max: int = 64  # ours are 46
    exchanged_max: int = 32  # peers in a PRUNE; go-libp2p and js-libp2p send 16


RPC_LIMITS: Final = RpcLimits()


class Message(NamedTuple):
    """A published gossip message with its author and signature. The signature has not been verified."""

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
    """An IHAVE notice: the IDs of gossip messages that the sender can provide on request."""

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


def public_key_pb(node: NodeId) -> bytes:
    """Return libp2p's 36-byte protobuf encoding of an Ed25519 public key."""
    return _KEY_HEAD + node


def peer_id(node: NodeId) -> bytes:
    """Return a node's 38-byte libp2p peer ID: the identity multihash of its encoded public key."""
    return _ID_HEAD + node


def format_peer_id(node: NodeId) -> str:
    """Return a node's peer ID as libp2p writes it: 12D3KooW…"""
    return encode_base58(peer_id(node))


def parse_peer_id(text: str) -> NodeId:
    """Return the node for the result of `format_peer_id`. Raises MalformedError."""
    try:
        return node_id(decode_base58(text, _ID_BYTES))
    except (ValueError, OverflowError):
        raise MalformedError("it is not the peer ID of an Ed25519 key") from None


def node_id(peer: bytes) -> NodeId:
    """Return the node for a peer ID. Raises MalformedError for other key types, hashed IDs and invalid bytes."""
    if len(peer) != _ID_BYTES or not peer.startswith(_ID_HEAD):
        raise MalformedError("not the peer id of an Ed25519 key")
    return NodeId(peer[len(_ID_HEAD) :])


_NOTHING: Final[tuple[Any, ...]] = ()


def _topic(raw: bytes, most: int) -> str:
    if not 0 < len(raw) <= most:
        raise MalformedError(f"a gossip topic name has {len(raw)} bytes, but must have 1 to {most}")
    try:
        return raw.decode()
    except UnicodeDecodeError as error:
        raise MalformedError("a gossip topic name is not UTF-8") from error


def decode_message(raw: bytes, limits: RpcLimits = RPC_LIMITS) -> Message:
    """Decode a published message. Raises MalformedError unless it satisfies StrictSign.

    That requires an author with an Ed25519 key in its peer ID, an 8-byte seqno, a topic, a 64-byte signature, and no
    key other than the author's.
    """
    parsed = parse_protobuf(MESSAGE, raw, limits.frame_bytes_max)
    sender = getattr(parsed, "from")
    seqno = parsed.seqno
    signature = parsed.signature
    key = parsed.key
    author = node_id(sender)
    if len(seqno) != SEQNO_BYTES or len(signature) != SIGNATURE_BYTES:
        raise MalformedError("a gossip message needs a sequence number of 8 bytes and a signature of 64")
    if key and key != _KEY_HEAD + author:
        raise MalformedError("a gossip message contains a public key that is not its author's")
    data = check_size("data", parsed.data, limits.data_bytes_max)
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
    check_size("data", data, RPC_LIMITS.data_bytes_max)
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
    parsed = parse_protobuf(RPC, frame, limits.frame_bytes_max)
    messages = wishes = _NOTHING
    if publish := parsed.publish:
        messages = tuple(_usable_messages(publish[: limits.messages_max], limits))
    if subscriptions := parsed.subscriptions:
        # A peer may have a thousand subscriptions, with ours anywhere among them.
        named = _with_topics(subscriptions, limits.subscriptions_max, limits)
        wishes = tuple([Subscription(each.subscribe, topic) for topic, each in named])
    if not parsed.HasField("control"):
        return Rpc(wishes, messages)
    return Rpc(wishes, messages, *_decode_control(parsed.control, limits))


def _usable_messages(publish: Sequence[bytes], limits: RpcLimits) -> list[Message]:
    """Skip the messages that others sign and relay but Lucid cannot check, such as those of an RSA key."""
    messages = []
    for raw in publish:
        try:
            messages.append(decode_message(raw, limits))
        except MalformedError:
            continue
    return messages


def _with_topics(entries: Sequence[Any], most: int, limits: RpcLimits) -> list[tuple[str, Any]]:
    """Return the first entries with their topics, without those whose name cannot be one of ours."""
    named = []
    for entry in entries[:most]:
        with suppress(MalformedError):
            named.append((_topic(entry.topic, limits.topic_bytes_max), entry))
    return named


def _decode_control(
    control: Any, limits: RpcLimits
) -> tuple[tuple[Ihave, ...], tuple[bytes, ...], tuple[str, ...], tuple[Prune, ...], tuple[bytes, ...]]:
    most = limits.topics_max
    room = limits.ids_max

    def usable_ids(entry: Any) -> tuple[bytes, ...]:
        nonlocal room
        ids: list[bytes] = entry.ids[:room]
        room -= len(ids)
        if ids and max(map(len, ids)) > limits.id_bytes_max:  # rust-libp2p's default IDs are longer
            return tuple([name for name in ids if len(name) <= limits.id_bytes_max])
        return tuple(ids)

    ihave = iwant = idontwant = graft = prune = _NOTHING
    if entries := control.ihave:
        ihave = tuple([Ihave(topic, usable_ids(each)) for topic, each in _with_topics(entries, most, limits)])
    if entries := control.iwant:
        iwant = tuple([name for each in entries[:most] for name in usable_ids(each)])
    if entries := control.idontwant:
        idontwant = tuple([name for each in entries[:most] for name in usable_ids(each)])
    if entries := control.graft:
        graft = tuple([topic for topic, _ in _with_topics(entries, most, limits)])
    if entries := control.prune:
        prune = tuple([_decode_prune(topic, each, limits) for topic, each in _with_topics(entries, most, limits)])
    return ihave, iwant, graft, prune, idontwant


def _decode_prune(topic: str, prune: Any, limits: RpcLimits) -> Prune:
    ids = [each.id for each in prune.peers[: limits.exchanged_max]]
    return Prune(topic, tuple([name for name in ids if len(name) <= limits.id_bytes_max]), prune.backoff)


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
    return check_size("a frame", out.SerializeToString(), limits.frame_bytes_max)
