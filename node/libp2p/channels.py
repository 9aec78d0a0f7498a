"""The peer protocols (channels) on one connection: one-way frames on long-lived streams, and request-response
exchanges.

    post(frame)    ──→ our stream for the channel, opened by its first frame ──→ delivered to the peer in order
    post(request)  ──→ an idle stream from the pool, or a new one ──→ response ──→ stream returns to the pool
    their request  ──→ Received(… −n) ──→ post(response, −n) ──→ their stream, whose next request waits until then

The DHT behaves as in stock libp2p: each request has its own stream, and a message without a response gets a stream that
is closed straight after it. Lucid's own channels use separate protocol names for frames and for exchanges, so a
stream's purpose is known from the start.

A request on an idle stream costs one round trip. A new stream costs no more, because the request does not wait for
protocol negotiation. SwarmLimits bounds all state that a peer can cause.
"""

from collections import deque
from collections.abc import Callable
from contextlib import suppress
from functools import lru_cache
from typing import Final, NamedTuple

import trio

from consensus.blocks.compression import PLAIN_BYTES_MAX, compress, expand
from consensus.encoding import MalformedError
from consensus.ids import NodeId
from node.libp2p.framing import Frames, prefix_length
from node.libp2p.multistream import NegotiationInitiator, UnsupportedProtocolError, proposal
from node.libp2p.yamux import Yamux, YamuxStream
from node.net.limits import FRAME_BYTES_MAX, SwarmLimits
from node.overlay.machine import Channel, Event, Failed, Received, Send, StreamRenewed

ASKING: Final = "/ask"
COMPRESSION: Final = "/lucid/compressed-gossip/1.0.0"
"""A peer that accepts this protocol expands compressed gossip frames. The stream itself carries no data."""
COMPRESSED_BYTES_MIN: Final = 1_024
CONTROL_BYTES_MAX: Final = 16 << 10
"""The longest frame that every libp2p library accepts by default."""
CONCURRENT: Final = 24
"""Concurrent outbound exchanges per peer and channel. It is below js-libp2p's 32 and `SwarmLimits.asked`."""


def frames_protocol(channel: Channel) -> str | None:
    """Return the libp2p protocol ID for a channel's one-way messages, or None for the DHT, which has no such stream."""
    return None if channel is Channel.DHT else channel.value


def exchange_protocol(channel: Channel) -> str | None:
    """Return the libp2p protocol ID for a channel's requests and responses, or None for gossip, which has none."""
    if channel is Channel.GOSSIP:
        return None
    return channel.value if channel is Channel.DHT else channel.value + ASKING


FRAME_PROTOCOLS: Final = {
    "/meshsub/1.2.0": Channel.GOSSIP,
    **{name: channel for channel in Channel if (name := frames_protocol(channel)) is not None},
}
"""The protocols accepted for one-way frames. Gossipsub 1.2 is 1.1 plus IDONTWANT. We propose 1.1, which every peer
accepts, and send IDONTWANT anyway, since peers that do not know it skip it.
"""
EXCHANGE_PROTOCOLS: Final = {name: channel for channel in Channel if (name := exchange_protocol(channel)) is not None}


_compress_once: Final = lru_cache(maxsize=1)(compress)
"""A frame is posted to all its recipients in a row."""


class Switchboard(NamedTuple):
    """The state shared by the channels of all connections."""

    limits: SwarmLimits
    deliver: Callable[[Event], None]
    number: Callable[[], int]
    """Allocates numbers for inbound exchanges, starting at 1."""


