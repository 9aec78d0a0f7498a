"""The gossipsub 1.2 router, which accepts only signed messages (the StrictSign policy).

A node keeps a mesh of about D peers for each subscribed topic (meshes) and forwards every new message to them
immediately. On each heartbeat it advertises recent messages to some other peers, which request any they have missed
(lazy_push). A loss on a mesh link therefore delays a message but does not lose it.

    frame → graylisted? → decode → subscriptions → messages → GRAFT, PRUNE → IHAVE, IWANT
    message → seen? ours? → old, over budget? → signature → validator → deliver, cache, forward

Rules beyond the specification:

* An invalid message changes only its sender's score, and the rest of its frame is skipped. After a forged signature (62
  µs to check), nothing in that frame is worth checking. Honest peers validate before forwarding, so they are
  unaffected.
* A frame is built once for all recipients, and messages are forwarded as received (wire.compact removes unsigned
  fields). Bursts are sent in batches (pacing).
* A node that receives a long message sends IDONTWANT to its mesh before validating it, but after checking its
  signature. Otherwise a forgery could suppress the real message with that ID. A very long message goes to a few peers
  at a time (large_messages).
* Heartbeats are infrequent while nothing is cached, promised or missing. Any change to that schedules one.
* Replays are rejected by the author's sequence floor (scoring). Floors are lost on restart, so an old message can pass
  once. The validators, which know when their records expire, must reject it.
* On an active topic, opportunistic grafting judges mesh peers by their deliveries and not by their time in the mesh,
  which a free rider earns by doing nothing.
* Our sequence numbers are Unix nanoseconds, so they increase across restarts. While our clock is behind that of an
  earlier run by more than `seen_ms`, our messages are ignored, unless it was the earlier clock that was wrong.

Source: gossipsub-v1.0.md, gossipsub-v1.1.md, gossipsub-v1.2.md, pubsub/README.md in libp2p/specs;
docs/internals/architecture.md.
"""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Final

from consensus.encoding import MalformedError
from consensus.ids import Millis, NodeId
from consensus.reasons import Acceptance
from node.overlay import wire
from node.overlay.machine import Action, Channel, Finished, Noted, Rejected, Send, SetTimer, TimerKey, Verify
from node.overlay.pubsub.large_messages import StaggeredSender, Turn
from node.overlay.pubsub.lazy_push import LazyPush, batches
from node.overlay.pubsub.meshes import Meshes
from node.overlay.pubsub.pacing import Outgoing, Pacer
from node.overlay.pubsub.scoring import AuthorLimits, Authors, ScoreLimits, Scores
from node.overlay.pubsub.seen import Cache, SeenCache
from node.overlay.pubsub.topics import (
    Delivered,
    GossipLimits,
    GossipRefused,
    Graylisted,
    Publish,
    Subscribe,
    Throttled,
    Unsubscribe,
    Validate,
)

if TYPE_CHECKING:
    import random

HEARTBEAT: Final[TimerKey] = ("gossip", "heartbeat")
FLUSH: Final[TimerKey] = ("gossip", "flush")
TURN: Final[TimerKey] = ("gossip", "turn")


class _Fanout:
    """The peers that receive our messages on a topic that we do not subscribe to."""

    __slots__ = ("last", "peers")

    def __init__(self) -> None:
        self.last = Millis(0)
        self.peers: dict[NodeId, None] = {}


