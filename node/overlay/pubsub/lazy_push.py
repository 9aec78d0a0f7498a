"""Lazy push: advertising messages (IHAVE), requesting missed ones (IWANT), and tracking promises.

Each ID that we request is a promise by the peer that advertised it. The promise is kept if the message arrives from any
peer within `followup_ms`. A peer gets one offence per heartbeat in which it breaks promises, however many, because
honest links stall too. Each kept promise cancels one offence. Up to `asks_max` peers are asked for the same message,
since the first response may be lost.

IHAVE goes to peers outside the mesh. If there are fewer than `lazy` of them, mesh peers receive it too. In a network of
ten nodes all peers are in the mesh, and a frame dropped by a full send queue would otherwise never be recovered. A
message is advertised to mesh peers only once, unless there are no other peers, or our requests or penalties indicate
losses. It is never advertised to a peer that has sent it to us.

Source: gossipsub-v1.0.md, "Gossip emission"; gossipsub-v1.1.md, "Adaptive Gossip Dissemination", "Spam Protection
Measures".
"""

from collections import deque
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field

from consensus.ids import Millis, NodeId
from node.overlay.machine import Action, Channel, Noted, Send
from node.overlay.pubsub.meshes import Meshes
from node.overlay.pubsub.scoring import Authors, ScoreLimits, Scores
from node.overlay.pubsub.seen import Cache, SeenCache, author_of
from node.overlay.pubsub.topics import GossipLimits, Throttled
from node.overlay.wire import SEQNO_BYTES, Ihave, Message, Rpc, encode_publish, encode_rpc, peer_id

_ID_BYTES = len(peer_id(NodeId(bytes(32)))) + SEQNO_BYTES


class _Share:
    """A peer's quota usage. The counters belong to heartbeat `beat`, and `served` to history window `age`."""

    __slots__ = ("age", "asked", "beat", "ihaves", "octets", "served", "throttled", "unwanted", "wanted")

    def __init__(self) -> None:
        self.asked = 0  # ids promised by the peer and not yet due
        self.beat = 0
        self.ihaves = 0
        self.wanted = 0
        self.octets = 0
        self.throttled = False
        self.age = 0
        self.served: dict[bytes, int] = {}
        self.unwanted: dict[bytes, Millis] = {}  # expiry by message ID, oldest first


