"""The DHT's commands and results, and the state of a command in progress (a call).

A call is a lookup with one request type, and for some commands a second stage that writes to the peers found. GET
returns the newest value from a quorum of responses instead of the first, because one dishonest peer could return an old
value. Peers with an older value are then corrected (libp2p specs, kad-dht, "Entry correction").
"""

from collections.abc import Sequence
from dataclasses import dataclass
from functools import lru_cache
from typing import NamedTuple, TypeAlias

from consensus.encoding import MalformedError
from consensus.ids import Millis, NodeId
from node.overlay.kademlia.lookup import Lookup, LookupStep
from node.overlay.kademlia.stored_values import ValidatedValue
from node.overlay.kademlia.wire import KadMessage, KadPeer, KadRecord, KadType, encode_kad
from node.overlay.wire import node_id, peer_id

ADDRESSES_MAX = 4
"""Addresses remembered per peer. An honest one has one, or two during rotation, but a liar may add others."""


@dataclass(frozen=True, slots=True)
class FindNode:
    """Command: find the peers nearest to a node or key. The result is NodesFound."""

    target: NodeId | bytes
    is_key: bool = False  # the target is a key, not a node ID


@dataclass(frozen=True, slots=True)
class PutValue:
    """Command: publish a signed value, and republish it until it expires. The result is ValuePut."""

    key: bytes
    value: bytes


@dataclass(frozen=True, slots=True)
class GetValue:
    """Command: find the newest value for a key. The result is ValueFound."""

    key: bytes


@dataclass(frozen=True, slots=True)
class Provide:
    """Command: announce this node as a provider of a key until it is withdrawn. The result is ProvisionTold."""

    key: bytes


@dataclass(frozen=True, slots=True)
class Withdraw:
    """Command: stop publishing and providing a key, letting other nodes' copies expire. The result is None."""

    key: bytes


@dataclass(frozen=True, slots=True)
class FindProviders:
    """Command: find the providers of a key. The result is ProvidersFound."""

    key: bytes


@dataclass(frozen=True, slots=True)
class Bootstrap:
    """Command: join through `peers`, or rejoin through known peers, and fill the table. The result is TableFilled."""

    peers: tuple[NodeId, ...] = ()


Order: TypeAlias = FindNode | PutValue | GetValue | Provide | Withdraw | FindProviders | Bootstrap


class Effort(NamedTuple):
    """The cost of running one DHT command."""

    hops: int
    """The queries on the path to the nearest peer, or 0 if none responded."""
    queries: int
    rounds: int
    """The longest chain of dependent queries."""
    ms: int


class NodesFound(NamedTuple):
    """The responding peers nearest to a target, nearest first. There are fewer if the target itself responded early."""

    nodes: tuple[NodeId, ...]
    found: bool
    """Whether the target is among them. For a key, whether any peer responded."""
    effort: Effort
    steps: tuple[LookupStep, ...] = ()


class ValuePut(NamedTuple):
    """The result of a PUT: `stored` of the `contacted` peers confirmed the value."""

    stored: int
    contacted: int
    newer: bytes | None
    """A newer value that a peer returned instead, if any."""
    effort: Effort


class ValueFound(NamedTuple):
    """The result of a GET, with the newest value found."""

    value: bytes | None
    sequence: int | None
    found: int
    """The number of nodes with a valid value, including this one."""
    repaired: int
    """How many of them had an older value and were corrected."""
    effort: Effort


class ProvisionTold(NamedTuple):
    """The number of peers that were sent a provider record. The protocol has no acknowledgement."""

    contacted: int
    effort: Effort


class ProvidersFound(NamedTuple):
    """The reported providers of a key and their addresses. None of this is signed."""

    providers: tuple[tuple[NodeId, tuple[bytes, ...]], ...]
    effort: Effort


class TableFilled(NamedTuple):
    """The number of routing table contacts after joining the DHT. Bucket refreshes follow."""

    contacts: int
    effort: Effort


class Declined(NamedTuple):
    """The result of a rejected command, with the reason."""

    reason: str


