"""`PeerStream` on a yamux stream, for bulk protocols outside the channels.

Reading provides backpressure: unread data fills the 256 KiB window, and then the peer waits. A write waits once the
same amount is queued. A cancelled write may have been sent in part, but affects no other stream.
"""

from typing import TYPE_CHECKING, Final

import trio

from consensus.encoding import MalformedError
from consensus.ids import NodeId
from node.libp2p.multistream import NegotiationInitiator, UnsupportedProtocolError, proposal
from node.net.swarm import PeerRejectedError, PeerUnreachableError

if TYPE_CHECKING:
    from node.libp2p.yamux import Yamux, YamuxStream

QUEUE_BYTES: Final = 256 * 1024
PIECE_BYTES: Final = 64 * 1024


class BulkStream:
    """A bulk stream, opened by either side."""

    def __init__(self, peer: NodeId, linger_s: float) -> None:
        self._peer = peer
        self._linger_s = linger_s
        self._stream: YamuxStream
        self._proposed: NegotiationInitiator | None = None
        self._held = bytearray()
        self._changed = trio.Event()
        self._ended = self._broken = self._closing = False
        self._closing_since: float | None = None
        self.refusal: str | None = None
        """The reason why the peer rejected the protocol, if it did."""

    @classmethod
    def outbound(cls, mux: "Yamux", peer: NodeId, protocol: str, linger_s: float) -> "BulkStream":
        """Open an outbound stream. The peer has not accepted its protocol yet."""
        bulk = cls(peer, linger_s)
        bulk._proposed = NegotiationInitiator(protocol)
        bulk._stream = mux.open(proposal(protocol), bulk, protocol)
        bulk._broken = not bulk._stream.open
        return bulk

    @classmethod
    def inbound(cls, stream: "YamuxStream", peer: NodeId, linger_s: float) -> "BulkStream":
        """Wrap an inbound stream whose protocol has been negotiated."""
        bulk = cls(peer, linger_s)
        bulk._stream = stream
        return bulk

    @property
    def peer(self) -> NodeId:
        """The authenticated ID of the remote peer."""
        return self._peer

    async def wait_for_negotiation(self) -> None:
        """Wait until the peer accepts the protocol. Raises PeerRejectedError or PeerUnreachableError."""
        while self._proposed is not None and not self._broken:
            await self._change()
        if self.refusal is not None:
            raise PeerRejectedError(self.refusal)
        if self._broken:
            raise PeerUnreachableError("the stream was reset before the peer accepted it")

    async def read(self, most: int) -> bytes:
        """Read 1 to `most` bytes, or b"" at end of stream. Raises PeerUnreachableError if the stream was reset."""
        if most < 1:
            raise ValueError("a read must request at least one byte")
        await trio.lowlevel.checkpoint_if_cancelled()
        while not self._held:
            if self._ended:
                return b""
            if self._broken:
                raise PeerUnreachableError("the stream was reset")
            await self._change()
        data = bytes(self._held[:most])
        del self._held[:most]
        self._stream.consumed(len(data))
        await trio.lowlevel.cancel_shielded_checkpoint()
        return data

    async def write(self, data: bytes) -> None:
        """Queue all of `data`, with backpressure. Raises PeerUnreachableError if the stream was reset."""
        await trio.lowlevel.checkpoint()
        for at in range(0, len(data), PIECE_BYTES):
            while self._stream.queued >= QUEUE_BYTES and self._stream.writable:
                await self._change()
            self._ensure_writable()
            self._stream.write(bytes(data[at : at + PIECE_BYTES]))
        self._ensure_writable()

    def _ensure_writable(self) -> None:
        if not self._stream.writable:
            raise PeerUnreachableError("the stream was reset or closed for writing")

    async def close_writing(self) -> None:
        """Close the sending side. Reading remains possible."""
        self._stream.finish()
        await trio.lowlevel.checkpoint()

    async def aclose(self) -> None:
        """Close both directions. Queued data is still sent, and incoming data is discarded."""
        self.end()
        await trio.lowlevel.checkpoint()

    def end(self) -> None:
        """Close the stream like `aclose`, without a trio checkpoint."""
        self._stream.finish()
        self._closing = True
        self._held.clear()
        self.broken()

    async def _change(self) -> None:
        changed = self._changed
        await changed.wait()

    def _note(self) -> None:
        changed, self._changed = self._changed, trio.Event()
        changed.set()

    # ---- Listener interface ----

    def data(self, data: bytes) -> None:
        """Buffer incoming data until it is read."""
        if self._proposed is not None:
            try:
                rest = self._proposed.feed(data)
            except UnsupportedProtocolError as refused:
                self._reject(f"the peer does not support {refused}")
                return
            except MalformedError:
                self._reject("the peer does not support multistream-select")
                return
            self._stream.consumed(len(data) - len(rest or b""))
            if rest is None:
                return
            self._proposed = None
            data = rest
        if not self._closing:  # otherwise the window fills and the peer stops sending
            self._held += data
            self._note()

    def _reject(self, why: str) -> None:
        self.refusal = why
        self._stream.reset()
        self.broken()

    def ended(self) -> None:
        """Handle the end of the peer's data."""
        self._ended = True
        if self._proposed is not None:
            self._reject("the peer closed the stream without responding")
        self._note()

    def broken(self) -> None:
        """Handle a reset of the stream."""
        self._broken = True
        self._note()

    def writable(self) -> None:
        """Wake any waiting writer."""
        self._note()

    def late(self, now: float) -> None:
        """Reset a stream that we have closed if the peer does not close it in time. There is no other timeout."""
        if self._closing:
            if self._closing_since is None:
                self._closing_since = now
            elif now - self._closing_since >= self._linger_s and not self._stream.queued:
                self._stream.reset()

    def stuck(self) -> None:
        """Reset the stream, because the peer has stopped reading."""
        self._stream.reset()
        self.broken()
