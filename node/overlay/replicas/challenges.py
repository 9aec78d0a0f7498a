"""Storage challenges: issuing and verifying ours in each epoch, and responding to those of other nodes.

The members of a chunk are its owner and its holders. A member trusts only its own challenges, so colluding members
cannot vouch for each other. It challenges each holder in turn on a sample of their common replicas (sampling.py), and a
single replica only for a reason: it is new or surplus, its last challenge was missed, or its holder has lost another.

The challenger selects the segments, so a holder cannot predict them and store only those. A missed challenge is
repeated with the same segments, because a holder that lacks one segment would pass any other. A holder that passes
nothing for the repair time is given up for all its chunks.

A round uses one timer for all chunks, one frame per holder, and one timer for the deadlines. Misses count only while we
are connected to some peer. Otherwise an isolated node would replace all its holders.

Source: docs/internals/protocol.md §4.
"""

from collections.abc import Callable
from typing import TYPE_CHECKING, Final, NamedTuple

from consensus.encoding import Value, encode
from consensus.ids import Digest, Millis, Network, NodeId
from consensus.merkle import SEGMENT
from consensus.replicas.deposits import CHALLENGED, Deposit, Segment, challenge, segment_count, verify_segment
from consensus.signing import digest
from node.overlay.machine import Action, Channel, Noted, Rejected, Send, SetTimer, TimerKey
from node.overlay.replica_protocol import replica_frames as frames
from node.overlay.replica_protocol.host_messages import Challenged, ReadSegments, SegmentsRead, Want
from node.overlay.replica_protocol.limits import ReplicateLimits, Shedding
from node.overlay.replica_protocol.replica_frames import ITEMS_MAX, SampleRequest, SegmentsAsked, SegmentsShown
from node.overlay.replicas import sampling
from node.overlay.replicas.custody import Custody, HolderState
from node.overlay.replicas.custody_index import HOLDINGS, read_fields
from node.overlay.replicas.custody_table import CustodyTable
from node.overlay.replicas.holder_health import HolderHealth, Presumption

if TYPE_CHECKING:
    from collections.abc import Iterator
    from random import Random

ASKS: Final[TimerKey] = ("replicate", "asks")
_GROUP: Final = 8
"""Segments per read and response frame: 128 KiB plus their proofs."""
DOUBLE_CHECKS: Final = 4
"""Replicas per epoch that an owner challenges in full because another holder has reported them missing."""
OWED: Final = ("owed",)


class _Ask:
    """A storage challenge that we have sent and that awaits its response."""

    __slots__ = ("deadline", "epoch", "left", "weight")

    def __init__(self, epoch: int, indexes: tuple[int, ...], deadline: Millis) -> None:
        self.epoch = epoch
        self.deadline = deadline
        self.left = dict.fromkeys(indexes)
        self.weight = len(indexes) * SEGMENT


class _Read(NamedTuple):
    """A disk read that the host is performing to answer a storage challenge: the challenger and the chunks."""

    peer: NodeId
    epoch: int
    chunks: tuple[Digest, ...]


