"""In-memory `PeerStream` pairs (node.net.swarm), with a bounded buffer in each direction."""

from collections.abc import Callable
from typing import Final

import trio

from consensus.ids import NodeId
from node.net.swarm import PeerUnreachableError

HELD_BYTES: Final = 256 * 1024
"""The unread bytes that may be buffered before the writer waits."""


class _Pipe:
    """One direction of a stream."""

    def __init__(self) -> None:
        self.held = bytearray()
        self.finished = self.broken = self.unread = False
        """`finished` means that the writer has closed, and `unread` that the reader has."""
        self._changed = trio.Event()

    async def change(self) -> None:
        await self._changed.wait()

    def note(self) -> None:
        changed, self._changed = self._changed, trio.Event()
        changed.set()


class MemoryStream:
    """One end of an in-memory stream, created by `stream_pair`."""

    def __init__(self, peer: NodeId, incoming: _Pipe, outgoing: _Pipe, wrote: Callable[[int], None]) -> None:
        self._peer = peer
        self._in = incoming
        self._out = outgoing
        self._wrote = wrote

    @property
    def peer(self) -> NodeId:
        """The ID of the remote peer."""
        return self._peer

    @property
    def over(self) -> bool:
        """Whether the stream is broken or closed at both ends."""
        return self._in.broken or (self._in.unread and self._out.unread)

    async def read(self, most: int) -> bytes:
        """Read 1 to `most` bytes, or b"" at end of stream. Raises PeerUnreachableError if the stream was reset."""
        if most < 1:
            raise ValueError("a read must request at least one byte")
        await trio.lowlevel.checkpoint()
        pipe = self._in
        while not pipe.held:
            if pipe.broken or pipe.unread:
                raise PeerUnreachableError("the stream was reset")
            if pipe.finished:
                return b""
            await pipe.change()
        data = bytes(pipe.held[:most])
        del pipe.held[:most]
        pipe.note()
        return data

    async def write(self, data: bytes) -> None:
        """Send all of `data`, with backpressure. Raises PeerUnreachableError if the stream was reset."""
        await trio.lowlevel.checkpoint()
        pipe = self._out
        at = 0
        while at < len(data) or not data:
            if pipe.broken or pipe.finished or pipe.unread:
                raise PeerUnreachableError("the stream was reset")
            if not data:
                return
            if room := HELD_BYTES - len(pipe.held):
                piece = data[at : at + room]
                pipe.held += piece
                at += len(piece)
                self._wrote(len(piece))
                pipe.note()
            else:
                await pipe.change()

    async def close_writing(self) -> None:
        """Close the sending side. Reading remains possible."""
        self._finish()
        await trio.lowlevel.checkpoint()

    async def aclose(self) -> None:
        """Close both directions. The peer can still read buffered data, and incoming data is discarded."""
        self.end()
        await trio.lowlevel.checkpoint()

    def end(self) -> None:
        """Close the stream like `aclose`, without a trio checkpoint."""
        self._finish()
        self._in.unread = True
        self._in.held.clear()
        self._in.note()

    def break_off(self) -> None:
        """Reset the stream, because the connection is lost."""
        for pipe in (self._in, self._out):
            pipe.broken = True
            pipe.note()

    def _finish(self) -> None:
        self._out.finished = True
        self._out.note()


def stream_pair(
    one: NodeId, other: NodeId, wrote: tuple[Callable[[int], None], Callable[[int], None]]
) -> tuple[MemoryStream, MemoryStream]:
    """Return the ends whose peers are `one` and `other`. The `wrote` callbacks count the bytes that each writes."""
    there = _Pipe()
    back = _Pipe()
    return MemoryStream(one, there, back, wrote[0]), MemoryStream(other, back, there, wrote[1])
