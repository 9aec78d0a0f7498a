"""One connection to an authenticated peer: yamux streams over Noise messages, with a reader and a writer task.

    reader: socket → decrypt → yamux.receive → listeners, in one step        writer: yamux.take → encrypt → socket

No caller writes to the socket, so a cancelled one never leaves a partial message. Data queued in one step is sent as
one Noise message. While the writer is idle, the swarm's flusher sends that message if the kernel accepts it at once,
and leaves the rest to the writer. Only one of the two holds encrypted data at a time, which keeps the messages in
order. A write that stalls for `dead_after_ms` closes the connection.
"""

from collections.abc import Callable
from typing import TYPE_CHECKING, Final

import trio

from consensus.encoding import MalformedError
from consensus.ids import NodeId
from node.libp2p.direct import DirectSocket, Flusher
from node.libp2p.multistream import NegotiationInitiator, NegotiationResponder, UnsupportedProtocolError, proposal
from node.libp2p.yamux import Allowance, Yamux, YamuxStream
from node.net.limits import SwarmLimits
from node.net.swarm import PeerRejectedError, PeerUnreachableError

if TYPE_CHECKING:
    from node.libp2p.secure import NoiseSession

MUXER: Final = "/yamux/1.0.0"
READ_BYTES: Final = 64 * 1024
PLAIN_BYTES_MAX: Final = 65_535 - 16
"""The maximum plaintext per Noise message: the 16-bit length limit minus the authentication tag."""


class NoiseStream:
    """A stream of Noise messages, each prefixed with its 16-bit big-endian length."""

    def __init__(self, stream: trio.abc.Stream, secured: "NoiseSession") -> None:
        self._stream = stream
        self.direct = DirectSocket(stream) if isinstance(stream, trio.SocketStream) else None
        self._receive_some = (self.direct or stream).receive_some
        self._seal = secured.seal
        self._unseal = secured.unseal
        self._held = bytearray(secured.early)
        self.peer = secured.peer
        self.received = self.sent = 0

    def _decrypt_buffered(self) -> bytes:
        held = self._held
        at = 0
        plain = []
        with memoryview(held) as view:
            while len(held) - at >= 2:
                end = at + 2 + (held[at] << 8 | held[at + 1])
                if len(held) < end:
                    break
                plain.append(self._unseal(bytes(view[at + 2 : end])))
                at = end
        if at:
            del held[:at]
        return plain[0] if len(plain) == 1 else b"".join(plain)

    async def receive(self) -> bytes:
        """Return decrypted data, or b"" at end of stream. Raises MalformedError or the underlying stream's errors."""
        while not (plain := self._decrypt_buffered()):
            data = await self._receive_some(READ_BYTES)
            if not data:
                return b""
            self.received += len(data)
            self._held += data
        return plain

    def encrypt(self, plain: bytes) -> bytes:
        """Return data as Noise messages, and count them as sent. They must be sent before any later ones."""
        parts = []
        for at in range(0, len(plain), PLAIN_BYTES_MAX):
            message = self._seal(plain[at : at + PLAIN_BYTES_MAX])
            parts += [len(message).to_bytes(2, "big"), message]
        data = b"".join(parts)
        self.sent += len(data)
        return data

    async def send(self, plain: bytes) -> None:
        """Encrypt and send data. Cancelling this leaves the stream unusable."""
        await self.send_encrypted(self.encrypt(plain))

    async def send_encrypted(self, data: bytes) -> None:
        """Send the result of `encrypt`. Cancelling this leaves the stream unusable."""
        await self._stream.send_all(data)

    async def aclose(self) -> None:
        """Close the stream immediately."""
        await trio.aclose_forcefully(self._stream)


async def agree_on_yamux(stream: NoiseStream, *, dialled: bool) -> bytes:
    """Negotiate yamux and return any data that followed. Raises PeerUnreachableError or PeerRejectedError."""
    try:
        if dialled:
            await stream.send(proposal(MUXER))
            proposed = NegotiationInitiator(MUXER)
            while (rest := proposed.feed(await _some(stream))) is None:
                pass
            return rest
        accepting = NegotiationResponder((MUXER,))
        rest = b""
        while accepting.chosen is None:
            answer, rest = accepting.feed(await _some(stream))
            if answer:
                await stream.send(answer)
    except (UnsupportedProtocolError, MalformedError) as error:
        raise PeerRejectedError(f"the peer is not a compatible node: {error}") from error
    except (trio.BrokenResourceError, trio.ClosedResourceError) as error:
        raise PeerUnreachableError("the connection failed during the handshake") from error
    return rest


async def _some(stream: NoiseStream) -> bytes:
    data = await stream.receive()
    if not data:
        raise PeerUnreachableError("the connection was closed during the handshake")
    return data