class ChallengeScheduler:
    """Sends and answers one node's storage challenges. `custodies` and `seeds` are shared and must not be replaced."""

    def __init__(
        self,
        me: NodeId,
        network: Network,
        limits: ReplicateLimits,
        custodies: CustodyTable,
        seeds: dict[int, Digest],
        rng: "Random",
        is_current: Callable[[NodeId], bool],
        shedding: Callable[[], Shedding],
        permits: Callable[[NodeId, NodeId], bool],
    ) -> None:
        self._permits = permits
        self._is_current = is_current
        self._shedding = shedding
        self._me = me
        self._network = network
        self._limits = limits
        self._custodies = custodies
        self._seeds = seeds
        self._rng = rng
        self._secret = b""
        self._nonces = 0
        self._epoch = 0
        self._queue: dict[NodeId, dict[Digest, int]] = {}
        """The number of segments that this round has yet to request, by holder and chunk."""
        self._turns: dict[NodeId, int] = {}
        """The epoch of each holder's last turn."""
        self._owed = _read_owed(custodies.rows.get(HOLDINGS, OWED))
        """The segments of missed challenges, by holder and chunk."""
        self._returned: set[NodeId] = set()
        """Holders that have connected, or passed a challenge after being given up, since the last round."""
        self._reported: list[tuple[NodeId, Digest]] = []
        self._asks: dict[tuple[NodeId, Digest], _Ask] = {}
        self._asked_bytes = 0
        self._armed = False
        self._reads: dict[int, _Read] = {}
        self._ref = 0
        self._items: dict[NodeId, int] = {}
        self.health = HolderHealth(limits)
        self.up: dict[NodeId, None] = {}
        """The connected peers."""
        self.heard = Millis(0)
        """When the last valid frame arrived from any peer."""

    def on_peer_up(self, peer: NodeId) -> None:
        """Record a connection. If the peer was given up, the next round finds out which replicas it still has."""
        self.up[peer] = None
        if self._custodies:
            self._returned.add(peer)

    def new_epoch(self) -> None:
        """Reset the per-epoch counters, and drop reads that have been pending for several epochs."""
        self._items.clear()
        for ref in [ref for ref, read in self._reads.items() if read.epoch not in self._seeds]:
            del self._reads[ref]

    def begin(self, now: Millis, epoch: int) -> list[Action]:
        """Challenge the holders whose turn it is, and the single replicas that are due."""
        if epoch not in self._seeds:
            return []
        self._epoch = epoch
        self._queue = {}
        shared: dict[NodeId, list[Deposit]] = {}
        failing: set[NodeId] = set()
        for chunk, custody in self._custodies.watched.items():
            for node, holding in custody.holders.items():
                if self._is_due(now, custody, node, holding):
                    self._queue.setdefault(node, {})[chunk] = 1
                if holding.live:
                    shared.setdefault(node, []).append(custody.deposit)
                    if holding.misses:
                        failing.add(node)
        self._sample(shared, failing)
        for node, chunk in self._reported:
            self._queue.setdefault(node, {})[chunk] = CHALLENGED
        self._reported.clear()
        self._returned.clear()
        return self._pump(now)

    def _is_due(self, now: Millis, custody: Custody, node: NodeId, holding: HolderState) -> bool:
        """Return whether to challenge one replica in this round, whatever the sample."""
        if holding.recall:
            return True
        if not holding.live:
            return node in self._returned or self._epoch % self._limits.sync_hours == 0
        if holding.misses or holding.passed < (self.health.losing_since(now, node) or 0):
            return True
        # A surplus replica is released only by a node that has seen the others pass for this very chunk.
        is_surplus = custody.mine >= 0 and len(custody.ring) > self._custodies.copies
        return is_surplus and holding.passed < now - self._limits.repair_ms // 2

    def _sample(self, shared: dict[NodeId, list[Deposit]], failing: set[NodeId]) -> None:
        """Queue the samples of the holders that have waited longest for their turn."""
        limits = self._limits
        last = self._epoch - limits.challenge_hours
        oldest = self._epoch - limits.era_hours
        self._turns = {node: turn for node, turn in self._turns.items() if oldest < turn <= self._epoch}
        due = [node for node in shared if self._turns.get(node, last) <= last]
        due.sort(key=lambda node: self._turns.get(node, oldest))
        share = 1 if self._shedding() is Shedding.PROOFS else sampling.segments_per_holder(limits, len(shared))
        for node in due[: sampling.holders_per_epoch(limits, len(shared))]:
            self._turns[node] = self._epoch
            # A failing holder still owes its last sample, and an earlier release sends 32 segments for each draw.
            draws = share if self._is_current(node) and node not in failing else 1
            self._queue.setdefault(node, {}).update(sampling.draw(self._rng, shared[node], draws))

    def vouches_for(self, now: Millis, node: NodeId, holding: HolderState) -> bool:
        """Return whether our own recent challenges indicate that a holder still has a replica."""
        sampled = self.health.last_passed(node)
        if holding.misses and holding.silent is not None:
            sampled = min(sampled, holding.silent)
        return max(holding.passed, sampled) >= now - self._limits.seen_ms

    def double_check(self, node: NodeId, chunk: Digest) -> None:
        """Challenge a replica in full in the next round, unless too many have been reported missing."""
        if len(self._reported) < DOUBLE_CHECKS:
            self._reported.append((node, chunk))

    def _pump(self, now: Millis) -> list[Action]:
        """Send queued challenges while the requested bytes in flight are below the limit."""
        actions: list[Action] = []
        if self._epoch not in self._seeds:  # the round took so long that its seed has expired
            self._queue = {}
        while self._queue and self._asked_bytes < self._limits.asked_bytes:
            node, chunks = next(iter(self._queue.items()))
            items: list[tuple[Digest, Digest, tuple[int, ...]]] = []
            nonce = None if self._is_current(node) else self._nonce()
            while chunks and len(items) < ITEMS_MAX and self._asked_bytes < self._limits.asked_bytes:
                item = self._ask(now, node, *chunks.popitem(), nonce)
                if item is not None:
                    items.append(item)
            if not chunks:
                del self._queue[node]
            if items:
                actions.append(Send(node, Channel.REPLICAS, self._encode(items, nonce)))
        if self._asks and not self._armed:
            self._armed = True
            actions.append(SetTimer(ASKS, next(iter(self._asks.values())).deadline))
        return actions

    def _encode(self, items: list[tuple[Digest, Digest, tuple[int, ...]]], nonce: Digest | None) -> bytes:
        if nonce is None:
            return frames.encode_sample_request(SampleRequest(self._epoch, tuple(items)))
        return frames.encode_challenge(self._epoch, nonce, [(chunk, name) for chunk, name, _ in items])

    def _nonce(self) -> Digest:
        """Return a new nonce for each frame, since holders could share it. It is hashed to hide the RNG's state."""
        self._secret = self._secret or self._rng.randbytes(32)
        self._nonces += 1
        return digest("challenge nonce", self._network, self._secret + self._nonces.to_bytes(8, "big"))

    def _ask(
        self, now: Millis, node: NodeId, chunk: Digest, count: int, nonce: Digest | None
    ) -> tuple[Digest, Digest, tuple[int, ...]] | None:
        """Start a challenge of `count` segments, or of those that a nonce selects, and return its message item.

        Returns None if the storage node is gone or is already being challenged.
        """
        custody = self._custodies.watched.get(chunk)
        holding = custody.holders.get(node) if custody is not None else None
        if custody is None or holding is None or (node, chunk) in self._asks:
            return None
        holding.recall = False
        if nonce is not None:
            indexes = challenge(self._network, nonce, holding.name, self._epoch, custody.deposit.size)
        else:
            total = segment_count(custody.deposit.size)
            drawn = self._owed.get((node, chunk)) or self._rng.sample(range(total), min(count, total, CHALLENGED))
            indexes = tuple(sorted(drawn))
        ask = _Ask(self._epoch, indexes, Millis(now + self._limits.answer_ms))
        self._asks[node, chunk] = ask
        self._asked_bytes += ask.weight
        return chunk, holding.name, indexes

    def on_shown(self, now: Millis, peer: NodeId, frame: SegmentsShown) -> list[Action]:
        """Verify the replica segments that answer our challenge. One invalid segment invalidates the whole message."""
        for chunk, segments in frame.items:
            fault = self._fault(now, peer, frame.epoch, chunk, segments)
            if fault is not None:
                return [Noted(Rejected(peer, fault))]
        actions: list[Action] = []
        for chunk, segments in frame.items:
            ask = self._asks[peer, chunk]
            for segment in segments:
                del ask.left[segment.number]
            if not ask.left:
                del self._asks[peer, chunk]
                self._asked_bytes -= ask.weight
                actions += self._on_passed(now, peer, chunk)
        return actions + self._pump(now) if self._queue else actions

    def _fault(self, now: Millis, peer: NodeId, epoch: int, chunk: Digest, segments: tuple[Segment, ...]) -> str | None:
        ask = self._asks.get((peer, chunk))
        if ask is None or ask.epoch != epoch or now >= ask.deadline:
            return "a response to no open challenge"
        custody = self._custodies[chunk]
        root = custody.deposit.roots[custody.holders[peer].j]
        size = custody.deposit.size
        last = -1
        for segment in segments:
            if segment.number <= last or segment.number not in ask.left:
                return "a segment that was not requested"
            last = segment.number
            if not verify_segment(root, size, segment):
                return "a segment that does not match the replica"
        return None

    def _on_passed(self, now: Millis, peer: NodeId, chunk: Digest) -> list[Action]:
        custody = self._custodies[chunk]
        holding = custody.holders[peer]
        was_silent = holding.misses > 0
        holding.passed = now
        holding.misses = 0
        holding.silent = None
        actions: list[Action] = [Noted(Challenged(chunk, holding.j, peer, passed=True))]
        was_live = holding.live
        if not was_live and custody.ring and not self._permits(custody.deposit.owner, peer):
            holding.recall = False
            self._owed.pop((peer, chunk), None)
            return actions
        self.health.on_passed(now, peer, was_live=was_live)
        self._owed.pop((peer, chunk), None)
        if not was_live:
            self._returned.add(peer)
            holding.live = True
            holding.recall = False
            custody.update_ring(self._me)
            if peer in custody.vacant:
                custody.vacant.remove(peer)
        if was_silent or not was_live:
            actions += self._custodies.save(custody)
        return actions

    def on_deadline(self, now: Millis) -> tuple[list[Action], list[tuple[Digest, NodeId]]]:
        """Close expired challenges. Return the actions, and the live holders that have been failing for too long."""
        self._armed = False
        actions: list[Action] = []
        failed: list[tuple[Digest, NodeId]] = []
        limits = self._limits
        # A missed challenge is repeated once per epoch with jitter, so the round nearest the repair time decides.
        since = now - limits.repair_ms + limits.epoch_ms // 2
        silent = since + limits.repair_ms // 4
        owed = len(self._owed)
        for key in list(self._expired(now)):
            ask = self._asks.pop(key)
            self._asked_bytes -= ask.weight
            node, chunk = key
            holding = self._custodies[chunk].holders[node]
            actions.append(Noted(Challenged(chunk, holding.j, node, passed=False)))
            if self.health.last_passed(node) < ask.deadline - limits.answer_ms:
                self._queue.pop(node, None)  # or an absent holder would delay the round for all others
            if self.up or self.heard > ask.deadline - limits.answer_ms:
                if holding.live:
                    self._owed[key] = tuple(ask.left)
                holding.misses += 1
                holding.silent = now if holding.silent is None else holding.silent
                if holding.misses == 1:  # stored, so that the count survives on a node that is off every night
                    actions += self._custodies.save(self._custodies[chunk])
            is_gone = holding.passed <= since and holding.silent is not None and holding.silent <= silent
            # after our own restart, give the holder time to respond
            is_gone &= holding.watched <= now - limits.repair_ms // 4
            if holding.live and is_gone and holding.misses >= limits.misses_min:
                failed.append((chunk, node))
                self.health.on_given_up(now, node)
        if len(self._owed) > owed:
            actions += self._save_owed()
        return actions + self._pump(now), self._with_other_chunks(failed)

    def _with_other_chunks(self, failed: list[tuple[Digest, NodeId]]) -> list[tuple[Digest, NodeId]]:
        """Add the other watched chunks of those failed holders that have passed no challenge at all."""
        gone = {node for _, node in failed if self.health.presumed.get(node) is Presumption.GONE}
        others = [
            (chunk, node)
            for chunk, custody in (self._custodies.watched.items() if gone else ())
            for node, holding in custody.holders.items()
            if node in gone and holding.live
        ]
        return [*dict.fromkeys(failed + others)]

    def _save_owed(self) -> list[Action]:
        """Store the segments of missed challenges, so that a restart does not forgive them."""
        watched = self._custodies.watched
        self._owed = {
            (node, chunk): indexes
            for (node, chunk), indexes in self._owed.items()
            if chunk in watched and node in watched[chunk].holders
        }
        row: list[Value] = [[*key, *indexes] for key, indexes in self._owed.items()]
        return [*self._custodies.rows.put(HOLDINGS, OWED, encode(row))]

    def _expired(self, now: Millis) -> "Iterator[tuple[NodeId, Digest]]":
        for key, ask in self._asks.items():  # in deadline order, since all have the same timeout
            if ask.deadline > now:
                return
            yield key

    def is_asking(self, node: NodeId, chunk: Digest) -> bool:
        """Return whether a challenge of ours is open."""
        return (node, chunk) in self._asks

    def forget(self, chunk: Digest, node: NodeId | None = None) -> None:
        """Drop our open challenges for a chunk or one of its holders. Call this before removing either."""
        for key in [key for key in self._asks if key[1] == chunk and node in {None, key[0]}]:
            self._asked_bytes -= self._asks.pop(key).weight

    def on_asked(self, peer: NodeId, frame: SegmentsAsked | SampleRequest) -> list[Action]:
        """Answer a challenge by letting the host read the segments. Report replicas we no longer hold or renewed."""
        spent = self._items.get(peer, 0) + len(frame.items)
        fault = self._refusal(peer, frame, spent)
        if fault is not None:
            return [Noted(Rejected(peer, fault))]
        if spent == len(frame.items) and len(self._items) >= self._limits.peers_max:
            return [Noted(Rejected(peer, "challenges from too many peers"))]
        self._items[peer] = spent
        actions: list[Action] = []
        stale = []
        wants: list[tuple[Digest, Want]] = []
        for at in range(len(frame.items)):
            chunk, receipt = frame.items[at][0], frame.items[at][1]
            custody = self._custodies.get(chunk)
            if custody is None or custody.signed is None:
                if chunk not in self._custodies.removals:  # the frame would confirm a deletion
                    actions.append(Send(peer, Channel.REPLICAS, frames.encode_released(chunk)))
                continue
            if peer != custody.deposit.owner and peer not in custody.holders:
                continue  # 512 KiB for any requester would allow amplification; a replaced holder is not at fault
            custody.asked[peer] = frame.epoch
            if receipt != custody.name:  # the challenger has missed a renewal
                stale.append(custody.signed)
                if receipt != custody.before:
                    continue
            holding = custody.holders.get(peer)
            if holding is not None and not holding.live:
                holding.recall = True
            deposit = custody.deposit
            indexes = self._requested(frame, at, deposit.size)
            root = deposit.roots[custody.mine]
            wants += [(chunk, Want(chunk, root, indexes[i : i + _GROUP])) for i in range(0, len(indexes), _GROUP)]
        if stale:
            actions.append(Send(peer, Channel.REPLICAS, frames.encode_receipts_notice(tuple(stale))))
        return actions + self._request_reads(peer, frame.epoch, wants)

    def _requested(self, frame: SegmentsAsked | SampleRequest, at: int, size: int) -> tuple[int, ...]:
        """Return the segments that item `at` of a challenge requests from a replica of this size."""
        if isinstance(frame, SampleRequest):
            return frame.items[at][2]
        return challenge(self._network, frame.nonce or self._seeds[frame.epoch], frame.items[at][1], frame.epoch, size)

    def _refusal(self, peer: NodeId, frame: SegmentsAsked | SampleRequest, spent: int) -> str | None:
        if frame.epoch not in self._seeds:
            return "a challenge for an epoch that is not current"
        if spent > self._limits.items_peer_max:
            return "too many challenges in one epoch"
        parts = 0
        for at in range(len(frame.items)):
            custody = self._custodies.get(frame.items[at][0])
            if custody is None or custody.signed is None:
                continue
            if custody.asked.get(peer, -1) >= frame.epoch:
                return "a second challenge in one epoch"
            indexes = self._requested(frame, at, custody.deposit.size)
            if indexes[-1] >= segment_count(custody.deposit.size):  # the host would report the replica as damaged
                return "a challenge for a segment that does not exist"
            parts += len(indexes)
        if len(self._reads) + 2 * parts // _GROUP + 1 > self._limits.reads_max:
            return "a challenge while too many are open"
        return None

    def _request_reads(self, peer: NodeId, epoch: int, wants: list[tuple[Digest, Want]]) -> list[Action]:
        """Request reads of at most _GROUP segments each, combining small replicas."""
        actions: list[Action] = []
        group: list[tuple[Digest, Want]] = []
        filled = 0
        for one in [*wants, None]:
            if group and (one is None or filled + len(one[1].indexes) > _GROUP):
                self._ref += 1
                self._reads[self._ref] = _Read(peer, epoch, tuple(chunk for chunk, _ in group))
                actions.append(Noted(ReadSegments(self._ref, tuple(want for _, want in group))))
                group = []
                filled = 0
            if one is not None:
                group.append(one)
                filled += len(one[1].indexes)
        return actions

    def on_read(self, order: SegmentsRead) -> tuple[list[Action], list[Digest]]:
        """Respond with the segments that the host has read. Return the actions and the unreadable chunks."""
        read = self._reads.pop(order.ref, None)
        if read is None:
            return [], []
        items = []
        damaged = []
        for chunk, segments in zip(read.chunks, order.segments, strict=True):
            if segments is None:
                damaged += [chunk] if chunk in self._custodies else []  # unless an earlier read already reported it
            else:
                items.append((chunk, segments))
        if not items:
            return [], damaged
        return [Send(read.peer, Channel.REPLICAS, frames.encode_segments(read.epoch, items))], damaged


def _read_owed(row: bytes | None) -> dict[tuple[NodeId, Digest], tuple[int, ...]]:
    """Parse the stored segments of missed challenges, skipping damaged entries."""
    owed = {}
    for entry in read_fields(row):
        match entry:
            case [bytes(node), bytes(chunk), *indexes]:
                owed[NodeId(node), Digest(chunk)] = tuple(index for index in indexes if isinstance(index, int))
            case _:
                pass
    return owed
