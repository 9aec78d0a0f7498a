"""A complete peer as one state machine, which routes events to its components and connects them to each other.

    Received ── by channel ──→ gossip · dht · reconcile(logs) · replicate · agreement
    TimerFired ── by the first element of its name ──→ the component that set it
    PeerUp, PeerLost ──→ all components       Command ── by its type ──→ one component

    logs: Announce("directory") ──→ gossip.Publish        gossip: topic "directory" ──→ logs.on_gossip
    logs: Announce("index")     ──→ reconcile.nudge       dht, gossip, logs: discovered nodes ──→ dial candidates
    agreement: Announce(topic)  ──→ gossip.Publish        gossip: consensus topics ──→ agreement

The components do not know about each other. The peer itself manages connections: at least `low` while it knows enough
nodes, at most `high`, and none to a peer that gossip has graylisted (blocklist). One dial in each round goes to a
bootstrap node or a node from the peer directory, because an attacker who fills our routing tables cannot fill those.

A connection is not a member (`is_member`). A stranger takes part in gossip and the DHT, and is answered. It does not
count towards `low`, is never asked for blocks or replicas, and loses its place first.

Source: docs/internals/architecture.md.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from consensus.ids import Digest, Millis, Network, NodeId
from consensus.machine.participant import ConsensusParticipant
from consensus.reasons import Acceptance
from consensus.replicas.placement import Registrant
from consensus.signing import KeyPair
from node.overlay.blocklist import BlockLimits, Blocklist
from node.overlay.consensus import agreement
from node.overlay.consensus.clocks import Clocks
from node.overlay.consensus.witnessing import WitnessProtocol
from node.overlay.feeds.entries import EntryParser
from node.overlay.feeds.logs import Announce, Logs, LogsLimits, Out, ReadDirectory, ReadLog
from node.overlay.feeds.own_log import Append
from node.overlay.feeds.reconcile import ReconcileLimits, Reconciler
from node.overlay.kademlia import queries
from node.overlay.kademlia.dht import Dht, DhtLimits
from node.overlay.kademlia.values import validators
from node.overlay.machine import (
    Action,
    Channel,
    ClockStepped,
    Command,
    Drop,
    Event,
    Failed,
    Finished,
    Noted,
    PeerLost,
    PeerUp,
    Persist,
    Received,
    Rejected,
    Send,
    SetTimer,
    StreamRenewed,
    TimerFired,
    TimerKey,
    Verify,
)
from node.overlay.pubsub import topics
from node.overlay.pubsub.gossip import Gossip
from node.overlay.pubsub.scoring import AuthorLimits, ScoreLimits
from node.overlay.replica_protocol.host_messages import SegmentsRead
from node.overlay.replica_protocol.limits import ReplicateLimits, Shedding
from node.overlay.replicas.replicate import ORDERS, Replicator
from node.overlay.rows import RowAccess

if TYPE_CHECKING:
    from random import Random

DIRECTORY: Final = "directory"
UPKEEP: Final[TimerKey] = ("peer", "upkeep")
KEEPALIVE: Final = b""
_DIRECTORY_CHANNELS: Final = (Channel.GOSSIP, Channel.LOGS)
Row = tuple[str, tuple[int | str | bytes, ...]]


@dataclass(frozen=True, slots=True)
class PeerLimits:
    """A peer's connection limits, and the limits of its components."""

    low: int = 8
    """The target number of connections. It exceeds gossip's degree of 6, so that a mesh can heal immediately."""
    high: int = 64
    """The maximum number of connections. Each circuit costs both ends and Tor's relays memory and keepalives."""
    upkeep_ms: int = 30_000
    attempts: int = 4
    """Dials per round. Each takes seconds over Tor."""
    gossip: topics.GossipLimits = field(default_factory=topics.GossipLimits)
    scores: ScoreLimits = field(default_factory=ScoreLimits)
    authors: AuthorLimits = field(default_factory=AuthorLimits)
    blocks: BlockLimits = field(default_factory=BlockLimits)
    dht: DhtLimits = field(default_factory=DhtLimits)
    logs: LogsLimits = field(default_factory=LogsLimits)
    reconcile: ReconcileLimits = field(default_factory=ReconcileLimits)
    replicate: ReplicateLimits = field(default_factory=ReplicateLimits)


class Blocked(NamedTuple):
    """Event: a peer was disconnected because of its score and is banned until `until`."""

    peer: NodeId
    score: float
    until: Millis