class Connection:
    """A connection whose handshake has completed."""

    def __init__(
        self,
        stream: NoiseStream,
        early: bytes,
        limits: SwarmLimits,
        opened: Callable[["Connection", YamuxStream], None],
        ended: Callable[["Connection"], None],
        allowance: Allowance,
        *,
        dialled: bool,
        flusher: Flusher | None = None,
    ) -> None:
        self.peer: NodeId = stream.peer
        self.dialled = dialled
        self.closed = False
        self.reason = ""
        """Why the connection ended. It is empty if the swarm itself was stopped."""
        self.born = self.heard = trio.current_time()
        self._stream = stream
        self._early = early
        self._limits = limits
        self._ended = ended
        self._scope = trio.CancelScope()
        self._wakened = trio.Event()
        self._flusher = flusher if stream.direct else None
        self._is_writer_idle = False
        self._unsent = b""
        self._pinged = self.heard
        self._is_timed = False
        self._stalled: dict[YamuxStream, tuple[int, float]] = {}

        def hand_over(stream: YamuxStream) -> None:
            opened(self, stream)

        self.mux = Yamux(
            client=dialled,
            streams_max=limits.streams,
            opened=hand_over,
            wake=self._wake,
            clock=trio.current_time,
            allowance=allowance,
        )

    @property
    def traffic(self) -> tuple[int, int]:
        """Bytes received and sent."""
        return self._stream.received, self._stream.sent

    def _wake(self) -> None:
        if self._is_writer_idle and self._flusher is not None:
            self._flusher.schedule(self._flush)
        else:
            self._wakened.set()

    def _flush(self) -> None:
        """Send one message without waiting. Anything more takes its turn among the tasks, under the deadline."""
        direct = self._stream.direct
        if self.closed or not self._is_writer_idle or direct is None:
            return
        self._unsent = direct.send_at_once(self._stream.encrypt(self.mux.take(PLAIN_BYTES_MAX)))
        if self._unsent or self.mux.pending:
            self._is_writer_idle = False
            self._wakened.set()

    async def run(self) -> None:
        """Run until either side closes the connection, then reset all its streams."""
        try:
            with self._scope:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(self._read, nursery.cancel_scope)
                    nursery.start_soon(self._write, nursery.cancel_scope)
        finally:
            self.close()
            with trio.CancelScope(shield=True):
                await self._stream.aclose()

    def close(self, reason: str = "") -> None:
        """Close the connection without sending anything more. All its streams are reset on return."""
        if not self.closed:
            self.closed = True
            self.reason = self.reason or reason
            self.mux.close()
            self._scope.cancel()
            self._ended(self)

    async def _read(self, both: trio.CancelScope) -> None:
        mux = self.mux
        try:
            mux.receive(self._early)
            while not self.closed and not mux.gone_away:
                data = await self._stream.receive()
                if not data:
                    break
                self.heard = trio.current_time()
                if not self.closed:
                    mux.receive(data)
            reason = "the peer closed the connection"
        except MalformedError as error:
            reason = f"the peer sent invalid data: {error}"
        except (trio.BrokenResourceError, trio.ClosedResourceError):
            reason = "the connection broke"
        self.reason = self.reason or reason
        both.cancel()

    async def _write(self, both: trio.CancelScope) -> None:
        mux = self.mux
        patience = self._limits.dead_after_ms / 1000
        try:
            while True:
                if not mux.pending:
                    self._wakened = trio.Event()
                    self._is_writer_idle = True
                    await self._wakened.wait()
                    self._is_writer_idle = False
                data, self._unsent = self._unsent or self._stream.encrypt(mux.take(PLAIN_BYTES_MAX)), b""
                with trio.move_on_after(patience) as timer:
                    await self._stream.send_encrypted(data)
                if timer.cancelled_caught:
                    break
            reason = f"the peer accepted no data for {patience:g} s"
        except (trio.BrokenResourceError, trio.ClosedResourceError):
            reason = "the connection broke"
        self.reason = self.reason or reason
        both.cancel()

    def check_timeouts(self, now: float) -> None:
        """Send keepalives, close the connection if the peer is silent, and give up on stalled streams."""
        limits = self._limits
        if now - self.heard >= limits.dead_after_ms / 1000:
            self.close(f"the peer was silent for {limits.dead_after_ms / 1000:g} s")
            return
        idle = limits.keepalive_ms / 1000
        if now - self.heard >= idle and now - self._pinged >= idle:
            self._pinged = now
            self.mux.ping()
        elif not self._is_timed:  # a busy connection needs no keepalive, so its round trip would stay unknown
            self.mux.ping()
        self._is_timed = True
        before = self._stalled
        self._stalled = {}
        for stream in self.mux.streams:
            if not stream.open:
                continue
            if stream.stalled:
                grants, since = before.get(stream, (-1, now))
                since = since if grants == stream.grants else now
                self._stalled[stream] = stream.grants, since
                if now - since >= limits.dead_after_ms / 1000:
                    stream.listener.stuck()
                    continue
            stream.listener.late(now)