class LookedUp(NamedTuple):
    """Event: a DHT lookup has finished, either for the host or for maintenance (join, refresh or republish)."""

    kind: str
    target: bytes
    ok: bool
    hops: int
    queries: int
    ms: int


class Located(NamedTuple):
    """Event: reported addresses of a peer we are about to query. They are unverified until a connection succeeds."""

    peer: NodeId
    addresses: tuple[bytes, ...]


class DhtCall:
    """A DHT command in progress: its lookup and the results collected so far."""

    __slots__ = (
        *(
            "addresses",
            "contacted",
            "frame",
            "held",
            "key",
            "lookup",
            "newer",
            "number",
            "order",
            "pending",
            "providers",
            "request",
        ),
        *("routine", "shown", "started", "stored", "value"),
    )

    def __init__(
        self, now: Millis, number: int | None, order: Order, routine: str, key: bytes, request: KadType, lookup: Lookup
    ) -> None:
        self.number = number  # the host's call number; None for maintenance
        self.order = order
        self.routine = routine  # the kind reported in LookedUp
        self.key = key
        self.request = request
        self.frame = encode_kad(KadMessage(request, key))
        self.lookup = lookup
        self.started = now
        self.addresses: dict[NodeId, tuple[bytes, ...]] = {}  # addresses of referred peers
        self.held: dict[NodeId, ValidatedValue] = {}  # the value that each peer returned
        self.providers: dict[NodeId, tuple[bytes, ...]] = {}
        self.value: ValidatedValue | None = None  # the value to store
        self.shown: ValidatedValue | None = None  # the value in the latest response
        self.newer: ValidatedValue | None = None
        self.pending: dict[int, None] | None = None  # open exchanges of the second stage
        self.stored = 0
        self.contacted = 0

    def effort(self, now: Millis) -> Effort:
        """Return the cost of this DHT command so far."""
        return Effort(self.lookup.hops(), self.lookup.queries, self.lookup.rounds, now - self.started)

    def learn(self, peers: Sequence[KadPeer]) -> list[NodeId]:
        """Record the referred peers' addresses and return their node IDs, skipping any without an Ed25519 key."""
        nodes = []
        for peer, addresses, _ in peers:
            node = _node_of(peer)
            if node is None:
                continue
            nodes.append(node)
            if addresses:
                known = self.addresses.get(node, ())
                if len(known) < ADDRESSES_MAX:
                    fresh = [address for address in addresses if address not in known]
                    self.addresses[node] = (known + tuple(fresh))[:ADDRESSES_MAX]
        return nodes

    def best(self) -> ValidatedValue | None:
        """Return the newest value received."""
        return max(self.held.values(), default=None)

    def outdated(self, most: int) -> list[NodeId]:
        """Return up to `most` peers whose value differs from the newest."""
        best = self.best()
        return [node for node, value in self.held.items() if value != best][:most]

    def value_found(self, now: Millis, repaired: int) -> ValueFound:
        """Return the result of a GET."""
        best = self.best()
        value, sequence = (None, None) if best is None else (best.value, best.freshness.sequence)
        return ValueFound(value, sequence, len(self.held), repaired, self.effort(now))

    def value_put(self, now: Millis) -> ValuePut:
        """Return the result of a PUT."""
        return ValuePut(self.stored, self.contacted, self.newer.value if self.newer else None, self.effort(now))


@lru_cache(maxsize=1 << 14)
def _node_of(peer: bytes) -> NodeId | None:
    """Return the node for a peer ID, or None if it is not Ed25519. Cached so that repeated IDs share one object."""
    try:
        return node_id(peer)
    except MalformedError:
        return None


def put_message(key: bytes, value: ValidatedValue) -> KadMessage:
    """Build a request to store a value. A peer that stores it responds with the same bytes."""
    return KadMessage(KadType.PUT_VALUE, key, KadRecord(key, value.value))


def provide_message(key: bytes, me: NodeId, addresses: Sequence[bytes]) -> KadMessage:
    """Build the notice that we provide a key. libp2p defines no response to it."""
    return KadMessage(KadType.ADD_PROVIDER, key, providers=(KadPeer(peer_id(me), tuple(addresses)),))