@dataclass(frozen=True, slots=True)
class PeerDependencies:
    """A peer's external dependencies, other than its keys and limits."""

    network: Network
    verify: Verify
    seeds: tuple[NodeId, ...] = ()
    """The nodes to contact first."""
    remembered: Callable[[], Iterable[NodeId]] = tuple
    """Returns the members whose addresses are known even if their peer directory entries have expired."""
    admitted: Callable[[NodeId], bool] = field(default=lambda _author: True)
    keeps: Callable[[NodeId], bool] = field(default=lambda _author: False)
    """Returns whether this node stores an owner's session index."""
    locate: Callable[[NodeId], Sequence[bytes]] = field(default=lambda _node: ())
    rules: Mapping[str, topics.Validate] = field(default_factory=dict)
    """The validators for gossip topics other than "directory"."""
    first_epoch: int = 0
    """The generation for our logs if we have no record of them. It must be higher than in any earlier run."""
    seed_at: Callable[[int], Digest | None] = field(default=lambda _slot: None)
    """Returns a slot's seed, or None if it is unknown."""
    is_here: Callable[[Digest], bool] = field(default=lambda _chunk: True)
    """Returns whether one of our chunks is on this disk, so that a replica can be encoded from it."""
    has_room: Callable[[int], bool] = field(default=lambda _size: True)
    """Returns whether the disk has space for this many more bytes of replicas."""
    consensus: Callable[[Mapping[Row, bytes]], ConsensusParticipant] | None = None
    """Creates the consensus participant from its stored rows. None on a network without consensus."""
    execution: agreement.Execution | None = field(default_factory=agreement.StubExecution)
    """A synchronous execution layer, or None if the host executes payloads elsewhere."""
    open_entry: EntryParser | None = None
    """An entry parser shared by the peers of one process, so that each entry is parsed and stored once."""
    rows: RowAccess | None = None
    """On-demand access to custody records and other owners' indexes. Without it they are held in memory."""
    is_current: Callable[[NodeId], bool] = field(default=lambda _node: True)
    """Whether a node advertises storage protocol 2."""
    shedding: Callable[[], Shedding] = field(default=lambda: Shedding.NONE)
    """Returns the traffic to avoid now because of the monthly limit."""
    expects_strangers: bool = False
    """Whether any libp2p program can connect. In a simulation, every node has joined the network."""


