"""The metrics of an overlay simulation: deliveries, lookups, connections and traffic, from events and samples.

A *message* is a peer directory entry that a node appends during the run. Gossip pushes it and anti-entropy delivers it
to the nodes that gossip missed, so it must reach every running node. Its latency is the time from the append until a
node stores it. An entry that a running node is still missing at the end counts with the time that it has waited.
"""

from collections import Counter
from dataclasses import dataclass, field
from random import Random
from typing import Any, Final, Protocol

from consensus.ids import Digest, Millis, NodeId
from consensus.time_units import DAY_MS, HOUR_S
from netsim.engine.nodes import Call, Node
from netsim.engine.seeds import derive
from netsim.engine.world import World
from node.overlay.feeds.entries import LogName
from node.overlay.feeds.logs import Learned
from node.overlay.feeds.own_log import Append
from node.overlay.kademlia.queries import FindNode, FindProviders, LookedUp, NodesFound, Provide, ProvidersFound
from node.overlay.machine import Rejected
from node.overlay.peer import Peer

ENTRY_LIFE_MS: Final = 7 * DAY_MS
LATENCY_STEP_MS: Final = 50


@dataclass(frozen=True, slots=True)
class Sample:
    """A sample of the network at one time. Means are taken over the running nodes."""

    at_s: float
    up: int
    connections: float
    contacts: float
    directory: float
    entries: int
    """The number of current peer directory entries, one for each node that has written."""
    events: int
    bytes_in: int


@dataclass(frozen=True, slots=True)
class LookUp:
    """The result of one lookup of a running node."""

    at_s: float
    found: bool
    hops: int
    queries: int
    ms: int


@dataclass(frozen=True, slots=True)
class Load:
    """The resource use of one node. Rates cover the time until its final stop, including earlier downtime."""

    node: int
    up: bool
    events: int
    bytes_in_per_s: float
    bytes_out_per_s: float
    cpu_ms_per_hour: float
    """CPU time in the state machine per virtual hour, including encoding and decoding. 0 if it was not measured."""
    connections: int
    contacts: int


class Workload(Protocol):
    """An additional workload that keeps its own statistics."""

    def to_json(self) -> dict[str, Any]:
        """Return the statistics as JSON data."""


