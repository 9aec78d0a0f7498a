"""The nodes of a gossip attack scenario: honest routers, flooding nodes and Sybils, and their schedule.

A Sybil subscribes and GRAFTs immediately, accepts every GRAFT, retries one minute after a PRUNE, sends no IHAVE and
ignores IWANT. Sources: Vyzovitis et al., PL-TechRep-2020-001, and their badboy.go.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from random import Random
from typing import Final

from consensus.encoding import MalformedError
from consensus.ids import Millis, NodeId
from consensus.reasons import Acceptance
from consensus.signing import KeyPair
from netsim.engine.verify import CachedVerify
from node.overlay.blocklist import BlockLimits, Blocklist
from node.overlay.machine import (
    Action,
    Channel,
    Drop,
    Event,
    Noted,
    PeerLost,
    PeerUp,
    Received,
    Send,
    SetTimer,
    TimerFired,
    TimerKey,
)
from node.overlay.pubsub.gossip import Gossip
from node.overlay.pubsub.topics import Delivered, Graylisted, Publish, Subscribe
from node.overlay.wire import Message, Rpc, Subscription, decode_rpc, encode_rpc, sign_message, signed_bytes

TOPIC: Final = "blocks"
WARM_UP_MS: Final = 30_000
BYTES: Final = 2_048
REGRAFT_MS: Final = 60_000
REGRAFT_SPREAD_MS: Final = 15_000
JOIN: Final[TimerKey] = ("siege", "join")
SPEAK: Final[TimerKey] = ("siege", "speak")
HELLO: Final = encode_rpc(Rpc((Subscription(subscribe=True, topic=TOPIC),)))
GRAFT: Final = encode_rpc(Rpc(graft=(TOPIC,)))


@dataclass(frozen=True, slots=True)
class Attack:
    """An attack setup: when the Sybils join, which nodes they connect to and what they drop."""

    joins_ms: int = 60_000
    """When the Sybils join, counted from the start. Honest nodes publish from 30 s onwards."""
    honest_ms: int = 0
    """When the honest nodes start."""
    turns_ms: int = 0
    """How long a Sybil behaves correctly before it drops messages."""
    drops: int = 1_000
    """Messages dropped per 1,000."""
    aims: str = "network"
    """The targets: "network" (random honest nodes), "publishers" (all publishers) or "one" (the first publisher)."""
    censors: bool = False
    """Whether only the first publisher's messages are dropped."""


class Flood:
    """The baseline for gossip: a router that sends every new message to every connected peer.

    It uses the same frames, signatures and connections as the gossip router, but no meshes, scores, IHAVE or blocklist.
    A node cannot be eclipsed while it has one honest neighbour. The cost is that a message crosses nearly every link in
    both directions.
    """

    def __init__(self, keys: KeyPair, verify: CachedVerify) -> None:
        self.me = NodeId(keys.public)
        self._keys = keys
        self._verify = verify
        self._up: dict[NodeId, None] = {}
        self._seen: set[bytes] = set()

    def on_peer(self, event: PeerUp | PeerLost) -> None:
        """Track the connected peers."""
        if isinstance(event, PeerUp):
            self._up[event.peer] = None
        else:
            self._up.pop(event.peer, None)

    def publish(self, now: Millis, topic: str, data: bytes) -> Sequence[Action]:
        """Sign a message and send it to all peers."""
        return self._spread(sign_message(self.me, now, topic, data, self._keys.sign_as_is), self.me)

    def on_frame(self, event: Received) -> Sequence[Action]:
        """Forward the new, validly signed messages in a frame."""
        try:
            messages = decode_rpc(event.frame).publish
        except MalformedError:
            return []
        new = [
            message
            for message in messages
            if message.id not in self._seen and self._verify(message.author, message.signature, signed_bytes(message))
        ]
        return [action for one in new for action in self._spread(one, event.peer)]

    def _spread(self, message: Message, source: NodeId) -> list[Action]:
        self._seen.add(message.id)
        frame = encode_rpc(Rpc(publish=(message,)))
        targets = [peer for peer in self._up if peer not in {source, message.author}]
        fact = Delivered(message.topic, message.author, message.id, source, message.data)
        return [Noted(fact), *(Send(peer, Channel.GOSSIP, frame) for peer in targets)]