class Peer:
    """One node of the overlay. `rows` are the records that it persisted in earlier runs."""

    def __init__(
        self, keys: KeyPair, rng: "Random", around: PeerDependencies, limits: PeerLimits, rows: Mapping[Row, bytes]
    ) -> None:
        me = self.me = NodeId(keys.public)
        self.limits = limits
        self._rng = rng
        self._around = around
        self.shedding = around.shedding
        self._now = Millis(0)
        self._exchange = 0
        self._up: dict[NodeId, bool] = {}
        self._strangers: dict[NodeId, None] = {}
        """The connected peers that are not known as members yet."""
        self._known: dict[NodeId, None] = dict.fromkeys(node for node in around.seeds if node != me)
        self._blocklist = Blocklist(limits.blocks)
        self._heard: list[Out] = []
        self._announcing = False
        self.gossip, self.dht = self._gossip(keys), self._dht(rows)
        self.logs, self.replicate = self._logs(keys, rows), self._replicate(keys, rows)
        self.reconcile = Reconciler(self.logs, rng, self._next_exchange, limits.reconcile)
        self.agreement: agreement.Agreement | None = None
        self.witnessing: WitnessProtocol | None = None
        self.clocks: Clocks | None = None
        if around.consensus is not None:
            participant = around.consensus(rows)
            self.agreement = agreement.Agreement(participant, around.execution, self._next_exchange)
            inventory = self.replicate.inventory
            self.witnessing = WitnessProtocol(
                me, rng, self.agreement, inventory, self._next_exchange, rows, around.shedding
            )
            self.clocks = Clocks(me, rng, self.agreement, self._next_exchange)
        self._handlers: dict[type, Callable[[Millis, Any], Sequence[Action]]] = {
            Received: self._on_received,
            Failed: self._on_failed,
            TimerFired: self._on_timer,
            PeerUp: self._peer_up,
            PeerLost: self._peer_lost,
            StreamRenewed: lambda _now, event: self.gossip.on_stream_renewed(event.peer),
            ClockStepped: self._on_clock_stepped,
            Command: self._command,
        }
        self._timers: dict[object, Callable[[Millis, TimerKey], list[Any]]] = {
            "gossip": self._gossip_timer,
            "dht": self.dht.on_timer,
            "logs": self._logs_timer,
            "reconcile": self._reconcile_timer,
            "replicate": self.replicate.on_timer,
            "agreement": self._agreement_timer,
            "witness": self._witness_timer,
            "clocks": self._clocks_timer,
            "peer": self._upkeep,
        }

    # ------------------------------------------------------------------ components

    def _gossip(self, keys: KeyPair) -> Gossip:
        limits = self.limits
        around = self._around
        rules = {**around.rules, DIRECTORY: self._validate_entry}
        if around.consensus is not None:
            rules |= dict.fromkeys(agreement.TOPICS, self._validate_record)
        return Gossip(
            self.me, keys.sign_as_is, self._rng, around.verify, rules, limits.gossip, limits.scores, limits.authors
        )

    def _dht(self, rows: Mapping[Row, bytes]) -> Dht:
        around = self._around
        kept = [Persist(table, key, value) for (table, key), value in rows.items() if table == "dht"]
        namespaces = validators(around.network, around.verify)
        return Dht(
            self.me,
            self._rng,
            self.limits.dht,
            namespaces,
            self._next_exchange,
            around.locate,
            kept,
            tuple(self._known),
        )

    def _logs(self, keys: KeyPair, rows: Mapping[Row, bytes]) -> Logs:
        around = self._around
        return Logs(
            self.me,
            keys,
            around.network,
            around.verify,
            around.admitted,
            keeps=around.keeps,
            limits=self.limits.logs,
            records=[(key, value) for (table, key), value in rows.items() if table == "logs"],
            first_epoch=around.first_epoch,
            open_entry=around.open_entry,
            rows=around.rows,
            has_room=around.has_room,
        )

    def _replicate(self, keys: KeyPair, rows: Mapping[Row, bytes]) -> Replicator:
        around = self._around
        kept = [(key, value) for (table, key), value in rows.items() if table == "replicas"]
        return Replicator(
            self.me,
            around.network,
            self._rng,
            self.limits.replicate,
            keys,
            around.verify,
            around.seed_at,
            self._next_exchange,
            kept,
            around.is_here,
            around.has_room,
            rows=around.rows,
            is_current=around.is_current,
            shedding=around.shedding,
        )

    # ------------------------------------------------------------------ queries for hosts and checks

    @property
    def connected(self) -> tuple[NodeId, ...]:
        """The connected peers, oldest first."""
        return tuple(self._up)

    @property
    def connected_members(self) -> tuple[NodeId, ...]:
        """The connected peers that are members, oldest first."""
        return tuple(filter(self.is_member, self._up))

    def is_member(self, node: NodeId) -> bool:
        """Return whether a node has joined the network: the peer directory lists it, did so before, or it is a seed."""
        around = self._around
        if not around.expects_strangers or self.logs.directory.chain(node):
            return True
        return node in around.seeds or node in around.remembered()

    def bans(self, now: Millis) -> dict[NodeId, Millis]:
        """Return the end of each current ban."""
        return self._blocklist.active(now)

    # ------------------------------------------------------------------ the Machine interface

    def start(self, now: Millis) -> Sequence[Action]:
        """Start all components, subscribe to the peer directory, and schedule connection maintenance."""
        self._now = now
        out = self.gossip.start(now)
        out += self._complete_gossip_actions(now, self.gossip.on_command(now, 0, topics.Subscribe(DIRECTORY)))
        out += self.dht.start(now)
        out += self._to_actions(now, self.logs.start(now))
        out += self._to_actions(now, self.reconcile.start(now))
        out += self.replicate.start(now)
        if self.agreement is not None:
            for topic in agreement.TOPICS:
                out += self._complete_gossip_actions(now, self.gossip.on_command(now, 0, topics.Subscribe(topic)))
            out += self._to_actions(now, self.agreement.start(now))
        if self.witnessing is not None:
            out += self._to_actions(now, self.witnessing.start(now))
        if self.clocks is not None:
            out += self._to_actions(now, self.clocks.start(now))
        first = SetTimer(UPKEEP, Millis(now + self._rng.randrange(1, self.limits.upkeep_ms)))
        return [action for action in (*out, first) if type(action) is not Finished]

    def handle(self, now: Millis, event: Event) -> Sequence[Action]:
        """Route an event to its component and return the resulting actions."""
        self._now = now
        return self._handlers[type(event)](now, event)

    def _on_received(self, now: Millis, event: Received) -> Sequence[Action]:
        out = self._route_frame(now, event)
        return [*out, *self._welcome_members(now)] if self._strangers and event.channel in _DIRECTORY_CHANNELS else out

    def _route_frame(self, now: Millis, event: Received) -> Sequence[Action]:
        peer, channel, frame, exchange = event
        if self._blocklist.refuses(now, peer):  # still in flight when the peer was dropped
            return []
        if channel is Channel.GOSSIP:
            return self._complete_gossip_actions(now, self.gossip.on_frame(now, peer, frame, exchange))
        if channel is Channel.DHT:
            return self.dht.on_frame(now, peer, frame, exchange)
        if channel is Channel.LOGS:
            return self._to_actions(now, self.reconcile.on_frame(now, peer, frame, exchange))
        if channel is Channel.REPLICAS:
            return self.replicate.on_frame(now, peer, frame, exchange)
        if self.agreement is None or self.witnessing is None or self.clocks is None:
            return [Noted(Rejected(peer, "a chain request on a network without a chain"))]
        if channel is Channel.WITNESS:
            return self._to_actions(now, self.witnessing.on_frame(now, peer, frame, exchange))
        if channel is Channel.CLOCK:
            return self._to_actions(now, self.clocks.on_frame(now, peer, frame, exchange))
        if channel is Channel.POOL:
            return self._to_actions(now, self.agreement.on_pool_frame(now, peer, frame, exchange))
        return self._to_actions(now, self.agreement.on_frame(now, peer, frame, exchange))

    def _on_failed(self, now: Millis, event: Failed) -> Sequence[Action]:
        peer, channel, exchange = event
        if channel is Channel.DHT:
            return self.dht.on_failed(now, peer, exchange)
        if channel is Channel.LOGS:
            return self._to_actions(now, self.reconcile.on_failed(now, peer, exchange))
        if channel is Channel.BLOCKS and self.agreement is not None:
            return self._to_actions(now, self.agreement.on_failed(exchange))
        if channel is Channel.WITNESS and self.witnessing is not None:
            return self._to_actions(now, self.witnessing.on_failed(exchange))
        if channel is Channel.CLOCK and self.clocks is not None:
            self.clocks.on_failed(exchange)
        return self.replicate.on_failed(now, peer, exchange) if channel is Channel.REPLICAS else []

    def _on_timer(self, now: Millis, event: TimerFired) -> Sequence[Action]:
        return self._timers[event.key[0]](now, event.key)

    def _peer_up(self, now: Millis, event: PeerUp) -> Sequence[Action]:
        peer, dialled = event
        if self._blocklist.refuses(now, peer):  # the components never see this peer
            return [Drop(peer, "the peer is banned for earlier misbehaviour")]
        self._up[peer] = dialled
        self._known.pop(peer, None)
        out: list[Action] = self._evict_connection(peer) if len(self._up) > self.limits.high else []
        out += self.gossip.on_peer_up(now, peer, dialled)
        out += self.dht.on_peer_up(now, peer, dialled)
        out += self._to_actions(now, self.reconcile.on_peer_up(now, peer, dialled))
        if not self.is_member(peer):
            self._strangers[peer] = None
            return out
        return out + self._member_up(now, peer)

    def _welcome_members(self, now: Millis) -> list[Action]:
        """Treat the strangers as members whose entries have arrived. A newcomer connects before it publishes one."""
        out: list[Action] = []
        for peer in [peer for peer in self._strangers if self.logs.directory.chain(peer)]:
            del self._strangers[peer]
            out += self._member_up(now, peer)
        return out

    def _member_up(self, now: Millis, peer: NodeId) -> list[Action]:
        out = [*self.replicate.on_peer_up(now, peer, self._up[peer])]
        if self.agreement is not None:
            out += self._to_actions(now, self.agreement.on_peer_up(now, peer))
        if self.clocks is not None:
            out += self._to_actions(now, self.clocks.on_peer_up(now, peer))
        return out

    def _peer_lost(self, now: Millis, event: PeerLost) -> Sequence[Action]:
        peer = event.peer
        if self._up.pop(peer, None) is None:
            return []
        if peer in self._strangers:
            del self._strangers[peer]
        else:
            self._remember(peer)
        out: list[Action] = self.gossip.on_peer_lost(now, peer)
        out += self.dht.on_peer_lost(now, peer)
        out += self._to_actions(now, self.reconcile.on_peer_lost(now, peer))
        out += self.replicate.on_peer_lost(now, peer)
        if self.agreement is not None:
            out += self._to_actions(now, self.agreement.on_peer_lost(peer))
        if self.clocks is not None:
            self.clocks.on_peer_lost(peer)
        return out

    def _on_clock_stepped(self, now: Millis, event: ClockStepped) -> Sequence[Action]:
        out = self.logs.on_clock(now, event.delta)
        return self._to_actions(now, out if self.clocks is None else out + self.clocks.on_clock_stepped(now))

    def _command(self, now: Millis, event: Command) -> Sequence[Action]:
        call, order = event
        match order:
            case topics.Publish() | topics.Subscribe() | topics.Unsubscribe():
                return self._complete_gossip_actions(now, self.gossip.on_command(now, call, order))
            case _ if self.agreement is not None and isinstance(order, agreement.Order):
                return self._to_actions(now, self.agreement.on_command(now, order))
            case agreement.SetPool() if self.agreement is not None:
                return [*self._to_actions(now, self.agreement.set_pool(now, order)), Finished(call, None)]
            case Append() | ReadDirectory() | ReadLog():
                return self._to_actions(now, self.logs.on_command(now, call, order))
            case SegmentsRead(ref) if ref < 0 and self.witnessing is not None:
                return self._to_actions(now, self.witnessing.on_read(order))
            case _ if isinstance(order, ORDERS):
                return self.replicate.on_command(now, call, order)
            case (
                queries.FindNode()
                | queries.PutValue()
                | queries.GetValue()
                | queries.Provide()
                | queries.Withdraw()
                | queries.FindProviders()
                | queries.Bootstrap()
            ):
                return self.dht.on_command(now, call, order)
            case _:
                raise TypeError(f"{type(order).__name__} is not a peer command")

    # ------------------------------------------------------------------ connecting the components

    def _next_exchange(self) -> int:
        self._exchange += 1
        return self._exchange

    def _validate_entry(self, topic: str, author: NodeId, data: bytes) -> Acceptance:
        """Validate a gossiped peer directory entry, and add the logs' resulting actions to this step."""
        del topic
        if self._announcing:
            return Acceptance.ACCEPT  # our own entry, which is already stored
        acceptance, heard = self.logs.on_gossip(self._now, author, data)
        if acceptance is not Acceptance.REJECT:  # gossip reports a rejection once, against the sender
            self._heard += heard
        return acceptance

    def _validate_record(self, topic: str, author: NodeId, data: bytes) -> Acceptance:
        """Validate a gossiped consensus message, and add the consensus's resulting actions to this step."""
        if self._announcing or self.agreement is None:
            return Acceptance.ACCEPT  # our own message, which the participant already has
        acceptance, heard = self.agreement.on_heard(self._now, topic, author, data)
        self._heard += heard
        return acceptance

    def _complete_gossip_actions(self, now: Millis, out: list[Action]) -> list[Action]:
        """Add the validators' actions to gossip's own, and handle newly suggested peers and those scored too low."""
        if self._heard:
            heard = self._heard
            self._heard = []
            out += self._to_actions(now, heard)
        graylisted: list[topics.Graylisted] = []
        for action in out:
            if type(action) is Noted:
                fact = action.fact
                if type(fact) is topics.Introduced:
                    for node in fact.peers:
                        self._remember(node)
                elif type(fact) is topics.Graylisted:
                    graylisted.append(fact)
        for fact in graylisted:
            out += self._ban(now, fact)
        return out

    def _ban(self, now: Millis, of: topics.Graylisted) -> list[Action]:
        """Disconnect a peer whose gossip score is too low, and ban it for a while."""
        blocked = Blocked(of.peer, of.score, self._blocklist.block(now, of.peer))
        return [Noted(blocked), Drop(of.peer, "its gossip score is below the graylist threshold")]

    def _to_actions(self, now: Millis, out: Iterable[Out]) -> list[Action]:
        """Convert a component's output to actions for the host, spreading each newly announced log entry."""
        done: list[Action] = []
        for action in out:
            if type(action) is not Announce:
                done.append(action)  # type: ignore[arg-type]  # mypy does not narrow by an exact type
            elif action.topic == DIRECTORY or action.topic in agreement.TOPICS:
                self._announcing = True
                published = self.gossip.on_command(now, 0, topics.Publish(action.topic, action.data))
                self._announcing = False
                done += [
                    action for action in self._complete_gossip_actions(now, published) if type(action) is not Finished
                ]
            else:
                done += self._to_actions(now, self.reconcile.nudge(now, self.me))
        return done

    def _gossip_timer(self, now: Millis, key: TimerKey) -> list[Action]:
        return self._complete_gossip_actions(now, self.gossip.on_timer(now, key))

    def _logs_timer(self, now: Millis, key: TimerKey) -> list[Action]:
        return self._to_actions(now, self.logs.on_timer(now, key))

    def _reconcile_timer(self, now: Millis, key: TimerKey) -> list[Action]:
        return self._to_actions(now, self.reconcile.on_timer(now, key))

    def _agreement_timer(self, now: Millis, key: TimerKey) -> list[Action]:
        return [] if self.agreement is None else self._to_actions(now, self.agreement.on_timer(now, key))

    def _witness_timer(self, now: Millis, key: TimerKey) -> list[Action]:
        return [] if self.witnessing is None else self._to_actions(now, self.witnessing.on_timer(now, key))

    def _clocks_timer(self, now: Millis, key: TimerKey) -> list[Action]:
        return [] if self.clocks is None else self._to_actions(now, self.clocks.on_timer(now, key))

    def on_registry(self, now: Millis, era: int, registry: Sequence[Registrant]) -> Sequence[Action]:
        """Supply the list of nodes among which replicas are placed in an era."""
        return self.replicate.on_registry(now, era, registry)

    def on_seed(self, now: Millis, epoch: int, seed: Digest) -> Sequence[Action]:
        """Supply an epoch's random seed, which schedules storage challenges and repairs."""
        return self.replicate.on_seed(now, epoch, seed)

    # ------------------------------------------------------------------ connections

    def refuse(self, now: Millis, peer: NodeId) -> None:
        """Ban a peer for a while, even if it has not connected yet."""
        self._blocklist.block(now, peer)

    def _remember(self, node: NodeId) -> None:
        if node != self.me and node not in self._up:
            self._known.pop(node, None)
            self._known[node] = None
            while len(self._known) > 4 * self.limits.high:
                del self._known[next(iter(self._known))]

    def _evict_connection(self, newcomer: NodeId) -> list[Action]:
        """Drop the oldest connection that no gossip mesh uses, so that a node at its limit can answer a new peer."""
        older = [*self._strangers] or [peer for peer in self._up if peer != newcomer]
        needed = self.gossip.meshed
        victim = next((peer for peer in older if peer not in needed), older[0])
        return [Drop(victim, "this node has reached its connection limit")]

    def _upkeep(self, now: Millis, _key: TimerKey) -> list[Action]:
        """Dial known nodes if there are too few connections, and rejoin the DHT if the table is too small."""
        out: list[Action] = [SetTimer(UPKEEP, Millis(now + self.limits.upkeep_ms))]
        if len(self.dht.table) < self.limits.low and len(self._known) + len(self._up) > len(self.dht.table):
            again = queries.Bootstrap((*self._around.seeds, *self._up))
            out += [action for action in self.dht.on_command(now, 0, again) if type(action) is not Finished]
        missing = min(self.limits.low - len(self._up) + len(self._strangers), self.limits.attempts)
        if missing <= 0:
            return out
        anchors = self._free(now, self._anchors())
        chosen = [self._rng.choice(anchors)] if anchors else []
        others = [node for node in self._free(now, self._candidates()) if node not in chosen]
        chosen += self._rng.sample(others, min(missing - len(chosen), len(others)))
        for node in chosen:
            out += self._greet(node)
        return out

    def _candidates(self) -> Iterable[NodeId]:
        """Return the nodes that we could dial: routing table contacts and remembered peers."""
        peers = dict.fromkeys(self.dht.table.closest(self._rng.getrandbits(256), 4 * self.limits.low))
        return filter(self.is_member, peers | self._known | dict.fromkeys(self._around.remembered()))

    def _anchors(self) -> Iterable[NodeId]:
        """Return the nodes that an attacker cannot hide from us: bootstrap nodes and peer directory authors."""
        return dict.fromkeys((*self._around.seeds, *self.logs.directory.authors))

    def _free(self, now: Millis, nodes: Iterable[NodeId]) -> list[NodeId]:
        """Return those of `nodes` that are neither connected nor banned."""
        up = self._up
        refuses = self._blocklist.refuses
        return [node for node in nodes if node not in up and node != self.me and not refuses(now, node)]

    def _greet(self, node: NodeId) -> list[Action]:
        """Send an empty gossip frame, which makes the host dial the node."""
        return [Send(node, Channel.GOSSIP, KEEPALIVE)]