class Channels:
    """The streams that carry the peer protocols (channels) on one connection."""

    def __init__(self, mux: Yamux, peer: NodeId, board: Switchboard, lost: Callable[[], None]) -> None:
        self.mux = mux
        self.peer = peer
        self.board = board
        self.lost = lost
        """Closes the connection."""
        self.may_compress: bool | None = None
        """Whether the peer has accepted COMPRESSION, or None until it is proposed."""
        self._hearing: dict[Channel, YamuxStream] = {}
        self._outbound_streams: dict[Channel, _OutboundFrames] = {}
        self._notices: dict[YamuxStream, None] = {}
        self.asked: dict[Channel, dict[int, InboundExchanges]] = {channel: {} for channel in Channel}
        self._asking: dict[Channel, dict[int, _OutboundExchanges]] = {channel: {} for channel in Channel}
        self._queue: dict[Channel, deque[tuple[int, bytes]]] = {channel: deque() for channel in Channel}
        self._idle: dict[Channel, list[_OutboundExchanges]] = {channel: [] for channel in Channel}

    @property
    def busy(self) -> bool:
        """Whether any request is awaiting its response, in either direction."""
        return any(self.asked.values()) or any(self._asking.values())

    def post(self, send: Send) -> None:
        """Send a one-way frame, a request or a response."""
        _, channel, frame, exchange = send
        if exchange < 0:
            if (asked := self.asked[channel].get(exchange)) is not None:
                asked.answer(frame)
        elif exchange and exchange_protocol(channel) is not None:
            self._ask(channel, exchange, frame)
        elif exchange:
            self.board.deliver(Failed(self.peer, channel, exchange))
        elif channel is Channel.DHT:
            self._notice(frame)
        elif channel is Channel.GOSSIP and COMPRESSED_BYTES_MIN <= len(frame) <= PLAIN_BYTES_MAX:
            # Gossip is public, so its compressed length reveals no secret.
            self._send_frame(channel, _compress_once(frame) if self.may_compress else frame)
            if self.may_compress is None:
                self.may_compress = False
                _CompressionProposal(self)
        else:
            self._send_frame(channel, frame)

    # ------------------------------------------------------------------ frames

    def _send_frame(self, channel: Channel, frame: bytes) -> None:
        before = outbound = self._outbound_streams.get(channel)
        if outbound is None or not outbound.stream.writable:
            name = frames_protocol(channel)
            assert name is not None
            outbound = self._outbound_streams[channel] = _OutboundFrames(self, name)
            if before is not None and channel is Channel.GOSSIP:
                self.board.deliver(StreamRenewed(self.peer))
        outbound.has_long_frame |= len(frame) > CONTROL_BYTES_MAX
        stream = outbound.stream
        stream.write(prefix_length(frame))
        limits = self.board.limits
        while stream.waiting > limits.queue_frames or stream.queued > limits.queue_bytes:
            if not stream.give_up_oldest():
                break

    def renew_gossip(self) -> None:
        """Replace a gossip stream that the peer had accepted and has ended since, even if there is nothing to send."""
        outbound = self._outbound_streams.get(Channel.GOSSIP)
        if outbound is not None and not outbound.is_refused and not outbound.stream.writable:
            self._send_frame(Channel.GOSSIP, b"")

    def decline(self, channel: Channel, exchange: int, *, is_refused: bool) -> None:
        """End a request that gets no response. A refusal resets its stream, so that the peer does not wait."""
        if (asked := self.asked[channel].get(exchange)) is not None:
            if is_refused:
                asked.drop()
            else:
                asked.skip()

    def _notice(self, frame: bytes) -> None:
        self._notices = {stream: None for stream in self._notices if stream.open}
        if len(self._notices) >= self.board.limits.streams:
            oldest = next(iter(self._notices))
            del self._notices[oldest]
            oldest.reset()
        self._notices[_OneShotFrame(self, frame).stream] = None

    def accept_frames(self, stream: YamuxStream, channel: Channel) -> "InboundFrames":
        """Accept the peer's frame stream for a channel, replacing any previous one."""
        before = self._hearing.get(channel)
        if before is not None:
            before.reset()
        self._hearing[channel] = stream
        if channel is Channel.GOSSIP:  # the peer's router may have started only now, or anew
            self.board.deliver(StreamRenewed(self.peer))
        return InboundFrames(self, stream, channel)

    # ------------------------------------------------------------------ outbound exchanges

    def _ask(self, channel: Channel, exchange: int, frame: bytes) -> None:
        queue = self._queue[channel]
        limits = self.board.limits
        queue.append((exchange, frame))
        if len(queue) > limits.asking:
            self.board.deliver(Failed(self.peer, channel, queue.popleft()[0]))
        self._next_question(channel)

    def _next_question(self, channel: Channel) -> None:
        queue = self._queue[channel]
        asking = self._asking[channel]
        idle = self._idle[channel]
        while queue and len(asking) < CONCURRENT and not self.mux.closed:
            exchange, frame = queue.popleft()
            asker = idle.pop() if idle else _OutboundExchanges(self, channel)
            asking[exchange] = asker
            asker.ask(exchange, frame)

    def finish_exchange(self, asker: "_OutboundExchanges", exchange: int, answer: bytes | None) -> None:
        """Finish one of our requests, which failed if `answer` is None. A stream still open is kept for reuse."""
        channel = asker.channel
        del self._asking[channel][exchange]
        idle = self._idle[channel]
        if asker.stream.open and not asker.stream.ended:
            idle.append(asker)
        if answer is None:
            self.board.deliver(Failed(self.peer, channel, exchange))
        else:
            self.board.deliver(Received(self.peer, channel, answer, exchange))
        if len(idle) > self.board.limits.pooled and not self._queue[channel]:
            idle.pop(0).retire()
        self._next_question(channel)

    def unpool(self, asker: "_OutboundExchanges") -> None:
        """Remove a stream from the idle pool."""
        idle = self._idle[asker.channel]
        if asker in idle:
            idle.remove(asker)

    def close(self) -> None:
        """Fail all queued requests, because the connection has closed."""
        for channel, queue in self._queue.items():
            while queue:
                self.board.deliver(Failed(self.peer, channel, queue.popleft()[0]))