class Timetable:
    """An honest node's schedule for dialling and publishing, independent of how messages are routed."""

    def __init__(self, rng: Random, peers: Sequence[NodeId], at: int, speaks: int) -> None:
        """Create a schedule. `speaks` is the publishing interval in ms, or 0 for a node that does not publish."""
        self.peers = peers
        self._rng = rng
        self._at = at
        self._speaks = speaks
        self._until = 1 << 62

    def begin(self, now: Millis) -> SetTimer:
        """Return the timer action that makes this node dial its peers at its scheduled time."""
        return SetTimer(JOIN, Millis(max(now, self._at)))

    def join(self, now: Millis) -> list[Action]:
        """Dial the peers and schedule the first message."""
        out: list[Action] = [Send(peer, Channel.GOSSIP, HELLO) for peer in self.peers]
        if self._speaks:
            out.append(SetTimer(SPEAK, Millis(now + WARM_UP_MS + self._rng.randrange(self._speaks))))
        return out

    def speak(self, now: Millis) -> bytes | None:
        """Return the data to publish now, or None if publishing has ended."""
        return None if now > self._until else self._rng.randbytes(BYTES)

    def again(self, now: Millis) -> SetTimer:
        """Return the timer for the next message."""
        return SetTimer(SPEAK, Millis(now + self._speaks))

    def hush(self, until: int) -> None:
        """Publish at most one more message, and only if it is due by `until`."""
        self._speaks = 1 << 40
        self._until = until


class Router:
    """An honest node that runs only the daemon's gossip router and blocklist."""

    def __init__(self, keys: KeyPair, rng: Random, verify: CachedVerify, timetable: Timetable) -> None:
        self.me = NodeId(keys.public)
        self.timetable = timetable
        self.gossip = Gossip(self.me, keys.sign_as_is, rng, verify, {TOPIC: _any})
        self._blocklist = Blocklist(BlockLimits())
        self._call = 0

    def start(self, now: Millis) -> Sequence[Action]:
        """Subscribe to the topic and schedule dialling."""
        self._call += 1
        out = [*self.gossip.start(now), *self.gossip.on_command(now, self._call, Subscribe(TOPIC))]
        return [*out, self.timetable.begin(now)]

    def handle(self, now: Millis, event: Event) -> Sequence[Action]:
        """Handle an event and return the resulting actions."""
        match event:
            case Received(peer, _, frame, exchange):
                return self._block_graylisted(now, self.gossip.on_frame(now, peer, frame, exchange))
            case PeerUp(peer, dialled):
                if self._blocklist.refuses(now, peer):
                    return [Drop(peer, "it was shut out")]
                return self.gossip.on_peer_up(now, peer, dialled)
            case PeerLost(peer):
                return self.gossip.on_peer_lost(now, peer)
            case TimerFired(("siege", "join")):
                return self.timetable.join(now)
            case TimerFired(("siege", "speak")):
                data = self.timetable.speak(now)
                if data is None:
                    return []
                self._call += 1
                return [*self.gossip.on_command(now, self._call, Publish(TOPIC, data)), self.timetable.again(now)]
            case TimerFired(key):
                return self._block_graylisted(now, self.gossip.on_timer(now, key))
            case _:
                return []

    def _block_graylisted(self, now: Millis, actions: list[Action]) -> list[Action]:
        """Return the actions, and also block and drop graylisted peers as a full peer does."""
        out = []
        for action in actions:
            out.append(action)
            if type(action) is Noted and type(action.fact) is Graylisted:
                self._blocklist.block(now, action.fact.peer)
                out.append(Drop(action.fact.peer, "graylisted"))
        return out


