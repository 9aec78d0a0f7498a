"""Peer scores and per-author rate limits for the gossip router.

A peer's score uses gossipsub 1.1's P1 (time in mesh), P2 (first deliveries), P4 (invalid messages, squared) and P7
(misbehaviour above a threshold, squared). P3, the penalty for missed deliveries, is omitted because it is noise on
topics with a few messages an hour. P6, IP colocation, is omitted because behind Tor every peer is 127.0.0.1. All topics
have the same weight, so counters are per peer. They decay lazily and in steps, so an idle peer costs nothing.

    score = mesh_weight · min(minutes, mesh_cap) + min(first, first_cap)
            − invalid_weight · invalid² − offence_weight · max(0, offences − tolerated)²

Positive scores are capped far below the cost of misbehaviour, so a good history cannot pay for an attack. Penalties
outlive the connection, and credit does not. Penalties also decay far more slowly: with a single rate, a graylisted peer
was accepted again after half a minute.

Rate limits apply to the messages and bytes that an author signs, regardless of the forwarder, since limiting forwarders
would punish the most useful peers. Only validly signed messages are charged, so no other node can drain an author's
budget.

An author's *floor* is its highest sequence number that has left the seen cache. Anything at or below it is old or
replayed. Messages still in the cache may arrive in any order, so the floor loses nothing as long as delivery is faster
than the cache's lifetime. It requires increasing sequence numbers, as in go-libp2p, js-libp2p and Lucid. Older
js-libp2p chose them at random, so a network with such authors must set `ordered` to False and leave replays to its
validators.

Source: gossipsub-v1.1.md, "Peer Scoring", "Spam Protection Measures"; go-libp2p-pubsub, BasicSeqnoValidator.
"""

from collections import OrderedDict
from dataclasses import dataclass
from functools import cache

from consensus.ids import Millis, NodeId
from consensus.time_units import HOUR_MS, MINUTE_MS
from node.overlay.wire import SEQNO_BYTES

_COUNTER_MAX = 1e3  # its square is far beyond every threshold


@dataclass(frozen=True, slots=True)
class ScoreLimits:
    """Weights and thresholds for gossip peer scores. At −10 a peer gets no gossip, and at −80 it is ignored."""

    decay_ms: int = 10_000  # length of one decay step
    decay: float = 0.9  # share of credit kept per step: half after 66 s, a tenth after 220 s
    fault_decay: float = 0.98729  # for penalties: half after 9 min, 1 % after an hour, as in Lotus and Celestia
    mesh_weight: float = 1.0  # per minute in the mesh
    mesh_cap: float = 5.0
    first_cap: float = 20.0
    invalid_weight: float = 10.0  # three invalid messages within seconds: −90, graylisted
    offence_weight: float = 10.0
    # Offences tolerated, as in Lotus and Prysm. One stall of an honest circuit breaks the promises of 5 heartbeats.
    tolerated: float = 6.0
    gossip: float = -10.0  # below this, IHAVE and IWANT are neither sent nor accepted
    publish: float = -50.0  # below this, our own messages are not flooded to the peer
    graylist: float = -80.0  # below this, its frames are ignored and it is disconnected (peer, blocklist)
    accept_exchange: float = 0.0  # minimum score for accepting its peer exchange
    opportunistic: float = 1.0  # a mesh that scores below this triggers opportunistic grafting
    retain_ms: int = 6 * HOUR_MS  # penalties are kept this long after a disconnect, as in Lotus; they decay sooner
    retained_max: int = 4096


class _PeerStats:
    """One peer's counters, with decay applied up to step `period`."""

    __slots__ = ("first", "invalid", "meshes", "offences", "period", "since")

    def __init__(self, period: int) -> None:
        self.meshes = 0
        self.since = 0
        self.first = 0.0
        self.invalid = 0.0
        self.offences = 0.0
        self.period = period


