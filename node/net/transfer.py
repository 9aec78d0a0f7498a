"""Bulk transfer of replica ranges, identified by the replica's root, on a stream separate from the channels.

    client: Ask {chunk, root, offset, most}      server: Give {size} and the bytes, or Give {refusal}      (repeatable)

Ranges are requested independently, so an interrupted download can resume and several circuits can share one file. The
data is untrusted, and the client must recompute the root. The server's `Find` function controls access. Records are
framed as u16 length ‖ canonical CBOR.

Source: docs/internals/architecture.md.
"""

import random
from collections.abc import AsyncGenerator, Awaitable, Callable, Sequence
from contextlib import aclosing, suppress
from dataclasses import dataclass
from typing import Annotated, ClassVar, Final, NamedTuple, TypeVar

import trio

from consensus.backoff import RetryDelays
from consensus.encoding import MalformedError
from consensus.errors import LucidError
from consensus.ids import Digest, NodeId
from consensus.records import Most, Size, pack, unpack
from node.net.swarm import PeerRejectedError, PeerStream, PeerUnreachableError, Swarm

PROTOCOL: Final = "/lucid/replica/1"
STREAMS_A_PEER: Final = 8
PIECE_BYTES: Final = 128 << 10
"""The unit of disk reads and stream writes. It is below the 256 KB that may be in flight."""
BATCH_REPLICAS: Final = 128
"""The requests that are sent before any response is read. They fit into a stream's window."""
JOINED_BYTES: Final = 8 << 10
"""Smaller writes wait for the responses to requests that have already arrived."""
IDLE_S: Final = 60
"""Idle timeout for a stream, because Tor does not report dead connections."""
PAUSE_S: Final = (1.0, 30.0)
"""The initial and maximum delay between attempts. The delay doubles after each failure."""

_Record = TypeVar("_Record")


@dataclass(frozen=True, slots=True)
class Ask:
    """A request for a range of a replica."""

    VERSION: ClassVar = 1
    chunk: Annotated[Digest, Size(32)]
    root: Annotated[Digest, Size(32)]
    offset: int
    most: int


@dataclass(frozen=True, slots=True)
class Give:
    """A response header: the replica's size, followed by the requested bytes up to its end, or a refusal."""

    VERSION: ClassVar = 1
    size: int
    refusal: Annotated[str, Most(200)]


class Readable(NamedTuple):
    """A source of byte ranges. `read` raises OSError or KeyError if the data no longer exists."""

    size: int
    read: Callable[[int, int], Awaitable[bytes]]


class Replica(NamedTuple):
    """The replica to fetch: its chunk, root and size."""

    chunk: Digest
    root: Digest
    size: int


Find = Callable[[NodeId, Digest, Digest], Readable | None]
"""Takes a peer, chunk and root. Returns the replica, or None if it is absent or the peer may not read it."""


class TransferProtocolError(LucidError):
    """A peer violated the transfer protocol."""


def _frame(record: object) -> bytes:
    data = pack(record)
    return len(data).to_bytes(2, "big") + data


async def _read_some(stream: PeerStream, most: int) -> bytes:
    with trio.move_on_after(IDLE_S):
        return await stream.read(most)
    raise PeerUnreachableError(f"no data received for {IDLE_S} s")


async def read_exactly(stream: PeerStream, count: int) -> bytes:
    """Read `count` bytes, or fewer at end of stream."""
    parts = bytearray()
    while len(parts) < count:
        part = await _read_some(stream, count - len(parts))
        if not part:
            break
        parts += part
    return bytes(parts)


class _Buffered:
    """A stream that reads ahead and joins small writes, so that a batch needs few packets and task switches."""

    def __init__(self, stream: PeerStream) -> None:
        self._stream = stream
        self._unread = bytearray()
        self._unsent = b""

    async def read(self, count: int) -> bytes:
        """Read `count` bytes, or fewer at end of stream. Everything written is sent before waiting for the peer."""
        while len(self._unread) < count:
            await self.flush()
            part = await _read_some(self._stream, PIECE_BYTES)
            if not part:
                break
            self._unread += part
        data = bytes(self._unread[:count])
        del self._unread[:count]
        return data

    async def write(self, data: bytes) -> None:
        """Queue data, and send it once enough has accumulated."""
        self._unsent += data
        if len(self._unsent) >= JOINED_BYTES:
            await self.flush()

    async def flush(self) -> None:
        """Send the queued data. Raises PeerUnreachableError."""
        data, self._unsent = self._unsent, b""
        if data:
            with trio.move_on_after(IDLE_S) as waited:
                await self._stream.write(data)
            if waited.cancelled_caught:
                raise PeerUnreachableError(f"the peer has read nothing for {IDLE_S} s")


