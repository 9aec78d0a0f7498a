"""The DHT's server side: responses from the routing table, stored values and provider records, within rate limits.

Each request is answered in the step in which it arrives, so no inbound exchange is ever left open. (The stock server
stops at twelve idle streams. Here idle streams are the transport's concern.) Requests are rate-limited per peer and in
total. A refused or invalid request changes nothing and is not charged.

The contacts in a response are spliced in from cached bytes. Protobuf allows encodings of a message to be concatenated,
and encoding twenty contacts would be two thirds of the cost of a response.

Source: libp2p specs, kad-dht ("RPC messages"); docs/internals/architecture.md.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import lru_cache
from typing import Final

from consensus.ids import Millis, NodeId
from node.overlay.kademlia.queries import ADDRESSES_MAX, put_message
from node.overlay.kademlia.routing import Table, point
from node.overlay.kademlia.stored_values import ProviderRecords, Values, ValueStoreResult
from node.overlay.kademlia.wire import KadMessage, KadPeer, KadRecord, KadType, encode_kad
from node.overlay.wire import peer_id

PING_FRAME: Final = encode_kad(KadMessage(KadType.PING))
_FIND_HEAD: Final = bytes((0x08, KadType.FIND_NODE, 0x12))  # the type, and the header of a key under 128 bytes
_TYPE_BYTES: Final = len(PING_FRAME)  # the length of the field that starts every frame


@lru_cache(maxsize=1 << 14)
def _encode_contact(node: NodeId, addresses: tuple[bytes, ...]) -> bytes:
    """Return the encoded "closer peers" field for a node."""
    named = KadPeer(peer_id(node), addresses[:ADDRESSES_MAX])
    return encode_kad(KadMessage(KadType.PING, closer=(named,)))[_TYPE_BYTES:]


@dataclass(frozen=True, slots=True)
class QuotaLimits:
    """Rate limits for inbound requests."""

    request_ms: int = 50  # 20 requests a second from one peer …
    burst_ms: int = 5_000  # … after a burst of 100; a lookup queries each peer once
    request_ms_all: int = 2  # 500 a second from all: 5 % of a core
    burst_ms_all: int = 4_000  # a burst of 2,000
    peers: int = 4_096  # peers tracked before idle ones are forgotten


class Quota:
    """Token buckets, each stored as the time until which it is spent (GCRA, ITU-T I.371)."""

    def __init__(self, limits: QuotaLimits) -> None:
        self._limits = limits
        self._spent: dict[NodeId, int] = {}
        self._spent_all = 0

    def __len__(self) -> int:
        return len(self._spent)

    def allows(self, now: Millis, peer: NodeId) -> bool:
        """Return whether a peer may make another request now."""
        limits = self._limits
        return (
            self._spent.get(peer, 0) + limits.request_ms <= now + limits.burst_ms
            and self._spent_all + limits.request_ms_all <= now + limits.burst_ms_all
        )

    def charge(self, now: Millis, peer: NodeId) -> None:
        """Count a request. Memory stays bounded because the total rate is limited."""
        self._spent[peer] = max(self._spent.get(peer, 0), now) + self._limits.request_ms
        self._spent_all = max(self._spent_all, now) + self._limits.request_ms_all
        if len(self._spent) > self._limits.peers:
            self._spent = {other: spent for other, spent in self._spent.items() if spent > now}


class DhtServer:
    """The DHT's request handlers. `provided` holds the keys that this node provides."""

    def __init__(
        self,
        me: NodeId,
        table: Table,
        values: Values,
        provisions: ProviderRecords,
        provided: Mapping[bytes, None],
        locate: Callable[[NodeId], Sequence[bytes]],
        k: int,
    ) -> None:
        self._me = me
        self._table = table
        self._values = values
        self._provisions = provisions
        self._provided = provided
        self._locate = locate
        self._k = k
        self._serve: Final[dict[KadType, Callable[[Millis, NodeId, KadMessage], bytes | str | None]]] = {
            KadType.FIND_NODE: self._find,
            KadType.GET_VALUE: self._get,
            KadType.PUT_VALUE: self._put,
            KadType.GET_PROVIDERS: self._providers,
            KadType.ADD_PROVIDER: self._provide,
            KadType.PING: self._ping,
        }

    def answer(self, now: Millis, peer: NodeId, asked: KadMessage) -> bytes | str | None:
        """Return the response frame, None if the protocol has no response, or a string with the reason for refusing."""
        if not asked.key and asked.type is not KadType.PING:
            return "a request without a key"
        return self._serve[asked.type](now, peer, asked)

    def _find(self, _now: Millis, peer: NodeId, asked: KadMessage) -> bytes:
        key = asked.key
        if len(key) > 0x7F:
            return encode_kad(KadMessage(KadType.FIND_NODE, key)) + self._closer(peer, key)
        return _FIND_HEAD + bytes((len(key),)) + key + self._closer(peer, key)

    def _get(self, now: Millis, peer: NodeId, asked: KadMessage) -> bytes:
        held = self._values.get(now, asked.key)
        record = KadRecord(asked.key, held.value) if held is not None else None
        return encode_kad(KadMessage(KadType.GET_VALUE, asked.key, record)) + self._closer(peer, asked.key)

    def _put(self, now: Millis, peer: NodeId, asked: KadMessage) -> bytes | str:
        """Store a value and return the current record: the one just stored, or a newer one that was already there."""
        record = asked.record
        if record is None or record.key != asked.key:
            return "a record whose key differs from the request's"
        value = self._values.validate(now, asked.key, record.value)
        if value is None:
            return "a value that no validator accepts"
        if self._values.put(now, asked.key, value, peer) is ValueStoreResult.FULL:
            return "no space for another value from this peer"
        held = self._values.get(now, asked.key)
        return encode_kad(put_message(asked.key, value if held is None else held))

    def _providers(self, now: Millis, peer: NodeId, asked: KadMessage) -> bytes:
        providers = [KadPeer(peer_id(node), where) for node, where in self._provisions.of(now, asked.key)]
        if asked.key in self._provided:
            providers.append(KadPeer(peer_id(self._me), tuple(self._locate(self._me)[:ADDRESSES_MAX])))
        message = KadMessage(KadType.GET_PROVIDERS, asked.key, providers=tuple(providers))
        return encode_kad(message) + self._closer(peer, asked.key)

    def _provide(self, now: Millis, peer: NodeId, asked: KadMessage) -> str | None:
        """Record that the sender provides a key. Other peers that it names are ignored, as specified."""
        itself = next((each for each in asked.providers if each.id == peer_id(peer)), None)
        if itself is None:
            return "a provider record that is not the sender's own"
        kept = self._provisions.add(now, asked.key, peer, itself.addresses)
        return None if kept else "no space for another provider record"

    def _ping(self, _now: Millis, _peer: NodeId, _asked: KadMessage) -> bytes:
        return PING_FRAME

    def _closer(self, asker: NodeId, key: bytes) -> bytes:
        """Return the nearest contacts. One that has dialled in without a known address is of no use to anyone."""
        nodes = self._table.closest(point(key), self._k + 1)
        locate = self._locate
        if locate(self._me) and not all(map(locate, nodes)):  # simulated nodes have no addresses
            nodes = [*filter(locate, self._table.closest(point(key), len(self._table)))][: self._k + 1]
        if asker in nodes:
            nodes.remove(asker)
        else:
            del nodes[self._k :]
        return b"".join(
            [_encode_contact(node, where if type(where := locate(node)) is tuple else tuple(where)) for node in nodes]
        )
