"""Inbound streams: protocol negotiation, then hand-over to the protocol's listener.

libp2p's ping echoes each 32 bytes it receives, and identify responds once and closes. A stream that does not negotiate
a protocol in time is reset.

Source: libp2p/specs: ping/ping.md, identify/README.md.
"""

from collections.abc import Callable, Container
from typing import Final

import trio

from consensus.encoding import MalformedError
from node.libp2p.channels import DiscardingListener
from node.libp2p.multistream import NegotiationResponder
from node.libp2p.yamux import Listener, YamuxStream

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
