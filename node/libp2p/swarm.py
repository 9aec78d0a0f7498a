"""The daemon's swarm: libp2p protocols over any transport, with one connection per peer regardless of direction.

    post ──→ connected? ── the connection's channels ──→ yamux ──→ noise ──→ transport
                 └ no ──→ queued until our dial, or the peer's, completes                Dialler, Backoff
    transport ──→ authenticated ──→ up ──→ streams: a channel, bulk, ping, identify ──→ deliver

If two nodes dial each other at once, the dial from the lower NodeId wins. The lower node holds the inbound connection
until its own dial has finished, and the higher node accepts the inbound one and abandons its own. Otherwise a node
never dials a connected peer, so a second connection means that the first was silently lost, and replaces it.

Source: docs/internals/architecture.md.

An inbound stream that does not negotiate a protocol in time is reset. Ping echoes each 32 bytes it receives, and
identify responds once and closes (libp2p/specs: ping/ping.md, identify/README.md).
"""

import time
from collections.abc import Awaitable, Callable, Container, Sequence
from dataclasses import dataclass, field
from functools import partial
from random import Random
from typing import Final

import trio

from consensus.encoding import MalformedError
from consensus.ids import Network, NodeId
from consensus.signing import KeyPair
from node.libp2p.bulk import BulkStream
from node.libp2p.channels import (
    COMPRESSION,
    EXCHANGE_PROTOCOLS,
    FRAME_PROTOCOLS,
    Channels,
    DiscardingListener,
    InboundExchanges,
    Switchboard,
)
from node.libp2p.connection import Connection, NoiseStream, agree_on_yamux
from node.libp2p.dialling import Backoff, Dialler, PendingDial
from node.libp2p.direct import SocketPump
from node.libp2p.framing import prefix_length
from node.libp2p.identify import identify
from node.libp2p.multistream import NegotiationResponder
from node.libp2p.secure import Identity
from node.libp2p.yamux import Allowance, Listener, YamuxStream
from node.net.event_queue import HostEventQueue
from node.net.limits import SwarmLimits
from node.net.link_history import LinkHistory, LinkStatus, ProtocolTraffic, merge_traffic
from node.net.swarm import Deliver, Locate, PeerRejectedError, PeerStream, PeerUnreachableError, Transport, add_traffic
from node.overlay.machine import Channel, Failed, PeerLost, PeerUp, Received, Send

Handler = Callable[[PeerStream], Awaitable[None]]
PING: Final = "/ipfs/ping/1.0.0"
IDENTIFY: Final = "/ipfs/id/1.0.0"
ECHO_BYTES_MAX: Final = 4096
"""The limit for echoed ping data that the peer has not read."""


class InboundNegotiation(DiscardingListener):
    """An inbound stream whose protocol has not been negotiated yet."""

    def __init__(
        self,
        stream: YamuxStream,
        offered: Container[str],
        settle: Callable[[YamuxStream, str], Listener | None],
        negotiation_ms: int,
    ) -> None:
        super().__init__(stream)
        self._accepting = NegotiationResponder(offered)
        self._settle = settle
        self._until = trio.current_time() + negotiation_ms / 1000

    def data(self, data: bytes) -> None:
        """Respond to proposals, and hand the stream over once one is accepted."""
        stream = self.stream
        try:
            answer, rest = self._accepting.feed(data)
        except MalformedError:
            stream.reset()
            return
        stream.write(answer)
        if (name := self._accepting.chosen) is None:
            stream.consumed(len(data))
            return
        stream.consumed(len(data) - len(rest))
        stream.protocol = name
        listener = self._settle(stream, name)
        if listener is None:
            stream.reset()
            return
        stream.listener = listener
        if rest:
            listener.data(rest)

    def late(self, now: float) -> None:
        """Reset the stream if negotiation has timed out."""
        if now >= self._until:
            self.stream.reset()


class Echo(DiscardingListener):
    """The listener for libp2p's ping protocol."""

    def data(self, data: bytes) -> None:
        """Echo the data. Reset the stream if the peer does not read it."""
        stream = self.stream
        stream.consumed(len(data))
        stream.write(data)
        if stream.queued > ECHO_BYTES_MAX:
            stream.reset()


@dataclass(slots=True)
class _Link:
    connection: Connection
    channels: Channels
    serving: dict[str, int] = field(default_factory=dict)
    """The number of inbound streams being handled, per bulk protocol."""
    is_announced: bool = True
    """Whether PeerUp has been delivered or queued."""


