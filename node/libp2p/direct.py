"""Reading and writing a socket with as few task switches as possible.

A gossip message arrives several times and is forwarded to several peers. With `trio.SocketStream`, each read costs a
failed system call and each write two task switches and a cancel scope, which is more than all the work on the message.
"""

import os
from collections.abc import Callable

import trio


class DirectSocket:
    """The socket of a `trio.SocketStream`, with the same errors as that stream."""

    def __init__(self, stream: trio.SocketStream) -> None:
        self._socket = stream.socket

    async def receive_some(self, most: int) -> bytes:
        """Return some data, or b"" at the end. It always lets other tasks run first, so that no peer starves them."""
        while (descriptor := self._socket.fileno()) >= 0:
            await trio.lowlevel.wait_readable(descriptor)
            if self._socket.fileno() < 0:  # closed since it became readable, and the number may be another file's
                break
            try:
                return os.read(descriptor, most)
            except BlockingIOError:
                continue
            except OSError as error:
                raise trio.BrokenResourceError(f"the connection broke: {error}") from error
        raise trio.ClosedResourceError("the socket was closed")

    def send_at_once(self, data: bytes) -> bytes:
        """Send what the kernel accepts without waiting, and return the rest. An error recurs when that is sent."""
        try:
            return data[os.write(self._socket.fileno(), data) :]
        except OSError:
            return data


class Flusher:
    """One task that makes the first attempt to write for all connections, after the step that queued their data."""

    def __init__(self) -> None:
        self._due: dict[Callable[[], None], None] = {}
        self._wakened = trio.Event()

    def schedule(self, flush: Callable[[], None]) -> None:
        """Call `flush` soon, and once however often it was scheduled."""
        self._due[flush] = None
        self._wakened.set()

    async def run(self) -> None:
        """Run until cancelled."""
        while True:
            await self._wakened.wait()
            due, self._due, self._wakened = self._due, {}, trio.Event()
            for flush in due:
                flush()