@dataclass(frozen=True, slots=True, eq=False, repr=False)
class LazyPush:
    """The state for advertising gossip messages by ID (IHAVE) and requesting missed ones (IWANT)."""

    _me: NodeId
    _limits: GossipLimits
    _thresholds: ScoreLimits
    _scores: Scores
    _authors: Authors
    _seen: SeenCache
    _cache: Cache
    _shares: dict[NodeId, _Share] = field(default_factory=dict, init=False)
    _promises: dict[bytes, list[NodeId]] = field(default_factory=dict, init=False)
    _due: deque[tuple[Millis, bytes, NodeId]] = field(default_factory=deque, init=False)

    @property
    def waiting(self) -> bool:
        """Whether any message that a peer advertised and we requested has yet to arrive."""
        return bool(self._due)

    def enter(self, peer: NodeId) -> None:
        """Add a connected peer."""
        self._shares[peer] = _Share()

    def lose(self, peer: NodeId) -> None:
        """Remove a disconnected peer. Messages that it promised must be requested from others."""
        del self._shares[peer]

    def on_message(self, now: Millis, message_id: bytes) -> None:
        """Credit the peers from which we requested an advertised message, now that it has arrived."""
        for peer in self._promises.pop(message_id, ()):
            self._scores.on_promise_kept(now, peer)

    def on_ihave(self, now: Millis, peer: NodeId, adverts: Iterable[Ihave], topics: Iterable[str]) -> list[Action]:
        """Send IWANT for advertised messages that we are missing on subscribed topics."""
        limits = self._limits
        share = self._count(now, peer)
        out: list[Action] = []
        share.ihaves += 1
        if share.ihaves > limits.ihaves_max:
            self._throttle(peer, share, "IHAVEs", out)
            return out
        seen = self._seen.ids
        promises = self._promises
        due = Millis(now + limits.followup_ms)
        wanted: list[bytes] = []
        for message_id in [each for topic, ids in adverts if topic in topics for each in ids if each not in seen]:
            if len(message_id) != _ID_BYTES:
                continue
            asked = promises.get(message_id)
            if asked is not None and (peer in asked or len(asked) >= limits.asks_max):
                continue
            author = author_of(message_id)
            if author == self._me or not self._authors.admits(now, author, message_id[-SEQNO_BYTES:], 0):
                continue
            if share.asked >= limits.asked_max or len(self._due) >= limits.promises_max:
                self._throttle(peer, share, "messages advertised by IHAVE", out)
                break
            if asked is None:
                promises[message_id] = [peer]
            else:
                asked.append(peer)
            self._due.append((due, message_id, peer))
            share.asked += 1
            wanted.append(message_id)
        out.extend([Send(peer, Channel.GOSSIP, encode_rpc(Rpc(iwant=some))) for some in self._by_frame(wanted)])
        return out

    def on_iwant(self, now: Millis, peer: NodeId, wanted: Sequence[bytes]) -> list[Action]:
        """Send the messages requested by an IWANT, within the peer's quota."""
        limits = self._limits
        share = self._count(now, peer)
        out: list[Action] = []
        served = share.served
        messages = []
        for message_id in wanted:
            if share.wanted >= limits.wanted_max:
                self._throttle(peer, share, "IDs requested by IWANT", out)
                break
            share.wanted += 1
            message = self._cache.get(message_id)
            if message is None:
                continue
            times = served.get(message_id, 0)
            size = len(message.raw)
            if (
                times >= limits.retransmissions
                or (not times and len(served) >= limits.served_max)
                or (share.octets and share.octets + size > limits.served_bytes_max)
            ):
                self._throttle(peer, share, "messages requested by IWANT", out)
                continue
            served[message_id] = times + 1
            share.octets += size
            messages.append(message)
        out.extend([Send(peer, Channel.GOSSIP, frame) for frame in batches(messages, limits.frame_bytes)])
        return out

    def has(self, now: Millis, peer: NodeId, message_id: bytes) -> None:
        """Record that a peer has a message, so that it is sent only on request."""
        unwanted = self._shares[peer].unwanted
        while unwanted and (len(unwanted) >= self._limits.unwanted_max or next(iter(unwanted.values())) <= now):
            del unwanted[next(iter(unwanted))]
        unwanted.setdefault(message_id, Millis(now + self._limits.unwanted_ms))

    def offer(self, now: Millis, message: Message, peers: Iterable[NodeId]) -> list[Action]:
        """Advertise a message that its author delivered, and tell the peers not to advertise it to us."""
        self.has(now, message.author, message.id)
        ids = (message.id,)
        receipt = encode_rpc(Rpc(idontwant=ids))
        offer = encode_rpc(Rpc(ihave=(Ihave(message.topic, ids),), idontwant=ids))
        return [Send(peer, Channel.GOSSIP, offer if self.wants(peer, message.id) else receipt) for peer in peers]

    def wants(self, peer: NodeId, message_id: bytes) -> bool:
        """Return whether a connected peer is not known to have a message."""
        return message_id not in self._shares[peer].unwanted

    def penalise_broken_promises(self, now: Millis) -> None:
        """Penalise the peers that advertised a message but did not deliver it in time when asked."""
        broken: dict[NodeId, None] = {}
        while self._due and self._due[0][0] <= now:
            _, message_id, peer = self._due.popleft()
            share = self._shares.get(peer)
            if share is not None and share.asked:
                share.asked -= 1
            asked = self._promises.get(message_id)
            if asked is not None and peer in asked:
                broken[peer] = None
                asked.remove(peer)
                if not asked:
                    del self._promises[message_id]
        for peer in broken:
            self._scores.on_offence(now, peer)

    def send_ihave(self, now: Millis, meshes: Meshes) -> list[Action]:
        """Send IHAVE to some peers outside each mesh.

        An advertisement is the second chance for a message that the mesh has lost, so it goes to a random choice of
        peers at each heartbeat for which the message is cached. Each peer is told only what it may lack, and nothing if
        it wants none of that. Most peers lack the same messages, so the frames for each list are encoded once.
        """
        limits = self._limits
        threshold = self._thresholds.gossip
        out: list[Action] = []
        has_losses = self.waiting or bool(self._scores.tainted)
        fresh = self._cache.ids_of_last(1)
        for topic, ids in self._cache.ids_of_last(limits.history_advertised).items():
            mesh = meshes.of.get(topic, {})
            members = meshes.members.get(topic, {})
            able = [peer for peer in members if peer not in mesh and self._scores.ok(now, peer, threshold)]
            chosen = list(meshes.pick(able, max(limits.lazy, len(able) * limits.lazy_percent // 100)))
            if len(chosen) < limits.lazy:
                chosen.extend(meshes.pick(list(mesh), limits.lazy - len(chosen)))
            newest = ids[: limits.advertised_max]
            for_mesh = newest
            if able and not has_losses:  # the mesh has been sent these messages, so one reminder is enough
                for_mesh = newest[: len(fresh.get(topic, ()))]
            frames: dict[tuple[bytes, ...], list[bytes]] = {}
            for peer in chosen:
                missed = self._cache.possibly_missed(peer, for_mesh if peer in mesh else newest)
                if not any(self.wants(peer, message_id) for message_id in missed):
                    continue
                if missed not in frames:
                    frames[missed] = [encode_rpc(Rpc(ihave=(Ihave(topic, some),))) for some in self._by_frame(missed)]
                out.extend([Send(peer, Channel.GOSSIP, frame) for frame in frames[missed]])
        return out

    def _by_frame(self, ids: Sequence[bytes]) -> list[tuple[bytes, ...]]:
        most = self._limits.frame_ids_max
        return [tuple(ids[first : first + most]) for first in range(0, len(ids), most)]

    def _count(self, now: Millis, peer: NodeId) -> _Share:
        """Return a peer's quota usage, resetting the counters for a new heartbeat or history window."""
        share = self._shares[peer]
        beat = now // self._limits.heartbeat_ms
        if share.beat != beat:
            share.beat = beat
            share.throttled = False
            share.ihaves = share.wanted = share.octets = 0
            age = beat // self._limits.history
            if share.age != age:
                share.age = age
                share.served.clear()
        return share

    @staticmethod
    def _throttle(peer: NodeId, share: _Share, what: str, out: list[Action]) -> None:
        if not share.throttled:
            share.throttled = True
            out.append(Noted(Throttled(peer, what)))


def batches(messages: Sequence[Message], frame_bytes: int) -> list[bytes]:
    """Pack messages into frames of about `frame_bytes`. A longer message gets its own frame."""
    if len(messages) == 1:
        return [encode_publish(messages)]
    frames: list[bytes] = []
    batch: list[Message] = []
    size = 0
    for message in messages:
        if batch and size + len(message.raw) > frame_bytes:
            frames.append(encode_publish(batch))
            batch = []
            size = 0
        batch.append(message)
        size += len(message.raw)
    if batch:
        frames.append(encode_publish(batch))
    return frames
