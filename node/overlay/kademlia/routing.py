"""The Kademlia routing table, which returns exactly the k known peers nearest to a point.

Points are the SHA-256 of a peer ID or key, as in libp2p's DHT, so a stock node computes the same XOR distance. Bucket i
holds the contacts whose distance from us has i bits. For a target at distance d from us, the contacts in buckets whose
bit is set in d are nearer than we are, and higher bits are nearer. All others are farther, and higher bits are farther.
The buckets are therefore already ordered, and an exact result needs only one or two of them sorted. (The `kademlia`
package walks outwards from the target's bucket and misses 2-3 % of the nearest.)

Only peers that have responded to us are admitted, never those merely referred. The longest-known contacts stay as long
as they respond (Kademlia §2.2, §4.1). If a bucket is full, its head (the least recently seen contact) is pinged. New
peers wait in a bounded replacement cache, and the latest takes the head's place only if the ping fails.

At most half of a bucket may come from one introducer. Otherwise a single liar met early could fill every bucket with
its own nodes, which would never be evicted. A contact over that share waits in the cache until another peer refers it
or it contacts us directly, as honest nodes do in their first lookups. This does not limit identities that connect
directly. The cost of an identity does (docs/internals/protocol.md §3).

Source: Maymounkov and Mazières, Kademlia (2002); libp2p specs, kad-dht; docs/internals/architecture.md.
"""

from dataclasses import dataclass
from functools import lru_cache
from hashlib import sha256
from typing import TYPE_CHECKING, Final, NamedTuple

from consensus.ids import Millis, NodeId
from consensus.time_units import HOUR_MS
from node.overlay.wire import peer_id

if TYPE_CHECKING:
    import random

BITS: Final = 256


@dataclass(frozen=True, slots=True)
class RoutingLimits:
    """Limits for a table: 256 buckets × (bucket + spare) contacts of about 300 bytes, or 3 MB if all were full."""

    bucket: int = 20  # contacts per bucket: k in Kademlia and libp2p
    spare: int = 20  # size of each bucket's replacement cache
    introduced: int = 10  # contacts per bucket from one introducer
    strikes: int = 3  # consecutive failures before a contact is dropped without a replacement; Tor fails often
    fresh_ms: int = 600_000  # a head seen within this time is not pinged to make space
    pinged: int = 16  # concurrent pings of unknown peers, in addition to one head per bucket
    silent: int = 1_024  # unresponsive peers remembered: those that send requests but serve none …
    silent_ms: int = 600_000  # … are not pinged again for this long
    # A bucket is refreshed after this long without a lookup. Not hourly, because each refresh takes 25 circuits.
    stale_ms: int = 4 * HOUR_MS
    # The farthest buckets, refreshed individually, cover 20 × 2¹⁰ nodes. The self-lookup covers the rest.
    refreshed: int = 10


def point(key: bytes) -> int:
    """Return the position of a key or libp2p peer ID in the key space: 0 ≤ point < 2²⁵⁶."""
    return int.from_bytes(sha256(key).digest(), "big")


@lru_cache(maxsize=1 << 16)
def key_position(node: NodeId) -> int:
    """Return a node's position in the key space. Cached because each response names twenty mostly known nodes."""
    return point(peer_id(node))


class Contact(NamedTuple):
    """A peer that has responded, and the peer that first referred it (None if it contacted us directly)."""

    node: NodeId
    introducer: NodeId | None


class _Bucket:
    """The contacts in one distance range, by position, least recently seen first."""

    __slots__ = ("live", "probed", "spare")

    def __init__(self) -> None:
        self.live: dict[int, Contact] = {}
        self.spare: dict[int, Contact] = {}
        self.probed: int | None = None  # the head that is being pinged

    def shares(self, introducer: NodeId | None) -> int:
        return sum(contact.introducer == introducer for contact in self.live.values()) if introducer else 0


