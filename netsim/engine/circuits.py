"""Connections between nodes: dialled on demand, shared by all channels, and failing as netsim.engine.links describes.

A connection is two pipes, one per direction. These rules apply in addition to the link model:

* The dialler is connected first. The other side learns of the connection from the first item in the pipe, so nothing
  arrives before `PeerUp`. Each side receives `PeerLost` once, after a `Failed` for every open exchange.
* A node that drops a connection stops reading. The frames that it has sent still arrive, followed by the close.
* Two nodes that dial each other get one connection. A dial replaces a connection whose failure has not been noticed
  yet, producing `PeerLost` and then `PeerUp`.
* The receiver of a request sees it under a new, negative number. The response returns under the requester's own number,
  and only the first response counts.
* Frames for an unconnected peer wait for the dial in a bounded outbox. If the dial fails they are dropped, and those
  that open an exchange produce `Failed`.
"""

from collections import Counter, deque
from collections.abc import Callable, Mapping
from functools import partial
from heapq import heappush
from typing import Final

from consensus.ids import NodeId
from netsim.engine.event_queue import SimulationQueue
from netsim.engine.links import QUANTILE_BITS, SCALE_BITS, LinkModel, exponential, lognormal
from netsim.engine.nodes import Node, Pipe
from node.overlay.machine import Channel, Failed, PeerLost, PeerUp, Received, Send

_DRAW_SHIFT: Final = 31 - QUANTILE_BITS
"""Jitter uses the high bits of a linear congruential generator per pipe (the example in ISO C). A 2.5 kB Mersenne
Twister per node would not fit in the CPU cache and would slow the simulation by a fifth.
"""

DIAL_TRIPS: Final = 6
"""The number of one-way trips that a dial makes on each side: introduction, rendezvous and handshake."""

_new: Final = tuple.__new__  # a NamedTuple's own constructor takes twice as long


