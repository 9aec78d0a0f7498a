"""One connection to an authenticated peer: yamux streams over Noise messages, with a reader and a writer task.

    reader: socket → decrypt → yamux.receive → listeners, in one step        writer: yamux.take → encrypt → socket

No caller writes to the socket, so a cancelled one never leaves a partial message. Data queued in one step is sent as
one Noise message. On a real socket, the swarm's pump (direct) reads for the reader. While the writer is idle, the pump
also sends that message if the kernel accepts it at once, and leaves the rest to the writer. Only one of the two holds
encrypted data at a time, which keeps the messages in order. A write that stalls for `dead_after_ms` closes the
connection.
"""

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Final

import trio

from consensus.encoding import MalformedError
from consensus.ids import NodeId
from node.libp2p.direct import DirectSocket, SocketPump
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
_READ_ERRORS: Final = (MalformedError, trio.BrokenResourceError, trio.ClosedResourceError)
_CLOSED_BY_PEER: Final = "the peer closed the connection"


class NoiseStream:
    """A stream of Noise messages, each prefixed with its 16-bit big-endian length."""

    def __init__(self, stream: trio.abc.Stream, secured: "NoiseSession") -> None:
        self._stream = stream
        self.direct = DirectSocket(stream) if isinstance(stream, trio.SocketStream) else None
        self._seal = secured.seal
        self._unseal = secured.unseal
        self._held = secured.early
        self.peer = secured.peer
        self.received = self.sent = 0

    def decrypt(self, data: bytes) -> bytes:
        """Add received bytes, and return the content of the messages that are now complete. Raises MalformedError."""
        self.received += len(data)
        held = self._held + data
        at = 0
        plain = []
        while len(held) - at >= 2:
            end = at + 2 + (held[at] << 8 | held[at + 1])
            if len(held) < end:
                break
            plain.append(self._unseal(held[at + 2 : end]))
            at = end
        self._held = held[at:]
        return b"".join(plain)

    async def receive(self) -> bytes:
        """Return decrypted data, or b"" at end of stream. Raises MalformedError or the underlying stream's errors."""
        plain = self.decrypt(b"")
        while not plain and (data := await self._stream.receive_some(READ_BYTES)):
            plain = self.decrypt(bytes(data))
        return plain

    def encrypt(self, plain: bytes) -> bytes:
        """Return data as Noise messages, and count them as sent. They must be sent before any later ones."""
        data = b""
        for at in range(0, len(plain), PLAIN_BYTES_MAX):  # a connection takes one message's worth at a time
            message = self._seal(plain[at : at + PLAIN_BYTES_MAX])
            data += len(message).to_bytes(2, "big") + message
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


def _describe(error: Exception) -> str:
    return f"the peer sent invalid data: {error}" if isinstance(error, MalformedError) else "the connection broke"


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
        pump: SocketPump | None = None,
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
        self._pump = pump if stream.direct else None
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
        if self._is_writer_idle and self._pump is not None:
            self._pump.schedule(self._flush)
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
        try:
            self.mux.receive(self._early)
            self._take(self._stream.decrypt(b""))
            if self._pump is not None and (direct := self._stream.direct) is not None:
                with self._pump.watching(direct, partial(self._read_at_once, direct)):
                    await trio.sleep_forever()  # until the connection is closed
            while not self.closed and (plain := await self._stream.receive()):
                self._take(plain)
            self.reason = self.reason or _CLOSED_BY_PEER
        except _READ_ERRORS as error:
            self.reason = self.reason or _describe(error)
        both.cancel()

    def _read_at_once(self, direct: DirectSocket) -> int:
        data = None
        try:
            if not self.closed and (data := direct.receive_at_once(READ_BYTES)):
                self._take(self._stream.decrypt(data))
            elif data is not None:
                self.close(_CLOSED_BY_PEER)
        except _READ_ERRORS as error:
            self.close(_describe(error))
        return len(data or b"")

    def _take(self, plain: bytes) -> None:
        if plain:  # part of a message is no sign of life
            self.heard = trio.current_time()
            self.mux.receive(plain)
        if self.mux.gone_away:
            self.close(_CLOSED_BY_PEER)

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