class DiscardingListener:
    """A listener that discards all data. It is the base class of the other listeners."""

    def __init__(self, stream: YamuxStream) -> None:
        self.stream = stream

    def data(self, data: bytes) -> None:
        self.stream.consumed(len(data))

    def ended(self) -> None:
        self.stream.finish()

    def broken(self) -> None:
        pass

    def writable(self) -> None:
        pass

    def late(self, now: float) -> None:
        pass

    def stuck(self) -> None:
        self.stream.reset()


class _OutboundFrames(DiscardingListener):
    """Our outbound frame stream. Anything received after protocol negotiation is ignored."""

    def __init__(self, channels: Channels, protocol: str) -> None:
        super().__init__(channels.mux.open(proposal(protocol), self, protocol))
        self._channels = channels
        self._proposed: NegotiationInitiator | None = NegotiationInitiator(protocol)
        self.is_refused = False
        self.has_long_frame = False

    def data(self, data: bytes) -> None:
        self.stream.consumed(len(data))
        if self._proposed is not None:
            try:
                if self._proposed.feed(data) is not None:
                    self._proposed = None
            except (UnsupportedProtocolError, MalformedError):
                self.is_refused = True
                self.stream.reset()

    def ended(self) -> None:
        """Give the stream up if the peer has stopped reading, as rust-libp2p does after a frame above its limit.

        js-libp2p closes its side at once and goes on reading.
        """
        if self.has_long_frame:
            self.stream.finish()

    def stuck(self) -> None:
        self._channels.lost()


class _CompressionProposal(DiscardingListener):
    """A stream that finds out whether the peer expands compressed gossip."""

    def __init__(self, channels: Channels) -> None:
        super().__init__(channels.mux.open(proposal(COMPRESSION), self, COMPRESSION))
        self._channels = channels
        self._proposed = NegotiationInitiator(COMPRESSION)

    def data(self, data: bytes) -> None:
        with suppress(UnsupportedProtocolError, MalformedError):
            if self._proposed.feed(data) is None:
                return
            self._channels.may_compress = True
        self.stream.reset()


class InboundFrames(DiscardingListener):
    """An inbound frame stream."""

    def __init__(self, channels: Channels, stream: YamuxStream, channel: Channel) -> None:
        super().__init__(stream)
        self._channels = channels
        self._channel = channel
        self._frames = Frames(FRAME_BYTES_MAX[channel])

    def data(self, data: bytes) -> None:
        """Deliver each complete frame."""
        self.stream.consumed(len(data))
        self._frames.feed(data)
        peer = self._channels.peer
        channel = self._channel
        deliver = self._channels.board.deliver
        try:
            for frame in self._frames:
                if not self.stream.open:
                    break  # the previous frame's handler dropped the peer
                deliver(Received(peer, channel, expand(frame) if channel is Channel.GOSSIP else frame))
        except MalformedError:
            self.stream.reset()


class _OneShotFrame(DiscardingListener):
    """A stream that carries a single frame and expects no response."""

    def __init__(self, channels: Channels, frame: bytes) -> None:
        protocol = exchange_protocol(Channel.DHT)
        assert protocol is not None
        super().__init__(channels.mux.open(proposal(protocol), self, protocol))
        self._until = trio.current_time() + channels.board.limits.exchange_ms / 1000
        self.stream.write(prefix_length(frame))
        self.stream.finish()

    def late(self, now: float) -> None:
        if now >= self._until:
            self.stream.reset()