class Table:
    """One node's contacts, grouped by distance."""

    def __init__(self, me: NodeId, limits: RoutingLimits) -> None:
        self._me = key_position(me)
        self._limits = limits
        self._buckets: dict[int, _Bucket] = {}
        self._filled = 0  # bit i - 1 is set while bucket i has contacts
        self._nodes: dict[int, NodeId] = {}  # all contacts, by position
        self._heard: dict[int, Millis] = {}  # time of each contact's last response
        self._strikes: dict[int, int] = {}  # consecutive failures, for contacts that have any
        self._touched: dict[int, Millis] = {}  # time of the last lookup in each bucket's range

    def __len__(self) -> int:
        return len(self._nodes)

    def __contains__(self, node: NodeId) -> bool:
        return key_position(node) in self._nodes

    def has_room(self, node: NodeId) -> bool:
        """Return whether a new peer would fit into its bucket or that bucket's replacement cache."""
        at = key_position(node)
        if at in self._nodes or at == self._me:
            return False
        bucket = self._buckets.get((at ^ self._me).bit_length())
        if bucket is None or len(bucket.live) < self._limits.bucket:
            return True
        return at not in bucket.spare and len(bucket.spare) < self._limits.spare

    def on_response(self, now: Millis, node: NodeId, introducer: NodeId | None = None) -> NodeId | None:
        """Record a peer's response. With a full bucket, return the least recently seen contact if that needs a ping."""
        at = key_position(node)
        if at == self._me:
            return None
        index = (at ^ self._me).bit_length()
        bucket = self._buckets.get(index)
        if bucket is None:
            bucket = self._buckets[index] = _Bucket()
        live = bucket.live
        known = live.pop(at, None)
        if known is not None:
            live[at] = known
            self._heard[at] = now
            if self._strikes:
                self._strikes.pop(at, None)
            if bucket.probed == at:
                bucket.probed = None
            return None
        contact = Contact(node, introducer)
        bucket.spare.pop(at, None)
        if len(live) < self._limits.bucket and bucket.shares(introducer) < self._limits.introduced:
            self._admit(index, bucket, at, contact, now)
            return None
        while len(bucket.spare) >= self._limits.spare:
            del bucket.spare[next(iter(bucket.spare))]
        bucket.spare[at] = contact
        if len(live) < self._limits.bucket or bucket.probed is not None:
            return None
        head = next(iter(live))
        if now - self._heard[head] < self._limits.fresh_ms:
            return None
        bucket.probed = head
        return live[head].node

    def on_failure(self, node: NodeId, *, is_blamed: bool = True) -> None:
        """Record that a peer did not respond. A contact pinged for eviction goes at once, others after repeated
        failures.

        If `is_blamed` is false because no peer is responding, the contact stays and can be pinged again.
        """
        at = key_position(node)
        index = (at ^ self._me).bit_length()
        bucket = self._buckets.get(index)
        if bucket is None:
            return
        probed = bucket.probed == at
        if probed:
            bucket.probed = None
        if not is_blamed:
            return
        if at not in bucket.live:
            bucket.spare.pop(at, None)
            return
        strikes = self._strikes.get(at, 0) + 1
        if strikes < self._limits.strikes and not (probed and bucket.spare):
            self._strikes[at] = strikes
            return
        del bucket.live[at], self._nodes[at]
        heard = self._heard.pop(at)
        self._strikes.pop(at, None)
        for waiting, contact in reversed(bucket.spare.items()):
            if bucket.shares(contact.introducer) < self._limits.introduced:
                del bucket.spare[waiting]
                self._admit(index, bucket, waiting, contact, heard)
                break
        if not bucket.live:
            self._filled &= ~(1 << (index - 1))

    def closest(self, target: int, count: int) -> list[NodeId]:
        """Return up to `count` contacts nearest to a point, nearest first.

        `_filled` has a bit for each bucket with contacts. A contact differs from us first in its bucket's bit. Where
        the target differs from us too, that bit cancels, and the higher it is, the nearer the whole bucket. Where it
        does not, the bit adds to the distance, so the lowest comes first. All contacts of a bucket are thus nearer than
        all of the next one visited, and sorting within each is enough.
        """
        nearer = self._filled & (target ^ self._me)
        farther = self._filled ^ nearer
        positions: list[int] = []
        while nearer and len(positions) < count:
            index = nearer.bit_length()
            nearer ^= 1 << (index - 1)
            positions += sorted(self._buckets[index].live, key=target.__xor__)
        while farther and len(positions) < count:
            index = (farther & -farther).bit_length()  # the lowest set bit, which the next line clears
            farther &= farther - 1
            positions += sorted(self._buckets[index].live, key=target.__xor__)
        nodes = self._nodes
        return [nodes[at] for at in positions[:count]]

    def listing(self) -> list[tuple[int, NodeId, Millis]]:
        """Return each contact's bucket, ID and last response, nearest first."""
        nearest = sorted(self._nodes, key=lambda at: at ^ self._me)
        return [((at ^ self._me).bit_length(), self._nodes[at], self._heard[at]) for at in nearest]

    def touch(self, now: Millis, target: int) -> None:
        """Record a lookup for a point, which marks its bucket as fresh."""
        self._touched[(target ^ self._me).bit_length()] = now

    def stale(self, now: Millis) -> list[int]:
        """Return the buckets that need a refresh, farthest first. Those nearer than our nearest contact are skipped."""
        if not self._filled:
            return []
        nearest = max((self._filled & -self._filled).bit_length(), BITS - self._limits.refreshed + 1)
        fresh = now - self._limits.stale_ms
        return [index for index in range(BITS, nearest - 1, -1) if self._touched.get(index, fresh) <= fresh]

    def random_node_in(self, index: int, rng: "random.Random") -> NodeId | None:
        """Return a random node ID that falls into a bucket, for refreshing it, or None if none was found.

        The hash cannot be inverted, so this tries about 2^(257 - index) IDs at 1-2 µs each: 1-2 ms for the tenth
        bucket.
        """
        seed = rng.getrandbits(BITS)
        for step in range(8 << (BITS + 1 - index)):
            node = NodeId(((seed + step) % (1 << BITS)).to_bytes(32, "big"))
            if (point(peer_id(node)) ^ self._me).bit_length() == index:
                return node
        return None

    def _admit(self, index: int, bucket: _Bucket, at: int, contact: Contact, heard: Millis) -> None:
        bucket.live[at] = contact
        self._heard[at] = heard
        self._nodes[at] = contact.node
        self._filled |= 1 << (index - 1)