class Circuits:
    """All connections in a simulation, and the cuts (one-way network partitions) that block them."""

    def __init__(
        self, agenda: SimulationQueue, model: LinkModel, by_id: Mapping[NodeId, Node], counts: Counter[str]
    ) -> None:
        self.agenda = agenda
        self.model = model
        self.by_id = by_id
        self.counts = counts
        self.cuts: dict[str, tuple[frozenset[int], frozenset[int]]] = {}
        self.latencies = lognormal(model.latency_ms, model.spread)
        self.jitters = lognormal(1 << SCALE_BITS, model.jitter)
        self.dials = lognormal(model.dial_ms, model.dial_spread)
        self.lives = exponential(model.life_ms) if model.life_ms else ()
        self.us_per_mib = max(1, (1 << 20) * 1_000_000 // model.bytes_per_s)
        self.wait_ms = model.outbox_wait_ms
        self.post: Callable[[Pipe, Send], None] = self._post_datagram if model.lossy else self._post_stream

    # Sending

    def _post_stream(self, pipe: Pipe, send: Send) -> None:
        """Send a frame. This is the hot path of every simulation."""
        _, channel, frame, exchange = send
        if exchange and not (exchange := self._number(pipe, channel, exchange)):
            return
        if pipe.fate:
            self.counts["frames sent into a " + pipe.fate] += 1
            return
        src = pipe.src
        agenda = self.agenda
        now = agenda.now
        size = len(frame)
        cost = size * self.us_per_mib >> 20
        free = pipe.free
        if free < now:
            free = now
        elif free - now > self.wait_ms:
            self._overflow(pipe, send)
            return
        else:
            cost += pipe.part
        if cost >= 1000:
            free += cost // 1000
            cost %= 1000
        pipe.free = free
        pipe.part = cost
        pipe.draw = draw = (pipe.draw * 1_103_515_245 + 12_345) & 0x7FFFFFFF
        at: int = free + (pipe.latency * self.jitters[draw >> _DRAW_SHIFT] >> SCALE_BITS)
        if at < pipe.last:
            at = pipe.last
        else:
            pipe.last = at
        src.bytes_out += size
        entry = (pipe.dst, _new(Received, (src.id, channel, frame, exchange)), pipe)
        bucket = agenda.buckets.get(at)  # Agenda.push inlined; a frame never arrives in the past
        if bucket is None:
            agenda.buckets[at] = [entry]
            heappush(agenda.times, at)
        else:
            bucket.append(entry)

    def _post_datagram(self, pipe: Pipe, send: Send) -> None:
        model = self.model
        draw = pipe.src.net.randrange
        counts = self.counts
        if draw(1000) < model.loss:
            counts["frames lost"] += 1
            if send.exchange:  # the exchange still counts as opened or answered
                self._number(pipe, send.channel, send.exchange)
            return
        kept = pipe.last
        self._post_stream(pipe, send)
        if send.exchange == 0 and draw(1000) < model.doubled:
            counts["frames doubled"] += 1
            self._post_stream(pipe, send)
        if draw(1000) < model.overtaken:
            counts["frames overtaken"] += 1
            pipe.last = kept  # the next frame may overtake this one

    def _number(self, pipe: Pipe, channel: Channel, exchange: int) -> int:
        """Return the ID under which the receiver sees a request or its response, or 0 if the frame is dropped."""
        if exchange < 0:
            asker = None if pipe.answering is None else pipe.answering.pop(-exchange, None)
            if asker is None:
                self.counts["answers that nobody waits for"] += 1
            return asker or 0
        asked = pipe.asked
        if asked is None:
            asked = pipe.asked = {}
        if exchange in asked:
            raise ValueError(
                f"request {exchange} is still open: the state machine reused its ID before the response arrived"
            )
        if len(asked) >= self.model.exchanges:
            oldest = next(iter(asked))
            self._fail(pipe.src, pipe.dst.id, asked.pop(oldest), oldest)
        asked[exchange] = channel
        dst = pipe.dst
        twin = pipe.twin
        if channel in dst.refused:
            self.counts["exchanges refused"] += 1
            self.agenda.push(self.agenda.now + 2 * pipe.latency, (None, partial(self._refuse, pipe, exchange), None))
            return 0
        dst.exchange += 1
        answering = twin.answering
        if answering is None:
            answering = twin.answering = {}
        elif len(answering) >= self.model.exchanges:
            del answering[next(iter(answering))]
        answering[dst.exchange] = exchange
        return -dst.exchange

    def _refuse(self, pipe: Pipe, exchange: int) -> None:
        channel = pipe.asked.pop(exchange, None) if pipe.asked else None
        if channel is not None:
            self._fail(pipe.src, pipe.dst.id, channel, exchange)

    def _overflow(self, pipe: Pipe, send: Send) -> None:
        self.counts["frames dropped from an outbox"] += 1
        if send.exchange > 0 and pipe.asked and pipe.asked.pop(send.exchange, None):
            self._fail(pipe.src, pipe.dst.id, send.channel, send.exchange)

    def _fail(self, node: Node, peer: NodeId, channel: Channel, exchange: int) -> None:
        self.agenda.push(self.agenda.now, (node, Failed(peer, channel, exchange), node.life))

    # Dialling

    def dial_for(self, node: Node, send: Send) -> None:
        """Queue a frame for an unconnected peer, and dial the peer unless a dial is in progress."""
        if send.exchange < 0 or send.peer == node.id:
            self.counts["answers that nobody waits for" if send.exchange < 0 else "frames to itself"] += 1
            return
        outbox = node.dialling.get(send.peer)
        if outbox is None:
            outbox = node.dialling[send.peer] = deque()
            self.counts["dials"] += 1
            other = self.by_id.get(send.peer)
            lag = node.lag_ms + (0 if other is None else other.lag_ms)
            took = self.dials[node.net.getrandbits(QUANTILE_BITS)] + DIAL_TRIPS * lag
            fails = node.net.randrange(1000) < self.model.dial_failures
            done = partial(self._dialled, node, node.life, send.peer, fails, took)
            self.agenda.push(self.agenda.now + took, (None, done, None))
        elif len(outbox) >= self.model.outbox_frames:
            self.counts["frames dropped from an outbox"] += 1
            dropped = outbox.popleft()
            if dropped.exchange:
                self._fail(node, send.peer, dropped.channel, dropped.exchange)
        outbox.append(send)

    def _dialled(self, node: Node, life: int, peer: NodeId, fails: bool, took: int) -> None:
        if node.life != life or node.machine is None or peer not in node.dialling:
            return
        if node.frozen:  # it handles the result when it thaws
            node.backlog.append((None, partial(self._dialled, node, life, peer, fails, took), None))
            return
        other = self.by_id.get(peer)
        if other is None or other.handle is None or not self.reachable(node, other):
            self.counts["dials into a cut"] += other is not None and not self.reachable(node, other)
            rest = max(0, self.model.dial_deadline_ms - took)
            self.agenda.push(self.agenda.now + rest, (None, partial(self._undialled, node, life, peer), None))
        elif fails:
            self._undialled(node, life, peer)
        else:
            self._connect(node, other)

    def _undialled(self, node: Node, life: int, peer: NodeId) -> None:
        if node.life == life and peer not in node.pipes:
            self.counts["dials that failed"] += 1
            for send in node.dialling.pop(peer, ()):
                self.counts["frames dropped from an outbox"] += 1
                if send.exchange:
                    self._fail(node, peer, send.channel, send.exchange)

    def _connect(self, node: Node, other: Node) -> None:
        for mine in (node.pipes.get(other.id), other.pipes.get(node.id)):
            if mine is not None:
                if not mine.fate and not mine.twin.fate:
                    return  # the other side connected first: its PeerUp is on the way and will flush the outbox
                self._leave(mine)
        latency = self.latencies[node.net.getrandbits(QUANTILE_BITS)] + node.lag_ms + other.lag_ms
        draw = node.net.getrandbits(30)
        there = Pipe(node, other, latency, draw)
        back = Pipe(other, node, latency, draw ^ 0x2AAAAAAA)
        there.twin, back.twin = back, there
        if self.model.lossy:
            there.fate = "cut" if self.blocked(node.index, other.index) else ""
            back.fate = "cut" if self.blocked(other.index, node.index) else ""
        now = self.agenda.now
        if self.lives:
            life = self.lives[node.net.getrandbits(QUANTILE_BITS)]
            self.agenda.push(now + life, (None, partial(self._break, there), None))
        self.counts["connections"] += 1
        there.last = now + latency
        self.agenda.push(there.last, (other, PeerUp(node.id, dialled=False), back))
        node.pipes[other.id] = there
        there.up = True
        self.agenda.push(now, (node, PeerUp(other.id, dialled=True), node.life))
        self._flush(there)

    def accept(self, back: Pipe) -> bool:
        """Complete a connection on the dialled side. Return False if it cannot be established."""
        node = back.src
        peer = back.dst.id
        if back.twin.fate or node.machine is None or peer in node.pipes:
            if back.twin.up:
                self._notice_later(back.twin, self.model.dead_after_ms)
            if node.machine is not None and peer not in node.pipes:
                self._undialled(node, node.life, peer)
            return False
        node.pipes[peer] = back
        back.up = True
        # Queued frames must be sent after PeerUp is handled, so schedule the flush later in this millisecond.
        self.agenda.push(self.agenda.now, (None, partial(self._flush, back), None))
        return True

    def _flush(self, pipe: Pipe) -> None:
        if pipe.up:
            for send in pipe.src.dialling.pop(pipe.dst.id, ()):
                self.post(pipe, send)

    def reachable(self, node: Node, other: Node) -> bool:
        """Return whether a node can dial another, with no simulated network partition between them."""
        there = self.blocked(node.index, other.index)
        return not (there or (not self.model.lossy and self.blocked(other.index, node.index)))

    # Closing

    def drop(self, node: Node, peer: NodeId) -> None:
        """Close a connection from one side, or cancel the dial."""
        pipe = node.pipes.get(peer)
        if pipe is None:
            self._undialled(node, node.life, peer)
            return
        if not pipe.fate:  # otherwise the close is already on its way
            self._end_after(pipe)
        self._leave(pipe)

    def crash(self, node: Node) -> None:
        """Close all connections of a crashed node. Some peers are notified, and the others notice by keepalive."""
        for pipe in node.pipes.values():
            pipe.up = False
            if not pipe.fate:
                if node.net.randrange(1000) < self.model.silent:
                    pipe.fate = "crashed node"
                    self._notice_later(pipe.twin, self.model.dead_after_ms)
                else:
                    self._end_after(pipe)
            pipe.twin.fate = pipe.twin.fate or "crashed node"
        node.pipes = {}
        node.dialling = {}

    def break_all(self, node: Node, life: int) -> None:
        """Break all connections of a node that has been frozen for longer than its peers' keepalive timeout."""
        if node.frozen and node.life == life:
            for pipe in list(node.pipes.values()):
                self._doom(pipe, "frozen node", 0)

    def slow(self, node: Node, more_ms: int) -> None:
        """Add `more_ms`, which may be negative, to the one-way latency of a node's connections."""
        node.lag_ms += more_ms
        for pipe in node.pipes.values():
            pipe.latency += more_ms
            pipe.twin.latency += more_ms

    def cut(self, name: str, sources: frozenset[int], targets: frozenset[int], nodes: list[Node]) -> None:
        """Block traffic from `sources` to `targets` until `heal`. Crossing connections break, except in lossy mode."""
        self.cuts[name] = (sources, targets)
        for index in sorted(sources | targets):
            for pipe in list(nodes[index].pipes.values()):
                for way in (pipe, pipe.twin):
                    if way.src.index in sources and way.dst.index in targets:
                        if not self.model.lossy:
                            self._notice_later(pipe, self.model.dead_after_ms)
                            self._notice_later(pipe.twin, self.model.dead_after_ms)
                        way.fate = way.fate or "cut"

    def heal(self, name: str, nodes: list[Node]) -> None:
        """Remove a cut, so that circuits can be built and datagrams pass again."""
        sources, targets = self.cuts.pop(name)
        for index in sorted(sources | targets):
            for pipe in nodes[index].pipes.values():
                for way in (pipe, pipe.twin):
                    if self.model.lossy and way.fate == "cut" and not self.blocked(way.src.index, way.dst.index):
                        way.fate = ""

    def blocked(self, source: int, target: int) -> bool:
        """Return whether a simulated network partition blocks traffic from `source` to `target`."""
        return any(source in sources and target in targets for sources, targets in self.cuts.values())

    def _break(self, pipe: Pipe) -> None:
        if (pipe.up or pipe.twin.up) and not (pipe.fate and pipe.twin.fate):
            self.counts["circuits broken"] += 1
            silent = pipe.src.net.randrange(1000) < self.model.silent
            self._doom(pipe, "broken circuit", self.model.dead_after_ms if silent else pipe.latency)

    def _doom(self, pipe: Pipe, fate: str, notice: int) -> None:
        for way in (pipe, pipe.twin):
            way.fate = way.fate or fate
            self._notice_later(way, notice)

    def _end_after(self, pipe: Pipe) -> None:
        """Schedule a connection's close to arrive after the frames in flight."""
        at = max(pipe.last, self.agenda.now + pipe.latency)
        self.agenda.push(at, (None, partial(self._arrive_end, pipe), None))

    def _arrive_end(self, pipe: Pipe) -> None:
        if pipe.fate:  # the close was lost on the way, so the other side must rely on its keepalive
            self._notice_later(pipe.twin, self.model.dead_after_ms)
        else:
            self._notice(pipe.twin)

    def _notice_later(self, pipe: Pipe, delay: int) -> None:
        self.agenda.push(self.agenda.now + delay, (None, partial(self._notice, pipe), None))

    def _notice(self, pipe: Pipe) -> None:
        if pipe.up:
            self._leave(pipe)

    def _leave(self, pipe: Pipe) -> None:
        """Remove a connection from the side that has noticed its end."""
        node = pipe.src
        peer = pipe.dst.id
        pipe.up = False
        pipe.twin.fate = pipe.twin.fate or "closed connection"
        if node.pipes.get(peer) is pipe:
            del node.pipes[peer]
        for exchange, channel in (pipe.asked or {}).items():
            self._fail(node, peer, channel, exchange)
        pipe.asked = pipe.answering = None
        self.agenda.push(self.agenda.now, (node, PeerLost(peer), node.life))
