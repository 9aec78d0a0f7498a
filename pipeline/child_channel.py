"""The socket on which a process and its child exchange the messages of pipeline.child_messages."""

import signal
import socket
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, closing, suppress
from subprocess import DEVNULL
from typing import Final

import trio

from pipeline.child import Child, child
from pipeline.child_messages import READ_BYTES, Message, dump_message, take_message

CHANNEL_FD: Final = "<channel>"
"""Stands in a command for the descriptor of the child's end."""


class ChildChannel:
    """One end of the socket, which it owns."""

    def __init__(self, sock: socket.socket, *, is_binary: bool = False) -> None:
        self.stream = trio.SocketStream(trio.socket.from_stdlib_socket(sock))
        self._is_binary = is_binary
        self._sending = trio.Lock()
        self._unread = bytearray()

    async def send(self, message: object) -> None:
        """Send a message, unless the other process has gone."""
        with suppress(trio.BrokenResourceError):
            async with self._sending:
                await self.stream.send_all(dump_message(message, is_binary=self._is_binary))

    async def receive(self, *kinds: type[Message]) -> Message | None:
        """Return the next message of these kinds, or None once the other process has gone. Raises MalformedError."""
        with suppress(trio.BrokenResourceError):
            while (message := take_message(self._unread, kinds, is_binary=self._is_binary)) is None:
                if not (data := await self.stream.receive_some(READ_BYTES)):
                    break
                self._unread += data
        return message

    async def wait_closed(self) -> None:
        """Discard all messages until the other process has gone."""
        await self.receive()

    def close(self) -> None:
        """Close this end."""
        self.stream.socket.close()


@asynccontextmanager
async def connected_child(
    command: Sequence[str],
    *,
    is_binary: bool = False,
    stderr: int = 2,
    pass_fds: Sequence[int] = (),
    ending: signal.Signals = signal.SIGKILL,
) -> AsyncIterator[tuple[Child, ChildChannel]]:
    """Run a command as `child` does. Its end of the channel is CHANNEL_FD if it has that, or else its stdout."""
    ours, theirs = socket.socketpair()
    fd = theirs.fileno()
    stdout, pass_fds = (DEVNULL, (fd, *pass_fds)) if CHANNEL_FD in command else (fd, pass_fds)
    command = [str(fd) if word == CHANNEL_FD else word for word in command]
    with closing(ChildChannel(ours, is_binary=is_binary)) as channel, theirs:
        async with child(command, stdout=stdout, stderr=stderr, pass_fds=pass_fds, ending=ending) as running:
            theirs.close()
            yield running, channel
