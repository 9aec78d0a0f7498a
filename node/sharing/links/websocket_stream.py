"""A WebSocket as a byte stream of the sharing protocol, so that a desktop serves a link like any other connection."""

import trio
from trio_websocket import ConnectionClosed, WebSocketConnection

from node.sharing.protocol import BadMessageError, SharingMessageKind

CLOSE_S = 2.0
"""Time allowed for the peer to confirm that the connection is closed."""


class WebSocketStream(trio.abc.Stream):
    """Converts between WebSocket messages (kind ‖ content) and a stream's messages (kind ‖ length ‖ content)."""

    def __init__(self, connection: WebSocketConnection) -> None:
        self._connection = connection
        self._unread = b""

    async def send(self, kind: int, content: bytes) -> None:
        """Send one message. Raises trio.BrokenResourceError."""
        try:
            await self._connection.send_message(bytes((kind,)) + content)
        except ConnectionClosed as error:
            raise trio.BrokenResourceError("the connection is closed") from error

    async def receive(self) -> tuple[int, bytes]:
        """Return the next message's kind and content. Raises trio.BrokenResourceError, also at the end."""
        try:
            message = await self._connection.get_message()
        except ConnectionClosed as error:
            raise trio.BrokenResourceError("the connection is closed") from error
        if not isinstance(message, bytes) or not message:
            raise trio.BrokenResourceError("the peer sent an empty or a text message")
        return message[0], message[1:]

    async def expect(self, kind: SharingMessageKind) -> bytes:
        """Return the content of the next message. Raises BadMessageError if it has another type."""
        actual, content = await self.receive()
        if actual != kind:
            raise BadMessageError(f"expected a {kind.name.lower()} message")
        return content

    async def send_all(self, data: bytes | bytearray | memoryview) -> None:
        """Send packed messages. `data` must end with a complete one."""
        at = 0
        while at < len(data):
            end = at + 5 + int.from_bytes(data[at + 1 : at + 5], "big")
            await self.send(data[at], bytes(data[at + 5 : end]))
            at = end

    async def receive_some(self, max_bytes: int | None = None) -> bytes:
        """Return some bytes of the packed messages, or none at the end."""
        if not self._unread:
            try:
                kind, content = await self.receive()
            except trio.BrokenResourceError:
                return b""
            self._unread = bytes((kind,)) + len(content).to_bytes(4, "big") + content
        part = self._unread[:max_bytes]
        self._unread = self._unread[len(part) :]
        return part

    async def wait_send_all_might_not_block(self) -> None:
        """Return at once: a WebSocket does not report its buffer."""
        await trio.lowlevel.checkpoint()

    async def aclose(self) -> None:
        """Close the WebSocket."""
        with trio.move_on_after(CLOSE_S):
            await self._connection.aclose()