class Flooder:
    """An honest node that floods messages, as a baseline for the router."""

    def __init__(self, keys: KeyPair, rng: Random, verify: CachedVerify, timetable: Timetable) -> None:
        del rng
        self.me = NodeId(keys.public)
        self.timetable = timetable
        self._flood = Flood(keys, verify)

    def start(self, now: Millis) -> Sequence[Action]:
        """Schedule dialling."""
        return [self.timetable.begin(now)]

    def handle(self, now: Millis, event: Event) -> Sequence[Action]:
        """Handle an event and return the resulting actions."""
        match event:
            case Received():
                return self._flood.on_frame(event)
            case PeerUp() | PeerLost():
                self._flood.on_peer(event)
                return []
            case TimerFired(("siege", "join")):
                return self.timetable.join(now)
            case TimerFired(("siege", "speak")):
                data = self.timetable.speak(now)
                return [] if data is None else [*self._flood.publish(now, TOPIC, data), self.timetable.again(now)]
            case _:
                return []


class Sybil:
    """An attacker that joins every mesh it can and drops messages as its attack specifies."""

    def __init__(
        self, me: NodeId, rng: Random, attack: Attack, peers: Sequence[NodeId], begun: int, victim: NodeId
    ) -> None:
        self.me = me
        self._rng = rng
        self._attack = attack
        self._peers = peers
        self._victim = victim
        self._joins = begun + attack.joins_ms + rng.randrange(1_000)
        self._turns = begun + attack.turns_ms
        self._meshed: dict[NodeId, None] = {}
        self._seen: dict[bytes, None] = {}
        self.dropped = 0

    def start(self, now: Millis) -> Sequence[Action]:
        """Set the timer at which this attacker connects to its targets."""
        return [SetTimer(JOIN, Millis(max(now, self._joins)))]

    def handle(self, now: Millis, event: Event) -> Sequence[Action]:
        """Handle an event and return the resulting actions."""
        match event:
            case Received(peer, _, frame, _):
                return self._heard(now, peer, frame)
            case PeerUp(peer):
                return [Send(peer, Channel.GOSSIP, HELLO), Send(peer, Channel.GOSSIP, GRAFT)]
            case PeerLost(peer):
                self._meshed.pop(peer, None)
                return []
            case TimerFired(("siege", "join")):
                return [Send(peer, Channel.GOSSIP, HELLO) for peer in self._peers]
            case TimerFired(("siege", "graft", bytes(peer))):
                return [Send(NodeId(peer), Channel.GOSSIP, GRAFT)]
            case _:
                return []

    def _heard(self, now: Millis, peer: NodeId, frame: bytes) -> list[Action]:
        try:
            rpc = decode_rpc(frame)
        except MalformedError:
            return []
        out: list[Action] = []
        if rpc.graft or rpc.subscriptions:
            self._meshed[peer] = None
        if rpc.prune:
            self._meshed.pop(peer, None)
            later = now + REGRAFT_MS + self._rng.randrange(REGRAFT_SPREAD_MS)
            out.append(SetTimer(("siege", "graft", bytes(peer)), Millis(later)))
        for message in rpc.publish:
            if message.id in self._seen:
                continue
            self._seen[message.id] = None
            while len(self._seen) > 4_096:
                del self._seen[next(iter(self._seen))]
            if self._drops(now, message.author):
                self.dropped += 1
                continue
            passed = encode_rpc(Rpc(publish=(message,)))
            out += [Send(to, Channel.GOSSIP, passed) for to in self._meshed if to not in (peer, message.author)]
        return out

    def _drops(self, now: Millis, author: NodeId) -> bool:
        if now < self._turns:
            return False
        if self._attack.censors:
            return author == self._victim
        return self._rng.randrange(1_000) < self._attack.drops


def _any(topic: str, author: NodeId, data: bytes) -> Acceptance:
    del topic, author, data
    return Acceptance.ACCEPT