class Scores:
    """The scores of connected peers, and of disconnected peers that have penalties."""

    def __init__(self, limits: ScoreLimits) -> None:
        self._limits = limits
        self._peers: dict[NodeId, _PeerStats] = {}
        self._retained: OrderedDict[NodeId, tuple[Millis, _PeerStats]] = OrderedDict()
        self.tainted: dict[NodeId, None] = {}
        """Connected peers with any penalty. Only they can have a negative score."""
        self._factors = _powers(limits.decay)
        self._fault_factors = _powers(limits.fault_decay)

    def enter(self, now: Millis, peer: NodeId) -> None:
        """Add a connected peer, restoring any penalties from an earlier connection."""
        if peer in self._peers:
            return
        until, stats = self._retained.pop(peer, (0, None))
        if stats is None or until <= now:
            stats = _PeerStats(now // self._limits.decay_ms)
        self._peers[peer] = stats
        if stats.invalid or stats.offences:
            self.tainted[peer] = None

    def leave(self, now: Millis, peer: NodeId) -> None:
        """Remove a disconnected peer, retaining its penalties for a while."""
        stats = self._peers.pop(peer, None)
        if self.tainted.pop(peer, 0) == 0 or stats is None:
            return
        stats.meshes = 0
        stats.first = 0.0
        self._retained.pop(peer, None)
        while len(self._retained) >= self._limits.retained_max:
            self._retained.popitem(last=False)
        self._retained[peer] = (Millis(now + self._limits.retain_ms), stats)

    def value(self, now: Millis, peer: NodeId) -> float:
        """Return a peer's score, or 0 if it is not connected."""
        stats = self._peers.get(peer)
        if stats is None:
            return 0.0
        limits = self._limits
        self._decay(now, peer, stats)
        score = min(stats.first, limits.first_cap)
        if stats.meshes:
            score += limits.mesh_weight * min((now - stats.since) / MINUTE_MS, limits.mesh_cap)
        if stats.invalid:
            score -= limits.invalid_weight * stats.invalid * stats.invalid
        if stats.offences > limits.tolerated:
            excess = stats.offences - limits.tolerated
            score -= limits.offence_weight * excess * excess
        return score

    def merit(self, now: Millis, peer: NodeId) -> float:
        """Return the part of a peer's score earned by delivering messages first (P2). Mesh time does not count."""
        stats = self._peers.get(peer)
        if stats is None:
            return 0.0
        self._decay(now, peer, stats)
        return stats.first

    def ok(self, now: Millis, peer: NodeId, threshold: float) -> bool:
        """Return whether the score is at least `threshold`, which must be ≤ 0. Cheap for peers without penalties."""
        return peer not in self.tainted or self.value(now, peer) >= threshold

    def on_graft(self, now: Millis, peer: NodeId) -> None:
        """Record that the peer has joined one of our meshes."""
        stats = self._peers[peer]
        if not stats.meshes:
            stats.since = now
        stats.meshes += 1

    def on_prune(self, peer: NodeId) -> None:
        """Record that the peer has left one of our meshes."""
        stats = self._peers.get(peer)
        if stats is not None:
            stats.meshes -= 1

    def on_first_delivery(self, now: Millis, peer: NodeId) -> None:
        """Credit the first delivery of a valid message (P2)."""
        stats = self._peers[peer]
        self._decay(now, peer, stats)
        stats.first = min(stats.first + 1, self._limits.first_cap)

    def on_invalid(self, now: Millis, peer: NodeId) -> None:
        """Penalise something that no honest peer sends (P4)."""
        stats = self._peers[peer]
        self._decay(now, peer, stats)
        stats.invalid = min(stats.invalid + 1, _COUNTER_MAX)
        self.tainted[peer] = None

    def on_offence(self, now: Millis, peer: NodeId, count: int = 1) -> None:
        """Penalise what honest peers rarely do (P7): not delivering an advertised message, or an early GRAFT."""
        stats = self._peers.get(peer)
        if stats is not None:
            self._decay(now, peer, stats)
            stats.offences = min(stats.offences + count, _COUNTER_MAX)
            self.tainted[peer] = None

    def on_promise_kept(self, now: Millis, peer: NodeId) -> None:
        """Cancel one offence when a peer delivers a message it advertised, because honest peers lose messages too."""
        stats = self._peers.get(peer)
        if stats is not None and stats.offences:
            self._decay(now, peer, stats)
            stats.offences = max(0.0, stats.offences - 1)

    def _decay(self, now: Millis, peer: NodeId, stats: _PeerStats) -> None:
        period = now // self._limits.decay_ms
        steps = period - stats.period
        if steps <= 0:
            return
        stats.period = period
        stats.first *= self._factors[steps] if steps < len(self._factors) else 0.0
        if peer in self.tainted:
            factor = self._fault_factors[steps] if steps < len(self._fault_factors) else 0.0
            stats.invalid *= factor
            stats.offences *= factor
            if stats.invalid < 0.01 and stats.offences < 0.01:
                stats.invalid = stats.offences = 0.0
                del self.tainted[peer]


@cache
def _powers(factor: float) -> tuple[float, ...]:
    """Return the powers of `factor` until any counter would vanish. Multiplication rounds alike on all platforms."""
    powers = [1.0]
    while powers[-1] * _COUNTER_MAX >= 0.01:
        powers.append(powers[-1] * factor)
    return tuple(powers)


@dataclass(frozen=True, slots=True)
class AuthorLimits:
    """Token bucket limits on the messages and bytes that one author signs, regardless of the forwarder."""

    messages_burst: int = 1000  # the end of a session, or an era's directory entries, arrive in a burst
    messages_per_s: int = 10  # a node handles under 20 messages/s in total, and one author far fewer
    bytes_burst: int = 4 << 20
    bytes_per_s: int = 64 << 10  # what a Tor circuit carries in addition to other traffic
    authors_max: int = 16_384  # the peer directory has at most 10,000 nodes
    ordered: bool = True  # authors use increasing sequence numbers


class Budget:
    """An author's token buckets for messages and for bytes, in thousandths."""

    __slots__ = ("at", "floor", "messages", "octets")

    def __init__(self, now: Millis, limits: AuthorLimits) -> None:
        self.at = now
        self.messages = limits.messages_burst * 1000
        self.octets = limits.bytes_burst * 1000
        self.floor = bytes(SEQNO_BYTES)
        """The author's highest sequence number that has left the seen cache."""

    def covers(self, now: Millis, size: int, limits: AuthorLimits) -> bool:
        """Return whether a message of `size` bytes may be sent now, without charging it."""
        passed = max(0, now - self.at)
        return (
            min(self.messages + passed * limits.messages_per_s, limits.messages_burst * 1000) >= 1000
            and min(self.octets + passed * limits.bytes_per_s, limits.bytes_burst * 1000) >= size * 1000
        )

    def ready(self, size: int, limits: AuthorLimits) -> Millis:
        """Return when the budget will cover a message of `size` bytes."""
        messages = -(-max(0, 1000 - self.messages) // limits.messages_per_s)
        octets = -(-max(0, size * 1000 - self.octets) // limits.bytes_per_s)
        return Millis(self.at + max(messages, octets))

    def charge(self, now: Millis, size: int, limits: AuthorLimits) -> None:
        """Refill the buckets for the elapsed time, and charge a message of `size` bytes."""
        passed = max(0, now - self.at)
        self.at = max(self.at, now)
        self.messages = min(self.messages + passed * limits.messages_per_s, limits.messages_burst * 1000) - 1000
        self.octets = min(self.octets + passed * limits.bytes_per_s, limits.bytes_burst * 1000) - size * 1000


class Authors:
    """The rate limits and replay protection of the most recently active message authors."""

    def __init__(self, limits: AuthorLimits) -> None:
        self._limits = limits
        self._authors: OrderedDict[NodeId, Budget] = OrderedDict()

    def admits(self, now: Millis, author: NodeId, seqno: bytes, size: int) -> bool:
        """Return whether a message is not old or replayed and is within its author's rate limit; charge nothing."""
        budget = self._authors.get(author)
        if budget is None:
            return True
        if seqno <= budget.floor and self._limits.ordered:
            return False
        return budget.covers(now, size, self._limits)

    def charge(self, now: Millis, author: NodeId, size: int, *, known: bool) -> None:
        """Charge a verified message to its author.

        `known` means that the topic's validator accepted it. Otherwise a new author gets no entry, so that an attacker
        who generates keys cannot evict real authors.
        """
        budget = self._authors.get(author)
        if budget is None:
            if not known:
                return
            while len(self._authors) >= self._limits.authors_max:
                self._authors.popitem(last=False)
            budget = self._authors[author] = Budget(now, self._limits)
        self._authors.move_to_end(author)  # keep the least recently active author first
        budget.charge(now, size, self._limits)

    def raise_floor(self, author: NodeId, seqno: bytes) -> None:
        """Reject an author's sequence numbers up to `seqno` as replays, as that message has left the seen cache."""
        budget = self._authors.get(author)
        if budget is not None and seqno > budget.floor:
            budget.floor = seqno