@dataclass
class OverlayMetrics:
    """All measurements of a run, and the workload that produces them."""

    world: World
    begun: int
    target: NodeId | None = None
    """The node that the adversaries target. Lookups for it are counted separately."""
    samples: list[Sample] = field(default_factory=list)
    look_ups: list[LookUp] = field(default_factory=list)
    look_ups_started: int = 0
    """All lookups, including those for the target and those that never return."""
    look_ups_lost: int = 0
    sought: list[LookUp] = field(default_factory=list)
    """The lookups for the target."""
    sent: dict[Digest, int] = field(default_factory=dict)
    writers: dict[int, Digest] = field(default_factory=dict)
    """The newest entry of each node that has written one."""
    latencies: Counter[int] = field(default_factory=Counter)
    """A histogram of delivery latencies, in buckets of LATENCY_STEP_MS."""
    delivered: Counter[Digest] = field(default_factory=Counter)
    rejections: Counter[str] = field(default_factory=Counter)
    routines: Counter[str] = field(default_factory=Counter)
    desktops: Workload | None = None
    """The shared desktop workload, if the scenario has one."""

    def watch(self, every_ms: int) -> None:
        """Start measuring."""
        world = self.world
        world.on_fact(Learned, self._learned)
        world.on_fact(Rejected, lambda _now, _node, fact: self.rejections.update([fact.reason]))
        world.on_fact(LookedUp, lambda _now, _node, fact: self.routines.update([fact.kind]))
        world.every(every_ms, self.sample)

    def sample(self) -> None:
        """Take a sample of all nodes."""
        world = self.world
        peers = [node.machine for node in world.nodes if isinstance(node.machine, Peer)]
        up = max(1, len(peers))
        self.samples.append(
            Sample(
                (world.now - self.begun) / 1000,
                len(peers),
                sum(len(peer.connected) for peer in peers) / up,
                sum(len(peer.dht.table) for peer in peers) / up,
                sum(len(peer.logs.directory.authors) for peer in peers) / up,
                len(self.writers),
                world.events,
                sum(node.bytes_in for node in world.nodes),
            )
        )

    def _learned(self, now: int, _node: int, fact: Any) -> None:
        sent = self.sent.get(fact.item.digest)
        if sent is not None:
            self.latencies[(now - sent) // LATENCY_STEP_MS] += 1
            self.delivered[fact.item.digest] += 1

    def send(self, index: int, body: bytes) -> None:
        """Make a node append a peer directory entry, which counts as one message."""
        world = self.world
        began = world.now

        def done(call: Call) -> None:
            if isinstance(call.result, bytes):
                digest = Digest(call.result)
                self.sent[digest] = began
                self.writers[index] = digest
                self.delivered[digest] += 1

        world.command(index, Append(LogName.DIRECTORY, body, Millis(world.now + ENTRY_LIFE_MS)), done)

    def honest(self) -> list[Node]:
        """Return the running honest nodes, which are the sources and targets of lookups."""
        return [node for node in self.world.nodes if isinstance(node.machine, Peer)]

    def look_up(self, index: int, target: NodeId, into: list[LookUp]) -> None:
        """Make a node look up another node."""
        world = self.world

        def done(call: Call) -> None:
            match call.result:
                case NodesFound(found=is_found, effort=effort):
                    at = (world.now - self.begun) / 1000
                    into.append(LookUp(at, is_found, effort.hops, effort.queries, effort.ms))
                case _:
                    self.look_ups_lost += 1

        self.look_ups_started += 1
        world.command(index, FindNode(target), done)

    # Workload

    def messages(self, count: int, start: int, spread_ms: int, *, senders: list[int] | None = None) -> None:
        """Schedule `count` messages over `spread_ms`, from `senders` or else from random running nodes."""
        draw = derive(self.world.seed, "messages")
        for number in range(count):
            at = start + spread_ms * number // max(1, count)
            self.world.at(at, lambda number=number: self._someone_sends(draw, number, senders))  # type: ignore[misc]

    def _someone_sends(self, draw: Random, number: int, senders: list[int] | None) -> None:
        up = senders or [node.index for node in self.honest()]
        if up:
            self.send(up[draw.randrange(len(up))], b"message %d" % number)

    def look_ups_between(self, count: int, start: int, spread_ms: int) -> None:
        """Schedule `count` lookups between random running nodes."""
        draw = derive(self.world.seed, "look-ups")
        for number in range(count):
            self.world.at(start + spread_ms * number // max(1, count), lambda: self._someone_asks(draw))

    def _someone_asks(self, draw: Random) -> None:
        up = self.honest()
        if len(up) > 1:
            asker, target = draw.sample(up, 2)
            self.look_up(asker.index, target.id, self.look_ups)

    def look_ups_of_target(self, count: int, start: int, spread_ms: int) -> None:
        """Schedule `count` lookups, by random honest nodes, of the node that the adversaries try to hide."""
        draw = derive(self.world.seed, "sought")
        for number in range(count):
            self.world.at(start + spread_ms * number // max(1, count), lambda: self._someone_seeks(draw))

    def message_of_target(self, at: int) -> None:
        """Schedule one message from the node under attack, so that it appears in the peer directories."""
        if self.target is not None:
            index = self.world.by_id[self.target].index
            self.world.at(at, lambda: self.send(index, b"from the target"))

    def _someone_seeks(self, draw: Random) -> None:
        able = [node.index for node in self.honest() if node.id != self.target]
        if able and self.target is not None:
            self.look_up(able[draw.randrange(len(able))], self.target, self.sought)

    def provide_of_target(self, key: bytes, at: int) -> None:
        """Schedule the DHT announcement that the node under attack provides the content with this key."""
        if self.target is not None:
            index = self.world.by_id[self.target].index
            self.world.at(at, lambda: self.world.command(index, Provide(key)))

    def look_ups_of_content(self, key: bytes, count: int, start: int, spread_ms: int) -> None:
        """Schedule `count` provider lookups by random honest nodes. A lookup succeeds if it returns the target."""
        draw = derive(self.world.seed, "sought")
        for number in range(count):
            self.world.at(start + spread_ms * number // max(1, count), lambda: self._someone_fetches(draw, key))

    def _someone_fetches(self, draw: Random, key: bytes) -> None:
        able = [node.index for node in self.honest() if node.id != self.target]
        world = self.world

        def done(call: Call) -> None:
            match call.result:
                case ProvidersFound(providers=providers, effort=effort):
                    is_found = any(node == self.target for node, _ in providers)
                    at = (world.now - self.begun) / 1000
                    self.sought.append(LookUp(at, is_found, effort.hops, effort.queries, effort.ms))
                case _:
                    self.look_ups_lost += 1

        if able:
            self.look_ups_started += 1
            world.command(able[draw.randrange(len(able))], FindProviders(key), done)

    # Results

    def loads(self) -> list[Load]:
        """Return the resource use of each node, ordered by index."""
        there = [(node, max(1, self.world.there_ms(node, self.begun)) / 1000) for node in self.world.nodes]
        return [
            Load(
                node.index,
                node.up,
                node.events,
                node.bytes_in / seconds,
                node.bytes_out / seconds,
                node.cpu_ns / 1e6 / (seconds / HOUR_S),
                len(node.machine.connected) if isinstance(node.machine, Peer) else 0,
                len(node.machine.dht.table) if isinstance(node.machine, Peer) else 0,
            )
            for node, seconds in there
        ]

    def lost(self) -> int:
        """Count the authors whose newest entry no running node has, because the author stopped before sending it."""
        held = {
            shelf.chain(author)[0].digest
            for node in self.world.nodes
            if isinstance(node.machine, Peer)
            for shelf in [node.machine.logs.directory]
            for author in shelf.authors
        }
        return sum(digest not in held for digest in self.writers.values())

    def missing(self) -> list[tuple[int, Digest]]:
        """Return (node, entry) for each running node that is missing a newest entry that another node has."""
        newest: dict[NodeId, Any] = {}
        shelves = [
            (node.index, node.machine.logs.directory) for node in self.world.nodes if isinstance(node.machine, Peer)
        ]
        for _, shelf in shelves:
            for author in shelf.authors:
                item = shelf.chain(author)[0]
                best = newest.get(author)
                if best is None or (item.epoch, item.seq) > (best.epoch, best.seq):
                    newest[author] = item
        return [
            (index, item.digest)
            for index, shelf in shelves
            for author, item in newest.items()
            if not (chain := shelf.chain(author)) or chain[0].digest != item.digest
        ]

    def waits(self) -> Counter[int]:
        """Return the histogram of delivery latencies, with each missing message at the time it has waited so far."""
        waiting = (self.world.now - self.sent[digest] for _, digest in self.missing() if digest in self.sent)
        return self.latencies + Counter(ms // LATENCY_STEP_MS for ms in waiting)

    def percentiles(self, *shares: float) -> list[int | None]:
        """Return the delivery latency in ms at each quantile, or None if there was nothing to deliver."""
        waits = self.waits()
        return [_percentile(waits, share) for share in shares]


def _percentile(waits: Counter[int], share: float) -> int | None:
    total = waits.total()
    passed = 0
    for step in sorted(waits):
        passed += waits[step]
        if passed >= share * total:
            return (step + 1) * LATENCY_STEP_MS
    return None