class Gossip:
    """A peer's gossip component: Channel.GOSSIP, ("gossip", …) timers, and Subscribe, Unsubscribe and Publish."""

    def __init__(
        self,
        me: NodeId,
        sign: Callable[[bytes], bytes],
        rng: "random.Random",
        verify: Verify,
        validators: Mapping[str, Validate],
        limits: GossipLimits | None = None,
        scores: ScoreLimits | None = None,
        authors: AuthorLimits | None = None,
    ) -> None:
        """Create a router. `sign` is plain Ed25519 with our key, and `validators` defines the known topics."""
        self._me = me
        self._sign = sign
        self._rng = rng
        self._verify = verify
        self._validators = validators
        self._limits = limits = limits or GossipLimits()
        self._thresholds = scores or ScoreLimits()
        budgets = authors or AuthorLimits()
        self._scores = Scores(self._thresholds)
        self._authors = Authors(budgets)
        self._seen = SeenCache(limits, self._authors)
        self._cache = Cache(limits)
        self._pacer = Pacer(me, limits, budgets)
        self._meshes = Meshes(me, rng, limits, self._scores, self._thresholds)
        self._lazy = LazyPush(me, limits, self._thresholds, self._scores, self._authors, self._seen, self._cache)
        self._turns = StaggeredSender(limits, self._cache)
        self._next_turn: Millis | None = None
        self._shunned: dict[NodeId, None] = {}
        self._fanout: dict[str, _Fanout] = {}
        self._seqno = 0
        self._hello = b""
        self._next_beat = Millis(0)
        self._next_flush: Millis | None = None
        self._next_mix = Millis(0)
        self._taken = 0
        """Messages accepted from others since the last opportunistic grafting."""

    def mesh(self, topic: str) -> tuple[NodeId, ...]:
        """Return the peers in our mesh for a topic."""
        return tuple(self._meshes.of.get(topic, ()))

    def meshes_of(self, peer: NodeId) -> list[str]:
        """Return the topics in whose meshes we have a peer."""
        return sorted(topic for topic, mesh in self._meshes.of.items() if peer in mesh)

    @property
    def meshed(self) -> Collection[NodeId]:
        """The peers in any of our meshes."""
        return {peer for mesh in self._meshes.of.values() for peer in mesh}

    def waiting(self) -> tuple[int, int]:
        """Return the number of queued outgoing messages: our own, and forwarded ones."""
        return self._pacer.waiting()

    def score(self, now: Millis, peer: NodeId) -> float:
        """Return a peer's score, or 0 if it is not connected."""
        return self._scores.value(now, peer)

    def start(self, now: Millis) -> list[Action]:
        """Schedule the first heartbeat at a random time, so that nodes started together are not synchronised."""
        self._next_beat = Millis(now + 1 + self._rng.randrange(self._limits.heartbeat_ms))
        self._next_mix = Millis(now + self._limits.opportunistic_ms)
        return [SetTimer(HEARTBEAT, self._next_beat)]

    def on_peer_up(self, now: Millis, peer: NodeId, dialled: bool) -> list[Action]:
        """Add a peer and send it our subscriptions."""
        out = self.on_peer_lost(now, peer)
        if len(self._meshes.peers) >= self._limits.peers_max:
            out.append(Noted(Throttled(peer, "too many gossip peers")))
            return out
        self._meshes.enter(peer, dialled=dialled)
        self._lazy.enter(peer)
        self._scores.enter(now, peer)
        if self._hello:
            out.append(Send(peer, Channel.GOSSIP, self._hello))
        return out

    def on_stream_renewed(self, peer: NodeId) -> list[Action]:
        """Repeat our subscriptions, and the GRAFTs for the meshes in which we have a peer."""
        if peer not in self._meshes.peers or not self._hello:
            return []
        grafts = wire.encode_rpc(wire.Rpc(graft=tuple(self.meshes_of(peer))))
        return [Send(peer, Channel.GOSSIP, self._hello + grafts)]  # protobuf merges concatenated messages

    def on_peer_lost(self, now: Millis, peer: NodeId) -> list[Action]:
        """Forget a peer, except for its penalties."""
        if peer not in self._meshes.peers:
            return []
        self._meshes.lose(peer)
        self._lazy.lose(peer)
        self._scores.leave(now, peer)
        self._shunned.pop(peer, None)
        for fanout in self._fanout.values():
            fanout.peers.pop(peer, None)
        return self._settle(now, self._pass_on(self._turns.lose(now, peer)))

    def on_frame(self, now: Millis, peer: NodeId, frame: bytes, exchange: int = 0) -> list[Action]:
        """Process a frame as shown in the module docstring."""
        if peer not in self._meshes.peers:
            return [Noted(Rejected(peer, "a gossip frame from a peer that is not connected"))]
        if peer in self._scores.tainted:
            score = self._scores.value(now, peer)
            if score < self._thresholds.graylist:
                if peer in self._shunned:
                    return []
                self._shunned[peer] = None
                return [Noted(Graylisted(peer, score))]
            self._shunned.pop(peer, None)
        if exchange:
            return self._reject(now, peer, "a gossip frame in an exchange")
        try:
            subscriptions, publish, ihave, iwant, graft, prune, idontwant = wire.decode_rpc(frame)
        except MalformedError as error:
            return self._reject(now, peer, str(error))
        meshes = self._meshes
        if subscriptions:
            meshes.on_subscriptions(peer, subscriptions, self._validators)
        out: list[Action] = []
        for message_id in idontwant[: self._limits.unwanted_max]:
            out.extend(self._has(now, peer, message_id))
        reason = self._messages(now, peer, publish, out) if publish else ""
        if reason:
            out.extend(self._reject(now, peer, reason))
            return self._settle(now, out)
        if graft:
            out.extend(meshes.on_grafts(now, peer, graft))
        if prune:
            out.extend(meshes.on_prunes(now, peer, prune))
        if (ihave or iwant) and self._scores.ok(now, peer, self._thresholds.gossip):
            if ihave:
                out.extend(self._lazy.on_ihave(now, peer, ihave, meshes.of))
            if iwant:
                out.extend(self._lazy.on_iwant(now, peer, iwant))
        return self._settle(now, out)

    def on_timer(self, now: Millis, key: TimerKey) -> list[Action]:
        """Handle a heartbeat, a batch flush, or the timeout of a large message transfer."""
        if key == HEARTBEAT:
            return self._heartbeat(now)
        out: list[Action] = []
        if key == TURN:
            self._next_turn = None
            out.extend(self._pass_on(self._turns.late(now)))
        if key == FLUSH:
            self._next_flush = None
            self._send(now, self._pacer.flush(now), out)
        return self._settle(now, out)

    def on_command(self, now: Millis, call: int, order: object) -> list[Action]:
        """Handle Publish, Subscribe or Unsubscribe. Other commands are ignored."""
        match order:
            case Publish(topic, data):
                return self._publish(now, call, topic, data)
            case Subscribe(topic):
                return self._subscribe(now, call, topic)
            case Unsubscribe(topic):
                return self._unsubscribe(now, call, topic)
            case _:
                return []

    def _publish(self, now: Millis, call: int, topic: str, data: bytes) -> list[Action]:
        validate = self._validators.get(topic)
        if validate is None:
            return [Finished(call, GossipRefused(f"there is no topic {topic}"))]
        if (acceptance := validate(topic, self._me, data)) is not Acceptance.ACCEPT:
            return [Finished(call, GossipRefused(f"the topic's validator returned {acceptance.value} for the message"))]
        if refusal := self._pacer.room(len(data)):
            return [Finished(call, GossipRefused(refusal))]
        seqno = max(self._seqno + 1, now * 1_000_000)
        try:
            message = wire.sign_message(self._me, seqno, topic, data, self._sign)
        except MalformedError as error:
            return [Finished(call, GossipRefused(str(error)))]
        self._seqno = seqno
        out: list[Action] = []
        self._send(now, self._pacer.publish(now, message), out)
        if topic in self._meshes.of:
            out.append(Noted(Delivered(topic, self._me, message.id, self._me, data)))
        out.append(Finished(call, message.id))
        return self._settle(now, out)

    def _subscribe(self, now: Millis, call: int, topic: str) -> list[Action]:
        topics = self._meshes.of
        if topic not in self._validators:
            return [Finished(call, GossipRefused(f"there is no topic {topic}"))]
        if topic in topics:
            return [Finished(call, None)]
        if len(topics) >= self._limits.topics_max:
            return [Finished(call, GossipRefused(f"already subscribed to {len(topics)} topics"))]
        out = self._announce(wire.Subscription(subscribe=True, topic=topic))
        fanout = self._fanout.pop(topic, None)
        out.extend(self._meshes.join(now, topic, () if fanout is None else fanout.peers))
        self._greet()
        out.append(Finished(call, None))
        return self._settle(now, out)

    def _unsubscribe(self, now: Millis, call: int, topic: str) -> list[Action]:
        if topic not in self._meshes.of:
            return [Finished(call, None)]
        out = self._announce(wire.Subscription(subscribe=False, topic=topic))
        out.extend(self._meshes.leave(now, topic))
        self._greet()
        out.append(Finished(call, None))
        return out

    def _announce(self, subscription: wire.Subscription) -> list[Action]:
        frame = wire.encode_rpc(wire.Rpc((subscription,)))
        return [Send(peer, Channel.GOSSIP, frame) for peer in self._meshes.peers]

    def _greet(self) -> None:
        self._hello = wire.encode_rpc(
            wire.Rpc(tuple([wire.Subscription(subscribe=True, topic=topic) for topic in self._meshes.of]))
        )

    def _reject(self, now: Millis, peer: NodeId, reason: str) -> list[Action]:
        self._scores.on_invalid(now, peer)
        return [Noted(Rejected(peer, reason))]

    def _messages(self, now: Millis, peer: NodeId, messages: Sequence[wire.Message], out: list[Action]) -> str:
        """Process a frame's messages. Stop at the first invalid one and return the reason, or "" if all are valid."""
        seen = self._seen.ids
        topics = self._meshes.of
        fresh: list[Outgoing] = []
        reason = ""
        for message in messages:
            message_id, author, topic, data, signature, raw = message
            is_long = len(raw) >= self._limits.long_bytes
            if is_long:
                out.extend(self._has(now, peer, message_id))
            if message_id in seen or author == self._me or topic not in topics:
                self._cache.add_holder(message_id, peer)
                continue
            if not self._authors.admits(now, author, message_id[-wire.SEQNO_BYTES :], len(raw)):
                self._lazy.on_message(now, message_id)
                continue
            signed = wire.signed_bytes(message)
            if not self._verify(author, signature, signed):
                reason = "a message with an invalid signature"
                break
            if is_long:
                refusal = wire.encode_rpc(wire.Rpc(idontwant=(message_id,)))
                out.extend([Send(each, Channel.GOSSIP, refusal) for each in self._meshes.of[topic]])
            acceptance = self._validators[topic](topic, author, data)
            if acceptance is Acceptance.REJECT:
                reason = f"a message that breaks the rules of {topic}"
                break
            accepted = acceptance is Acceptance.ACCEPT
            self._lazy.on_message(now, message_id)
            self._authors.charge(now, author, len(raw), known=accepted)
            self._seen.add(now, message_id)
            if accepted:
                kept = wire.compact(message, signed)
                self._scores.on_first_delivery(now, peer)
                self._taken += 1
                out.append(Noted(Delivered(topic, author, message_id, peer, data)))
                if len(kept.raw) >= self._limits.turns_bytes:
                    out.extend(self._take_turns(now, kept, self._meshes.of[topic]))
                elif self._has_reached_all(kept, peer):
                    self._cache.put(kept)
                    out.extend(self._lazy.offer(now, kept, self._meshes.of[topic]))
                else:
                    self._cache.put(kept)
                    fresh.append(Outgoing(kept, peer))
                self._cache.add_holder(message_id, peer)
        if fresh:
            self._send(now, self._pacer.relay(now, fresh), out)
        return reason

    def _has_reached_all(self, message: wire.Message, source: NodeId) -> bool:
        """Return whether the author has probably sent a message to all our peers itself, as in a small network.

        A burst is relayed anyway, because peers limit the offers that they accept per heartbeat.
        """
        limits = self._limits
        return (
            source == message.author
            and limits.offered_bytes <= len(message.data) < limits.long_bytes
            and len(self._meshes.peers) < limits.degree_low
            and len(self._cache) < limits.ihaves_max // 2
        )

    def _has(self, now: Millis, peer: NodeId, message_id: bytes) -> list[Action]:
        """Record that a peer has a long message, so that it is skipped and the next peer can be served."""
        self._lazy.has(now, peer, message_id)
        return self._pass_on(self._turns.has(now, peer, message_id))

    def _take_turns(self, now: Millis, message: wire.Message, peers: Iterable[NodeId]) -> list[Action]:
        """Start sending a very long message to its first few recipients."""
        others = [peer for peer in peers if peer != message.author]
        wanting = [peer for peer in others if self._lazy.wants(peer, message.id)]
        order = self._rng.sample(wanting, len(wanting))
        return self._pass_on(self._turns.begin(now, message, order, having=len(others) - len(wanting)))

    @staticmethod
    def _pass_on(sent: Iterable[Turn]) -> list[Action]:
        return [Send(peer, Channel.GOSSIP, frame) for frame, peers in sent for peer in peers]

    def _send(self, now: Millis, items: Sequence[Outgoing], out: list[Action]) -> None:
        """Send messages, with one frame per set of recipients, and schedule a flush for those still queued."""
        groups: dict[tuple[NodeId, ...], list[wire.Message]] = {}
        for message, source in items:
            if source == self._me:
                targets = self._audience(now, message)
                if len(message.raw) >= self._limits.turns_bytes:
                    out.extend(self._take_turns(now, message, targets))
                    continue
                self._cache.put(message)
            else:
                mesh = self._meshes.of.get(message.topic, ())
                without = (source, message.author)
                targets = tuple([peer for peer in mesh if peer not in without])
                if len(message.raw) >= self._limits.long_bytes:
                    targets = tuple([peer for peer in targets if self._lazy.wants(peer, message.id)])
            if targets:
                groups.setdefault(targets, []).append(message)
        for targets, messages in groups.items():
            for frame in batches(messages, self._limits.frame_bytes):
                out.extend([Send(peer, Channel.GOSSIP, frame) for peer in targets])
        due = self._pacer.due()
        if due is not None and (self._next_flush is None or due < self._next_flush):
            self._next_flush = due
            out.append(SetTimer(FLUSH, due))

    def _audience(self, now: Millis, message: wire.Message) -> tuple[NodeId, ...]:
        """Return the recipients of our own message: all subscribers, or only the mesh or fanout if it is long."""
        topic = message.topic
        meshes = self._meshes
        mesh = meshes.of.get(topic)
        if mesh is None:
            mesh = self._fanout_of(now, topic)
        if len(message.data) > self._limits.flood_bytes_max:
            return tuple(mesh)
        threshold = self._thresholds.publish
        flooded = [peer for peer in meshes.members.get(topic, ()) if self._scores.ok(now, peer, threshold)]
        return tuple(dict.fromkeys((*mesh, *flooded)))

    def _fanout_of(self, now: Millis, topic: str) -> dict[NodeId, None]:
        fanout = self._fanout.get(topic)
        if fanout is None:
            while len(self._fanout) >= self._limits.fanout_topics_max:
                del self._fanout[next(iter(self._fanout))]
            fanout = self._fanout[topic] = _Fanout()
        fanout.last = now
        missing = self._limits.degree - len(fanout.peers)
        if missing > 0:
            members = self._meshes.members.get(topic, ())
            threshold = self._thresholds.publish
            able = [p for p in members if p not in fanout.peers and self._scores.ok(now, p, threshold)]
            fanout.peers.update(dict.fromkeys(self._meshes.pick(able, missing)))
        return fanout.peers

    @property
    def _busy(self) -> bool:
        return self._meshes.unsettled or len(self._cache) > 0 or self._lazy.waiting

    def _settle(self, now: Millis, out: list[Action]) -> list[Action]:
        """Bring the heartbeat forward if it has work to do, and schedule the next large message timeout."""
        turn = self._turns.due()
        if turn is not None and (self._next_turn is None or turn < self._next_turn):
            self._next_turn = turn
            out.append(SetTimer(TURN, turn))
        soon = now + self._limits.heartbeat_ms
        if self._next_beat > soon and self._busy:
            self._next_beat = Millis(soon)
            out.append(SetTimer(HEARTBEAT, self._next_beat))
        return out

    def _newly_graylisted(self, now: Millis) -> list[tuple[NodeId, float]]:
        """Return the peers whose score fell too low because they never delivered messages that they had advertised."""
        scores = [(peer, self._scores.value(now, peer)) for peer in list(self._scores.tainted)]
        low = [each for each in scores if each[1] < self._thresholds.graylist and each[0] not in self._shunned]
        self._shunned.update(dict.fromkeys(peer for peer, _ in low))
        return low

    def _heartbeat(self, now: Millis) -> list[Action]:
        out: list[Action] = []
        self._seen.sweep(now)
        self._lazy.penalise_broken_promises(now)
        out.extend([Noted(Graylisted(*each)) for each in self._newly_graylisted(now)])
        self._meshes.expire(now)
        mixing = now >= self._next_mix
        if mixing:
            self._next_mix = Millis(now + self._limits.opportunistic_ms)
        if self._meshes.unsettled or mixing or self._scores.tainted:
            out.extend(self._meshes.maintain(now, mixing=mixing, lively=self._taken >= self._limits.lively))
        if mixing:
            self._taken = 0
        if self._fanout:
            stale = now - self._limits.fanout_ms
            for topic in [topic for topic, fanout in self._fanout.items() if fanout.last <= stale]:
                del self._fanout[topic]
        if self._cache:
            out.extend(self._lazy.send_ihave(now, self._meshes))
            self._cache.shift()
        pause = self._limits.heartbeat_ms if self._busy else self._limits.idle_heartbeat_ms
        self._next_beat = Millis(now + pause)
        out.append(SetTimer(HEARTBEAT, self._next_beat))
        return out
