"""Reading and writing the sockets of all connections with as few task switches as possible.

A gossip message arrives several times and is forwarded to several peers. With a task for each `trio.SocketStream`,
every copy costs task switches, system calls and a cancel scope, which is more than all the work on the message. One
task therefore waits for all sockets through one epoll descriptor, and sends what a read has caused in the same step.

It is as fair as separate tasks: each pass reads every readable socket once. The copies of a short message tend to
arrive while it is being forwarded, so another pass follows at once, but only until a few bytes or passes are used up.
"""

import os
import select
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Final

import trio

PASSES: Final = 4
PASSES_BYTES: Final = 4096
"""Other tasks run after this many passes, or after the pass in which this many bytes have been read."""


class DirectSocket:
    """The socket of a `trio.SocketStream`, with the same errors as that stream."""

    def __init__(self, stream: trio.SocketStream) -> None:
        self.fileno = stream.socket.fileno

    def receive_at_once(self, most: int) -> bytes | None:
        """Return the data that has arrived, None if there is none, or b"" at the end."""
        try:
            return os.read(self.fileno(), most)
        except BlockingIOError:
            return None
        except OSError as error:
            raise trio.BrokenResourceError(f"the connection broke: {error}") from error

    def send_at_once(self, data: bytes) -> bytes:
        """Send what the kernel accepts without waiting, and return the rest. An error recurs when that is sent."""
        try:
            return data[os.write(self.fileno(), data) :]
        except OSError:
            return data


class SocketPump:
    """Reads for all connections, and makes their first attempt to write. It works while `run` is active."""

    def __init__(self) -> None:
        self._poll: select.epoll
        self._readers: dict[int, Callable[[], int]] = {}
        self._due: dict[Callable[[], None], None] = {}
        self._is_reading = False
        self._wakened = trio.Event()

    @contextmanager
    def watching(self, socket: DirectSocket, read: Callable[[], int]) -> Iterator[None]:
        """Call `read`, which returns a count of bytes, whenever a socket is readable. It must stay open meanwhile."""
        descriptor = socket.fileno()
        if descriptor < 0 or self._poll.closed:
            raise trio.ClosedResourceError("the socket was closed")
        self._poll.register(descriptor, select.EPOLLIN)
        self._readers[descriptor] = read
        try:
            yield
        finally:
            del self._readers[descriptor]
            with suppress(ValueError):  # `run` has ended first
                self._poll.unregister(descriptor)

    def schedule(self, flush: Callable[[], None]) -> None:
        """Call `flush` after the current step, and once however often it was scheduled."""
        self._due[flush] = None
        if not self._is_reading:
            self._wakened.set()

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Run until cancelled."""
        with select.epoll() as self._poll:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._read)
                task_status.started()
                while True:
                    await self._wakened.wait()
                    self._wakened = trio.Event()
                    self._flush()

    async def _read(self) -> None:
        descriptor = self._poll.fileno()
        while True:
            await trio.lowlevel.wait_readable(descriptor)
            count = 0
            for _ in range(PASSES):
                if count >= PASSES_BYTES or not (events := self._poll.poll(0, len(self._readers) or 1)):
                    break
                for ready, _ in events:
                    self._is_reading = True
                    count += self._readers[ready]()
                    self._is_reading = False
                    if self._due:
                        self._flush()

    def _flush(self) -> None:
        due, self._due = self._due, {}
        for flush in due:
            flush()