async def _read(stream: _Buffered, kind: type[_Record]) -> _Record | None:
    """Read the next record, or None at end of stream. Raises TransferProtocolError or PeerUnreachableError."""
    head = await stream.read(2)
    if not head:
        return None
    length = int.from_bytes(head, "big")
    data = await stream.read(length)
    if len(head) < 2 or len(data) < length:
        raise TransferProtocolError("the replica transfer ended in the middle of a request or response header")
    try:
        return unpack(kind, data)
    except MalformedError as error:
        raise TransferProtocolError(f"invalid request or response header in a replica transfer: {error}") from error


async def serve(stream: PeerStream, find: Find) -> None:
    """Answer requests on one stream until it ends. An error closes only this stream."""
    buffered = _Buffered(stream)
    try:
        with suppress(TransferProtocolError, OSError, KeyError):
            await _answer(buffered, stream.peer, find)
        await buffered.flush()
    except PeerUnreachableError:
        return
    finally:
        await _close(stream)


async def _answer(stream: _Buffered, peer: NodeId, find: Find) -> None:
    while (ask := await _read(stream, Ask)) is not None:
        source = find(peer, ask.chunk, ask.root)
        if source is None or ask.offset > source.size:
            await stream.write(_frame(Give(0, "nothing under that root is for you")))
            continue
        await stream.write(_frame(Give(source.size, "")))
        at = ask.offset
        end = min(source.size, ask.offset + ask.most)
        while at < end:
            piece = await source.read(at, min(PIECE_BYTES, end - at))
            if not piece:
                return  # the replica has shrunk; the client sees the stream end early
            await stream.write(piece)
            at += len(piece)


async def _close(stream: PeerStream) -> None:
    with trio.CancelScope(shield=True), trio.move_on_after(1):
        await stream.aclose()


async def pieces(
    swarm: Swarm, peer: NodeId, what: Replica, offset: int, most: int, on_open: Callable[[], None] = lambda: None
) -> AsyncGenerator[bytes, None]:
    """Download a byte range of a replica from a peer, yielding the bytes as they arrive.

    Raises PeerUnreachableError if the transfer stops early, and PeerRejectedError if the peer does not have the replica
    or reports a size other than `what.size`. `on_open` is called once the peer is reached.
    """
    stream = await swarm.open_stream(peer, PROTOCOL)
    try:
        on_open()
        buffered = _Buffered(stream)
        await buffered.write(_frame(Ask(what.chunk, what.root, offset, most)))
        try:
            given = await _read(buffered, Give)
        except TransferProtocolError as error:
            raise PeerRejectedError(str(error)) from error
        if given is None:
            raise PeerUnreachableError("the peer closed the stream before responding")
        if given.refusal or given.size != what.size:
            raise PeerRejectedError(
                given.refusal or f"the peer's copy of the replica has {given.size} bytes, not {what.size}"
            )
        left = min(most, what.size - offset)
        while left:
            piece = await buffered.read(min(left, PIECE_BYTES))
            if not piece:
                raise PeerUnreachableError(f"the transfer was interrupted with {left} bytes remaining")
            left -= len(piece)
            yield piece
    finally:
        await _close(stream)


async def fetch_batch(swarm: Swarm, peer: NodeId, wanted: Sequence[Replica], within_s: float) -> list[bytes | None]:
    """Request up to BATCH_REPLICAS whole replicas at once, and return them in order, unverified.

    One that the peer refuses or has in another size is None. The list ends early if the peer fails or time runs out.
    """
    replicas: list[bytes | None] = []
    with trio.move_on_after(within_s), suppress(PeerUnreachableError, PeerRejectedError, TransferProtocolError):
        stream = await swarm.open_stream(peer, PROTOCOL)
        try:
            buffered = _Buffered(stream)
            await buffered.write(b"".join(_frame(Ask(what.chunk, what.root, 0, what.size)) for what in wanted))
            for what in wanted:
                if (given := await _read(buffered, Give)) is None:
                    break
                size = 0 if given.refusal else min(given.size, what.size)
                if len(data := await buffered.read(size)) < size:
                    break
                replicas.append(None if given.refusal or given.size != what.size else data)
        finally:
            await _close(stream)
    return replicas


async def fetch(
    swarm: Swarm, peer: NodeId, what: Replica, have: int, put: Callable[[int, bytes], Awaitable[None]]
) -> None:
    """Fetch a replica from offset `have` onwards, retrying after interruptions until the caller cancels.

    Raises PeerRejectedError if a retry would not help. Exceptions from `put` propagate.
    """
    at = have
    delays = RetryDelays(*PAUSE_S)
    while at < what.size:
        before = at
        try:
            async with aclosing(pieces(swarm, peer, what, at, what.size - at)) as coming:
                async for piece in coming:
                    await put(at, piece)
                    at += len(piece)
        except PeerUnreachableError:
            pause = delays.next(restart=at > before)
            await trio.sleep(pause * random.uniform(0.5, 1.0))  # noqa: S311 - spreads retries, no secret
