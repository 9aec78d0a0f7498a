"""An in-memory `Swarm` without sockets, keys or encoding, for tests and for hosts on virtual time.

    post ──→ queue at the other swarm's end of the link ──→ that swarm's task ──→ deliver

Nothing is lost in transit, and delivery takes one scheduler turn. `cut` and `silence` simulate link failures.
"""

from collections import deque
from collections.abc import Awaitable, Callable, Iterator, Sequence
from dataclasses import dataclass, field
from random import Random
from typing import Final

import trio

from consensus.ids import NodeId
from node.libp2p.channels import exchange_protocol
from node.libp2p.dialling import Backoff, PendingDial
from node.net.event_queue import HostEventQueue
from node.net.limits import FRAME_BYTES_MAX, SwarmLimits
from node.net.link_history import LinkHistory, LinkStatus, ProtocolTraffic
from node.net.swarm import Deliver, Locate, PeerRejectedError, PeerStream, PeerUnreachableError, add_traffic
from node.overlay.machine import Channel, Failed, PeerLost, PeerUp, Received, Send
from node.testbed.doubles.pipes import MemoryStream, stream_pair

Handler = Callable[[PeerStream], Awaitable[None]]
_ADDRESS: Final = bytes((0x89, 0x06))
"""The multiaddr code for /memory, which is followed by eight bytes."""


class MemoryNetwork:
    """The in-memory network that connects the swarms of one process, each under its own address."""

    def __init__(self) -> None:
        self._swarms: dict[bytes, MemorySwarm] = {}
        self._numbers = 0

    def swarm(self, me: NodeId, locate: Locate, rng: Random, limits: SwarmLimits | None = None) -> "MemorySwarm":
        """Create the swarm for one more node."""
        return MemorySwarm(self, me, locate, rng, limits or SwarmLimits())

    def enter(self, swarm: "MemorySwarm") -> bytes:
        """Register a swarm so that it can be dialled, and return its address."""
        self._numbers += 1
        address = _ADDRESS + self._numbers.to_bytes(8, "big")
        self._swarms[address] = swarm
        return address

    def leave(self, address: bytes) -> None:
        """Unregister an address."""
        del self._swarms[address]

    def at(self, address: bytes) -> "MemorySwarm | None":
        """Return the swarm at an address, or None."""
        return self._swarms.get(address)

    def _ends(self, one: NodeId, other: NodeId) -> Iterator["_End"]:
        for swarm in self._swarms.values():
            for me, peer in ((one, other), (other, one)):
                if swarm.me == me and (end := swarm.links.get(peer)) is not None:
                    yield end

    def cut(self, one: NodeId, other: NodeId) -> None:
        """Break the link between two nodes so that both notice."""
        for end in list(self._ends(one, other)):
            end.swarm.hang_up(end)

    def silence(self, one: NodeId, other: NodeId) -> None:
        """Drop all further traffic between two nodes without notifying either."""
        for end in self._ends(one, other):
            end.silent = True


@dataclass(slots=True, eq=False)
class _End:
    """One swarm's end of a link."""

    swarm: "MemorySwarm"
    peer: NodeId
    dialled: bool
    heard: float
    other: "_End" = field(init=False)
    incoming: dict[Channel, deque[tuple[bytes | None, int]]] = field(
        default_factory=lambda: {channel: deque() for channel in Channel}
    )
    """Queued frames and exchange numbers: positive for a request, negative for a response. A refusal has no frame."""
    asking: dict[tuple[Channel, int], float] = field(default_factory=dict)
    """Our open exchanges and their start times."""
    asked: dict[Channel, dict[int, tuple[int, float]]] = field(
        default_factory=lambda: {channel: {} for channel in Channel}
    )
    """The peer's open exchanges and their start times, by the numbers we gave them."""
    streams: list[MemoryStream] = field(default_factory=list)
    serving: dict[str, int] = field(default_factory=dict)
    silent: bool = False
    gone: bool = False
    """Whether the peer has disconnected. Frames already queued are still delivered."""
    up: bool = False
    """Whether PeerUp has been delivered or queued."""
    born: float = field(default_factory=trio.current_time)
    received: int = 0
    sent: int = 0

    def count(self, sent: int) -> None:
        """Count bytes that we have sent on a stream."""
        self.sent += sent
        self.other.received += sent

    def send(self, channel: Channel, frame: bytes | None, exchange: int) -> None:
        """Queue a frame at the other end, evicting the oldest if that queue is full."""
        other = self.other
        self.sent += len(frame or b"")
        if self.silent or other.swarm.links.get(other.peer) is not other:
            return
        waiting = other.incoming[channel]
        waiting.append((frame, exchange))
        if len(waiting) > self.swarm.limits.queue_frames:
            _, oldest = waiting.popleft()
            if oldest > 0:
                other.refuse(channel, oldest)
        other.swarm.notice(other)

    def refuse(self, channel: Channel, exchange: int) -> None:
        """Notify the peer that its request will not be answered."""
        self.send(channel, None, -exchange)


