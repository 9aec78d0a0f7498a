"""Encoding and decoding the protobuf messages of libp2p's kad-dht, with a limit on every field.

Input is untrusted: the decoder either returns a message within its limits or raises MalformedError. Unknown fields are
skipped, as protobuf requires, and are bounded by the frame size. The length prefix is left to the transport.

Source: libp2p/specs: kad-dht/README.md ("RPC messages").
"""

from collections.abc import Sequence
from dataclasses import dataclass
from enum import IntEnum
from functools import lru_cache
from typing import Any, Final, NamedTuple

from google.protobuf.message import DecodeError

from consensus.encoding import MalformedError
from node.overlay.protobufs import KAD, KAD_PEER, check_size, parse_protobuf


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


KAD_LIMITS: Final = KadLimits()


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


def decode_kad(frame: bytes, limits: KadLimits = KAD_LIMITS) -> KadMessage:
    """Decode a DHT frame. Raises MalformedError."""
    if limits is KAD_LIMITS and (usual := _usual_kad(frame)) is not None:
        return usual
    parsed = parse_protobuf(KAD, frame, limits.frame_bytes_max)
    kind = parsed.type
    if not 0 <= kind <= KadType.PING:
        raise MalformedError(f"unknown DHT message type {kind}")
    return KadMessage(
        _KINDS[kind],
        check_size("a key", parsed.key, limits.key_bytes_max),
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
    return _new(KadMessage, (_KINDS[frame[1]], frame[4:begin], None, tuple(closer), ()))


_USUAL_MAX: Final = 4 + 0x7F + KAD_LIMITS.peers_max * (2 + 0x7F)
_new: Final = tuple.__new__  # a NamedTuple's own constructor takes twice as long


@lru_cache(maxsize=1 << 14)
def _short_peer(raw: bytes) -> KadPeer:
    """Decode a peer of under 128 bytes, caching the last 16,384 (at most 8 MB)."""
    return _decode_peer(KAD_PEER.FromString(raw), KAD_LIMITS)


_KINDS: Final = tuple(KadType)


def _decode_record(record: Any, limits: KadLimits) -> KadRecord:
    try:
        time = check_size("a time", record.time, limits.time_bytes_max).decode()
    except UnicodeDecodeError as error:
        raise MalformedError("a DHT record's timestamp is not UTF-8") from error
    key = check_size("a record's key", record.key, limits.key_bytes_max)
    return KadRecord(key, check_size("a value", record.value, limits.value_bytes_max), time)


def _decode_peers(peers: Sequence[Any], limits: KadLimits) -> tuple[KadPeer, ...]:
    if not peers:
        return ()
    return tuple([_decode_peer(peer, limits) for peer in peers[: limits.peers_max]])


def _decode_peer(peer: Any, limits: KadLimits) -> KadPeer:
    # A Go peer on a host with many interfaces has more addresses than are of any use.
    addresses = tuple([address for address in peer.addresses if len(address) <= limits.address_bytes_max])
    addresses = addresses[: limits.addresses_max]
    connection = peer.connection
    if not 0 <= connection <= 3:
        raise MalformedError(f"a peer in a DHT message has the unknown connection type {connection}")
    return KadPeer(check_size("a peer id", peer.id, limits.id_bytes_max), addresses, connection)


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
    return check_size("a frame", out.SerializeToString(), limits.frame_bytes_max)