class UnknownPeers:
    """Unknown peers that contacted us and become contacts if they answer a ping. A flood of them is ignored."""

    def __init__(self, table: Table, limits: RoutingLimits) -> None:
        self._table = table
        self._limits = limits
        self._pinged: dict[NodeId, None] = {}
        self._silent: dict[NodeId, Millis] = {}  # unresponsive peers and when they failed

    def is_worth_a_ping(self, now: Millis, node: NodeId) -> bool:
        """Return whether to ping a peer now. If so, it counts as pinged until it responds or fails."""
        if not self._table.has_room(node) or node in self._pinged or len(self._pinged) >= self._limits.pinged:
            return False
        silent = self._silent.get(node)
        if silent is not None and now - silent < self._limits.silent_ms:
            return False
        self._pinged[node] = None
        return True

    def on_response(self, node: NodeId) -> None:
        """Record any response from a peer."""
        self._pinged.pop(node, None)

    def on_failure(self, now: Millis, node: NodeId) -> None:
        """Record that a pinged peer did not respond, evicting the oldest such record if necessary."""
        if node in self._pinged:
            del self._pinged[node]
            self._silent.pop(node, None)
            while len(self._silent) >= self._limits.silent:
                del self._silent[next(iter(self._silent))]
            self._silent[node] = now