class MemorySwarm:
    """An in-memory `Swarm` (node.net.swarm)."""

    def __init__(self, meeting: MemoryNetwork, me: NodeId, locate: Locate, rng: Random, limits: SwarmLimits) -> None:
        self.me = me
        self.limits = limits
        self.links: dict[NodeId, _End] = {}
        self._closed_traffic = (0, 0)
        self.history = LinkHistory(limits.failed_peers)
        self._meeting = meeting
        self._locate = locate
        self._backoff = Backoff(limits, rng)
        self._dials: dict[NodeId, PendingDial] = {}
        self._handlers: dict[str, tuple[Handler, int]] = {}
        self._host_events = HostEventQueue()
        self._noticed: dict[_End, None] = {}
        self._woken = trio.Event()
        self._numbers = 0
        self._nursery: trio.Nursery | None = None

    # The Swarm interface

    async def run(self, deliver: Deliver, *, task_status: "trio.TaskStatus[tuple[bytes, ...]]") -> None:
        """Accept links and pass network events to `deliver` until cancelled."""
        async with trio.open_nursery() as nursery:
            await nursery.start(self._host_events.run, deliver)
            self._nursery = nursery
            address = self._meeting.enter(self)
            try:
                nursery.start_soon(self._check_timeouts)
                task_status.started((address,))
                await self._carry()
            finally:
                self._nursery = None
                self._meeting.leave(address)
                for end in list(self.links.values()):
                    self.hang_up(end)

    def post(self, send: Send) -> None:
        """Send a message to a peer without waiting, dialling it if necessary."""
        if self._nursery is None:
            return
        with self._host_events:
            if (end := self.links.get(send.peer)) is not None:
                self._post(end, send)
            elif send.exchange >= 0:
                dial = self._dial(send.peer)
                for refused in [send] if dial is None else dial.add(send):
                    self._fail(refused)

    def decline(self, request: Received, *, is_refused: bool) -> None:
        """Do nothing: a request has no stream here, and its sender times out."""

    def drop(self, peer: NodeId, reason: str) -> None:
        """Close the link to a peer, if there is one."""
        del reason
        with self._host_events:
            unheard = self._host_events.discard_peer(peer)
            if (end := self.links.get(peer)) is not None:
                end.up = end.up and not unheard
                self.hang_up(end)

    async def open_stream(self, peer: NodeId, protocol: str) -> PeerStream:
        """Open a stream to a peer, dialling if necessary. Raises PeerUnreachableError or PeerRejectedError."""
        await trio.lowlevel.checkpoint()
        if self._nursery is None:
            raise PeerUnreachableError("this node's peer networking is not running")
        if peer not in self.links:
            dial = self._dial(peer, self._locate(peer))
            if dial is None:
                raise PeerUnreachableError("a recent dial to the peer failed, or too many dials are in progress")
            await dial.decided.wait()
            if peer not in self.links:
                raise dial.failure or PeerUnreachableError("the connection was lost immediately")
        end = self.links[peer]
        return end.other.swarm.serve(end.other, protocol)

    def serve_streams(self, protocol: str, handler: Handler, most_a_peer: int) -> None:
        """Register the handler for a protocol's inbound streams. Call this before `run`."""
        if self._nursery is not None:
            raise RuntimeError(f"{protocol} must be registered before the swarm runs")
        self._handlers[protocol] = handler, most_a_peer

    def traffic(self) -> dict[NodeId, tuple[int, int]]:
        """Return the bytes received and sent so far on the link to each peer."""
        return {peer: (end.received, end.sent) for peer, end in self.links.items()}

    def total_traffic(self) -> tuple[int, int]:
        """Return the bytes received and sent on all links, including closed ones."""
        return add_traffic(self._closed_traffic, *self.traffic().values())

    def protocol_traffic(self) -> ProtocolTraffic:
        """Return nothing, because links in memory count only their totals."""
        return {}

    def connections(self) -> dict[NodeId, LinkStatus]:
        """Describe the open links."""
        return {peer: LinkStatus(end.born, end.dialled, None, {}) for peer, end in self.links.items()}

    def next_dial(self, peer: NodeId) -> float | None:
        """Return the trio time before which a peer is not dialled routinely, or None while it is being dialled."""
        if peer in self._dials:
            return None
        return self._backoff.next_dial(peer, trio.current_time(), is_alone=not self.links)

    def allow_dial(self, peer: NodeId) -> None:
        """Let the next dial of a peer ignore its backoff."""
        self._backoff.waive(peer)

    # Links

    def _dial(self, peer: NodeId, known: Sequence[bytes] = ()) -> PendingDial | None:
        dial = self._dials.get(peer)
        if dial is None:
            full = len(self._dials) >= self.limits.waiting_peers
            blocked = self._backoff.blocks(peer, trio.current_time(), known)
            if self._nursery is None or full or peer == self.me or blocked:
                return None
            dial = self._dials[peer] = PendingDial(self.limits)
            self._nursery.start_soon(self._run_dial, peer, dial)
        return dial

    async def _run_dial(self, peer: NodeId, dial: PendingDial) -> None:
        await trio.lowlevel.checkpoint()
        if peer not in self.links:
            try:
                self._join(self._find(peer), peer)
            except (PeerUnreachableError, PeerRejectedError) as failure:
                dial.failure = failure
                self.history.dial_failed(peer, trio.current_time(), str(failure), None)
                self._backoff.failed(peer, trio.current_time(), self._locate(peer))
        self._decide(peer)

    def _find(self, peer: NodeId) -> "MemorySwarm":
        failure: PeerUnreachableError | PeerRejectedError = PeerUnreachableError(
            "no usable address is known for the peer"
        )
        for address in list(self._locate(peer))[: self.limits.addresses]:
            swarm = self._meeting.at(address)
            if swarm is None:
                failure = PeerUnreachableError("nothing is listening at that address")
            elif swarm.me != peer:
                failure = PeerRejectedError("a different node answered at the peer's address")
            elif len(swarm.links) >= swarm.limits.connections:
                failure = PeerUnreachableError("the connection was closed during the handshake")
            else:
                return swarm
        raise failure

    def _join(self, remote: "MemorySwarm", peer: NodeId) -> None:
        now = trio.current_time()
        ours = _End(self, peer, True, now)
        theirs = _End(remote, self.me, False, now)
        ours.other, theirs.other = theirs, ours
        for end in (ours, theirs):
            if (before := end.swarm.links.get(end.peer)) is not None:  # a stale link
                end.swarm.hang_up(before)
            end.swarm.links[end.peer] = end
            end.swarm._backoff.succeeded(end.peer)
            end.swarm.history.connected(end.peer)
            end.swarm.notice(end)
        remote._decide(self.me)

    def _decide(self, peer: NodeId) -> None:
        dial = self._dials.pop(peer, None)
        if dial is not None:
            dial.decided.set()
            end = self.links.get(peer)
            for send in dial.frames:
                if end is None:
                    self._fail(send)
                else:
                    self._post(end, send)

    def hang_up(self, end: _End) -> None:
        """Close our end of a link, and notify the other end unless the link is silenced."""
        if self.links.get(end.peer) is not end:
            return
        del self.links[end.peer]
        self._closed_traffic = add_traffic(self._closed_traffic, (end.received, end.sent))
        self._noticed.pop(end, None)
        for stream in end.streams:
            stream.break_off()
        for channel, exchange in end.asking:
            self._host_events.deliver(Failed(end.peer, channel, exchange))
        if end.up:
            self._host_events.deliver(PeerLost(end.peer))
        if not end.silent:
            end.other.gone = True
            end.other.swarm.notice(end.other)

    async def _check_timeouts(self) -> None:
        limits = self.limits
        while True:
            await trio.sleep(limits.look_ms / 1000)
            now = trio.current_time()
            for end in list(self.links.values()):
                if not end.silent:
                    end.heard = now
                elif now - end.heard >= limits.dead_after_ms / 1000:
                    self.hang_up(end)
                    continue
                since = now - limits.exchange_ms / 1000
                for key in [key for key, at in end.asking.items() if at <= since]:
                    del end.asking[key]
                    self._host_events.deliver(Failed(end.peer, *key))
                for asked in end.asked.values():
                    for number in [number for number, (_, at) in asked.items() if at <= since]:
                        del asked[number]

    # Frames

    def _fail(self, send: Send) -> None:
        if send.exchange > 0:
            self._host_events.deliver(Failed(send.peer, send.channel, send.exchange))

    def _post(self, end: _End, send: Send) -> None:
        _, channel, frame, exchange = send
        if exchange > 0:
            if exchange_protocol(channel) is None:
                self._fail(send)
                return
            of_channel = [key for key in end.asking if key[0] is channel]
            if len(of_channel) >= self.limits.asking:
                del end.asking[of_channel[0]]
                self._host_events.deliver(Failed(end.peer, *of_channel[0]))
            end.asking[channel, exchange] = trio.current_time()
        elif exchange < 0:
            pending = end.asked[channel].pop(exchange, None)
            if pending is None:
                return
            exchange = -pending[0]
        end.send(channel, frame, exchange)

    def notice(self, end: _End) -> None:
        """Schedule the processing of a link's queued frames."""
        self._noticed[end] = None
        self._woken.set()

    async def _carry(self) -> None:
        while True:
            while self._noticed:
                end = next(iter(self._noticed))
                del self._noticed[end]
                if self.links.get(end.peer) is end:
                    self._take(end)
            self._woken = trio.Event()
            await self._woken.wait()

    def _take(self, end: _End) -> None:
        if not end.up:
            end.up = True
            self._host_events.deliver(PeerUp(end.peer, end.dialled))
        for channel, waiting in end.incoming.items():
            while waiting and self.links.get(end.peer) is end:
                frame, exchange = waiting.popleft()
                end.received += len(frame or b"")
                self._receive(end, channel, frame, exchange)
        if end.gone:
            self.hang_up(end)

    def _receive(self, end: _End, channel: Channel, frame: bytes | None, exchange: int) -> None:
        deliver = self._host_events.deliver
        peer = end.peer
        if frame is not None and len(frame) > FRAME_BYTES_MAX[channel]:
            frame = None
        if exchange < 0:
            if end.asking.pop((channel, -exchange), None) is not None:
                deliver(
                    Failed(peer, channel, -exchange) if frame is None else Received(peer, channel, frame, -exchange)
                )
        elif frame is None:
            if exchange:
                end.refuse(channel, exchange)
        elif not exchange:
            deliver(Received(peer, channel, frame))
        else:
            asked = end.asked[channel]
            self._numbers += 1
            asked[-self._numbers] = exchange, trio.current_time()
            if len(asked) > self.limits.asked:
                oldest = next(iter(asked))
                end.refuse(channel, asked.pop(oldest)[0])
            deliver(Received(peer, channel, frame, -self._numbers))

    # Streams

    def serve(self, end: _End, protocol: str) -> MemoryStream:
        """Start the handler for an inbound stream and return the opener's end.

        Raises PeerRejectedError or PeerUnreachableError.
        """
        if protocol not in self._handlers:
            raise PeerRejectedError(f"the peer does not support {protocol}")
        handler, most = self._handlers[protocol]
        if self._nursery is None or end.silent or end.serving.get(protocol, 0) >= most:
            raise PeerUnreachableError("the stream was reset before the peer accepted it")
        theirs, ours = stream_pair(self.me, end.peer, (end.other.count, end.count))
        for of, stream in ((end, ours), (end.other, theirs)):
            of.streams = [stream, *(other for other in of.streams if not other.over)]
        end.serving[protocol] = end.serving.get(protocol, 0) + 1
        self._nursery.start_soon(self._serve, end, protocol, handler, ours)
        return theirs

    async def _serve(self, end: _End, protocol: str, handler: Handler, stream: MemoryStream) -> None:
        try:
            await handler(stream)
        except PeerUnreachableError:
            pass  # the stream is gone, so the handler has nothing left to do
        finally:
            end.serving[protocol] -= 1
            stream.end()