class _OutboundExchanges(DiscardingListener):
    """A stream that carries our requests and the peer's responses, one at a time."""

    def __init__(self, channels: Channels, channel: Channel) -> None:
        protocol = exchange_protocol(channel)
        assert protocol is not None
        super().__init__(channels.mux.open(proposal(protocol), self, protocol))
        self.channel = channel
        self._channels = channels
        self._proposed: NegotiationInitiator | None = NegotiationInitiator(protocol)
        self._frames = Frames(FRAME_BYTES_MAX[channel])
        self._exchange = 0
        self._since = 0.0

    def ask(self, exchange: int, frame: bytes) -> None:
        self._exchange, self._since = exchange, trio.current_time()
        self.stream.write(prefix_length(frame))

    def data(self, data: bytes) -> None:
        self.stream.consumed(len(data))
        try:
            if self._proposed is not None:
                rest = self._proposed.feed(data)
                if rest is None:
                    return
                self._proposed = None
                data = rest
            self._frames.feed(data)
            answer = self._frames.pop()
        except (UnsupportedProtocolError, MalformedError):
            self._give_up()
            return
        if answer is not None:
            if not self._exchange or len(self._frames):
                self._give_up(answer)  # an unsolicited response, or more than one
            else:
                self._settle(answer)

    def _settle(self, answer: bytes | None) -> None:
        exchange = self._exchange
        self._exchange = 0
        self._since = trio.current_time()
        self._channels.finish_exchange(self, exchange, answer)

    def _give_up(self, answer: bytes | None = None) -> None:
        self.stream.reset()
        self.broken(answer)

    def ended(self) -> None:
        if self._exchange:
            self._give_up()
        else:
            self._channels.unpool(self)
            self.stream.finish()

    def broken(self, answer: bytes | None = None) -> None:
        if self._exchange:
            self._settle(answer)
        else:
            self._channels.unpool(self)

    def retire(self) -> None:
        """Close an idle stream gracefully. It is reset later if the peer does not close its side."""
        self.stream.finish()

    def late(self, now: float) -> None:
        limits = self._channels.board.limits
        if self._exchange:
            if now - self._since >= limits.exchange_ms / 1000:
                self._give_up()
        elif now - self._since >= limits.pooled_ms / 1000:
            self._channels.unpool(self)
            if now - self._since >= limits.exchange_ms / 1000:
                self.stream.reset()
            else:
                self.retire()

    def stuck(self) -> None:
        self._channels.lost()


class InboundExchanges(DiscardingListener):
    """A stream of requests from the peer. The next is read only after the previous response has been sent.

    Until then, further data counts against the window. Otherwise small requests could pile up large responses.
    """

    def __init__(self, channels: Channels, stream: YamuxStream, channel: Channel) -> None:
        super().__init__(stream)
        self._channels = channels
        self._channel = channel
        self._frames = Frames(FRAME_BYTES_MAX[channel])
        self._held = 0
        self._is_reading = False
        self._exchange = 0
        self._since = trio.current_time()

    def data(self, data: bytes) -> None:
        """Deliver a request once it is complete."""
        self._frames.feed(data)
        self._held += len(data)
        self._next_request()

    def _next_request(self) -> None:
        self._is_reading = True  # a loop, because a recursion could get as deep as there are requests without response
        while self.stream.open and not (self._exchange or self.stream.queued) and self._read_request():
            pass
        self._is_reading = False

    def _read_request(self) -> bool:
        """Deliver the next request, and return whether there was one."""
        self.stream.consumed(self._held)
        self._held = 0
        try:
            request = self._frames.pop()
        except MalformedError:
            self.stream.reset()
            return False
        if request is not None:
            board = self._channels.board
            channel = self._channel
            self._since = trio.current_time()
            self._exchange = -board.number()
            asked = self._channels.asked[channel]
            asked[self._exchange] = self
            if len(asked) > board.limits.asked:
                next(iter(asked.values())).drop()
            board.deliver(Received(self._channels.peer, channel, request, self._exchange))
        elif self.stream.ended:
            self.stream.finish()
        return request is not None

    def answer(self, frame: bytes) -> None:
        """Send the response to the current request."""
        del self._channels.asked[self._channel][self._exchange]
        self._exchange = 0
        self._since = trio.current_time()
        self.stream.write(prefix_length(frame))

    def skip(self) -> None:
        """Continue with the next request, because the protocol has no response to this one."""
        self.broken()
        if not self._is_reading:
            self._next_request()

    def writable(self) -> None:
        """Continue with the next request, now that the response has been sent."""
        self._next_request()

    def drop(self) -> None:
        """Reset the stream without responding."""
        self.broken()
        self.stream.reset()

    def ended(self) -> None:
        """Close our side too, once the last response has been sent."""
        self._next_request()

    def broken(self) -> None:
        """Forget the current request. A later response to it is discarded."""
        if self._exchange:
            del self._channels.asked[self._channel][self._exchange]
            self._exchange = 0

    def late(self, now: float) -> None:
        """Reset a stream that has been idle or unanswered for too long. The peer's pool expires its streams sooner."""
        if now - self._since >= self._channels.board.limits.exchange_ms / 1000:
            self.drop()

    def stuck(self) -> None:
        """Close the connection, because the peer is not reading responses."""
        self._channels.lost()