class Libp2pSwarm:
    """All of a node's peer connections, over libp2p. It implements `Swarm`; `rng` provides the backoff jitter."""

    def __init__(
        self,
        keys: KeyPair,
        transport: Transport,
        locate: Locate,
        rng: Random,
        limits: SwarmLimits | None = None,
        network: Network | None = None,
    ) -> None:
        self.me = NodeId(keys.public)
        self.limits = limits = limits or SwarmLimits()
        self._allowance = Allowance(limits.windows_bytes)
        self._keys = keys
        self._identity = Identity(keys, network)
        self._transport = transport
        self._dialler = Dialler(self._identity, transport, locate, limits)
        self._backoff = Backoff(limits, rng)
        self._handlers: dict[str, tuple[Handler, int]] = {}
        self._links: dict[NodeId, _Link] = {}
        self._closed_traffic = (0, 0)
        self._closed_protocols: ProtocolTraffic = {}
        self.history = LinkHistory(limits.failed_peers)
        self._dials: dict[NodeId, PendingDial] = {}
        self._proving: dict[trio.CancelScope, None] = {}
        self._numbers = 0
        self._host_events = HostEventQueue()
        self._pump = SocketPump()
        self._board = Switchboard(limits, self._host_events.deliver, self._number)
        self._nursery: trio.Nursery | None = None
        self._identified = b""

    # ------------------------------------------------------------------ the Swarm interface

    async def run(self, deliver: Deliver, *, task_status: "trio.TaskStatus[tuple[bytes, ...]]") -> None:
        """Listen for peers and pass network events to `deliver` until cancelled, then close all connections."""
        async with trio.open_nursery() as nursery:
            await nursery.start(self._host_events.run, deliver)
            await nursery.start(self._pump.run)
            self._nursery = nursery
            try:
                addresses = await nursery.start(self._transport.listen, self._accept)
                protocols = dict.fromkeys(
                    [*FRAME_PROTOCOLS, *EXCHANGE_PROTOCOLS, *self._handlers, COMPRESSION, PING, IDENTIFY]
                )
                self._identified = prefix_length(identify(self._keys, addresses, list(protocols), time.time_ns()))
                nursery.start_soon(self._check_timeouts)
                task_status.started(addresses)
                await trio.sleep_forever()
            finally:
                self._nursery = None

    def post(self, send: Send) -> None:
        """Send a message to a peer without waiting, dialling it if necessary."""
        if self._nursery is None:
            return
        with self._host_events:
            link = self._links.get(send.peer)
            if link is not None:
                link.channels.post(send)
            elif send.exchange >= 0:
                dial = None if self._is_resting(send) else self._dial(send.peer)
                for refused in [send] if dial is None else dial.add(send):
                    self._fail(refused)

    def drop(self, peer: NodeId, reason: str) -> None:
        """Close the connection to a peer, if there is one."""
        with self._host_events:
            unheard = self._host_events.discard_peer(peer)
            if (link := self._links.get(peer)) is not None:
                link.is_announced = link.is_announced and not unheard
                link.connection.close(f"this node disconnected: {reason}")

    def decline(self, request: Received, *, is_refused: bool) -> None:
        """End a peer's request that gets no response."""
        with self._host_events:
            if (link := self._links.get(request.peer)) is not None:
                link.channels.decline(request.channel, request.exchange, is_refused=is_refused)

    async def open_stream(self, peer: NodeId, protocol: str) -> PeerStream:
        """Open a stream to a peer, dialling if necessary. Raises PeerUnreachableError or PeerRejectedError."""
        link = await self._ensure_link(peer)
        bulk = BulkStream.outbound(link.connection.mux, peer, protocol, self.limits.linger_ms / 1000)
        try:
            with trio.fail_after(self.limits.negotiation_ms / 1000):
                await bulk.wait_for_negotiation()
        except trio.TooSlowError:
            bulk.stuck()
            raise PeerUnreachableError("the peer did not accept the stream in time") from None
        except BaseException:
            bulk.stuck()
            raise
        return bulk

    def serve_streams(self, protocol: str, handler: Handler, most_a_peer: int) -> None:
        """Register the handler for a protocol's inbound streams. Call this before `run`."""
        if self._nursery is not None:
            raise RuntimeError(f"{protocol} must be registered before the swarm runs")
        self._handlers[protocol] = handler, most_a_peer

    def traffic(self) -> dict[NodeId, tuple[int, int]]:
        """Return the bytes received and sent so far on the connection to each peer."""
        return {peer: link.connection.traffic for peer, link in self._links.items()}

    def total_traffic(self) -> tuple[int, int]:
        """Return the bytes received and sent on all connections, including closed ones."""
        return add_traffic(self._closed_traffic, *self.traffic().values())

    def protocol_traffic(self) -> ProtocolTraffic:
        """Return the data of each protocol on all connections, including closed ones, without framing."""
        return merge_traffic(self._closed_protocols, *(link.connection.mux.traffic() for link in self._links.values()))

    def connections(self) -> dict[NodeId, LinkStatus]:
        """Describe the open connections."""
        return {
            one.peer: LinkStatus(one.born, one.dialled, one.mux.round_trip or None, one.mux.traffic())
            for one in (link.connection for link in self._links.values())
        }

    def next_dial(self, peer: NodeId) -> float | None:
        """Return the trio time before which a peer is not dialled routinely, or None while it is being dialled."""
        if peer in self._dials:
            return None
        return self._backoff.next_dial(peer, trio.current_time(), is_alone=not self._links)

    def allow_dial(self, peer: NodeId) -> None:
        """Let the next dial of a peer ignore its backoff."""
        self._backoff.waive(peer)

    # ------------------------------------------------------------------ connections

    def _number(self) -> int:
        self._numbers += 1
        return self._numbers

    def _fail(self, send: Send) -> None:
        if send.exchange > 0:
            self._host_events.deliver(Failed(send.peer, send.channel, send.exchange))

    def _is_resting(self, send: Send) -> bool:
        """Return whether a message would cause a routine dial of a peer that has been absent for long."""
        peer = send.peer
        if send.channel not in {Channel.GOSSIP, Channel.DHT} or peer in self._dials:
            return False
        return self._backoff.rests(peer, trio.current_time(), self._dialler.addresses(peer), is_alone=not self._links)

    async def _ensure_link(self, peer: NodeId) -> _Link:
        if self._nursery is None:
            raise PeerUnreachableError("this node's peer networking is not running")
        await trio.lowlevel.checkpoint()
        if peer not in self._links:
            with self._host_events:
                dial = self._dial(peer, self._dialler.addresses(peer))
            if dial is None:
                raise PeerUnreachableError("a recent dial to the peer failed, or too many dials are in progress")
            await dial.decided.wait()
            if peer not in self._links:
                raise dial.failure or PeerUnreachableError("the connection was lost immediately")
        return self._links[peer]

    def _dial(self, peer: NodeId, known: Sequence[bytes] = ()) -> PendingDial | None:
        """Return the dial in progress to a peer, starting one if necessary, or None if dialling is not allowed now.

        A caller that needs a stream passes the `known` addresses, so that a new address is tried despite any backoff.
        """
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
        reached: tuple[NoiseStream, bytes] | None = None
        tried = self._dialler.addresses(peer)
        reasons: dict[bytes, str] = {}
        with dial.scope:
            try:
                reached = await self._dialler.dial(peer, reasons.setdefault)
            except (PeerUnreachableError, PeerRejectedError) as failure:
                dial.failure = failure
                self._backoff.failed(peer, trio.current_time(), tried)
                if peer not in self._links:
                    # The first address is the current one. The others are usually outdated.
                    address, reason = next(iter(reasons.items()), (None, str(failure)))
                    self.history.dial_failed(peer, trio.current_time(), reason, address)
        if reached is not None and peer not in self._links:
            await self._carry(*reached, dialled=True)
        elif reached is not None:
            await reached[0].aclose()
        if self._dials.get(peer) is dial:  # otherwise the peer's dial finished first
            self._decide(peer)

    def _decide(self, peer: NodeId) -> None:
        """Finish a dial, and send or fail the frames that were waiting for it."""
        dial = self._dials.pop(peer, None)
        if dial is not None:
            dial.scope.cancel()
            dial.decided.set()
            link = self._links.get(peer)
            for send in dial.frames:
                if link is None or link.connection.closed:
                    self._fail(send)
                else:
                    link.channels.post(send)

    async def _accept(self, stream: trio.abc.Stream) -> None:
        limits = self.limits
        if len(self._links) >= limits.connections:
            await trio.aclose_forcefully(stream)
            return
        if len(self._proving) >= limits.handshakes:
            oldest = next(iter(self._proving))
            del self._proving[oldest]
            oldest.cancel()
        scope = trio.CancelScope(deadline=trio.current_time() + limits.handshake_ms / 1000)
        self._proving[scope] = None
        proven: tuple[NoiseStream, bytes] | None = None
        try:
            with scope:
                proven = await self._prove(stream)
        except (PeerUnreachableError, PeerRejectedError) as error:
            self.history.refused(str(error))
        finally:
            self._proving.pop(scope, None)
            if proven is None:
                with trio.CancelScope(shield=True):
                    await trio.aclose_forcefully(stream)
        if proven is not None:
            await self._carry(*proven, dialled=False)

    async def _prove(self, stream: trio.abc.Stream) -> tuple[NoiseStream, bytes] | None:
        """Authenticate an inbound connection. Return None if it should be rejected."""
        sealed = NoiseStream(stream, await self._identity.secure_inbound(stream))
        peer = sealed.peer
        if peer == self.me:
            return None
        if self.me < peer and (dial := self._dials.get(peer)) is not None:
            await dial.decided.wait()
        early = await agree_on_yamux(sealed, dialled=False)
        link = self._links.get(peer)
        if link is None:
            return (sealed, early) if len(self._links) < self.limits.connections else None
        age = trio.current_time() - link.connection.born
        if self.me < peer and link.connection.dialled and age < self.limits.handshake_ms / 1000:
            return None  # simultaneous dials: ours wins
        link.connection.close("the peer opened a new connection")
        return sealed, early

    async def _carry(self, sealed: NoiseStream, early: bytes, *, dialled: bool) -> None:
        peer = sealed.peer
        connection = Connection(
            sealed,
            early,
            self.limits,
            self._on_stream,
            self._on_closed,
            self._allowance,
            dialled=dialled,
            pump=self._pump,
        )
        if not self._links:
            self._backoff.end_rests()
        give_up = partial(connection.close, "the peer stopped reading this node's messages")
        self._links[peer] = _Link(connection, Channels(connection.mux, peer, self._board, give_up))
        self._backoff.succeeded(peer)
        self.history.connected(peer)
        self._host_events.deliver(PeerUp(peer, dialled))
        self._decide(peer)
        await connection.run()

    def _on_closed(self, connection: Connection) -> None:
        link = self._links.get(connection.peer)
        if link is not None and link.connection is connection:
            del self._links[connection.peer]
            self._closed_traffic = add_traffic(self._closed_traffic, connection.traffic)
            self._closed_protocols = merge_traffic(self._closed_protocols, connection.mux.traffic())
            if connection.reason:
                self.history.lost(connection.peer, trio.current_time(), connection.reason)
            link.channels.close()
            if link.is_announced:
                self._host_events.deliver(PeerLost(connection.peer))

    async def _check_timeouts(self) -> None:
        while True:
            await trio.sleep(self.limits.look_ms / 1000)
            now = trio.current_time()
            for link in list(self._links.values()):
                link.connection.check_timeouts(now)
                if not link.connection.closed:
                    with self._host_events:
                        link.channels.renew_gossip()

    # ------------------------------------------------------------------ inbound streams

    def _on_stream(self, connection: Connection, stream: YamuxStream) -> None:
        link = self._links[connection.peer]

        def settle(stream: YamuxStream, name: str) -> Listener | None:
            return self._settle(link, stream, name)

        stream.listener = InboundNegotiation(stream, self, settle, self.limits.negotiation_ms)

    def __contains__(self, protocol: object) -> bool:
        """Return whether a protocol is supported."""
        return (
            protocol in FRAME_PROTOCOLS
            or protocol in EXCHANGE_PROTOCOLS
            or protocol in self._handlers
            or protocol in {COMPRESSION, PING, IDENTIFY}
        )

    def _settle(self, link: _Link, stream: YamuxStream, name: str) -> Listener | None:
        """Return the listener for a negotiated stream, or None if it cannot be handled now."""
        if name in FRAME_PROTOCOLS:
            return link.channels.accept_frames(stream, FRAME_PROTOCOLS[name])
        if name in EXCHANGE_PROTOCOLS:
            return InboundExchanges(link.channels, stream, EXCHANGE_PROTOCOLS[name])
        if name == COMPRESSION:
            return DiscardingListener(stream)
        if name == PING:
            return Echo(stream)
        if name == IDENTIFY:
            stream.write(self._identified)
            stream.finish()
            return DiscardingListener(stream)
        handler, most = self._handlers[name]
        if self._nursery is None or link.serving.get(name, 0) >= most:
            return None
        bulk = BulkStream.inbound(stream, link.connection.peer, self.limits.linger_ms / 1000)
        link.serving[name] = link.serving.get(name, 0) + 1
        self._nursery.start_soon(self._serve, link, name, handler, bulk)
        return bulk

    async def _serve(self, link: _Link, name: str, handler: Handler, bulk: BulkStream) -> None:
        try:
            await handler(bulk)
        except PeerUnreachableError:
            pass  # the stream is gone, so the handler has nothing left to do
        finally:
            link.serving[name] -= 1
            bulk.end()
