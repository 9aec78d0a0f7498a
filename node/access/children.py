"""The listener's child processes. Each exchanges lines of JSON with it on a socket."""

import json
import signal
import socket
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager, closing, suppress
from pathlib import Path

import trio

from node.exits import DONE, CommandError
from node.home.data_directory import Home
from node.runtime import entrypoint
from pipeline.child import child
from pipeline.programs import python_command

Fields = dict[str, str]


class ParentChannel:
    """One end of the socket between the listener and a child."""

    def __init__(self, sock: socket.socket) -> None:
        self._stream = trio.SocketStream(trio.socket.from_stdlib_socket(sock))
        self._sending = trio.Lock()
        self._unread = b""

    async def send(self, **fields: str) -> None:
        """Send a message, unless the other process has gone."""
        with suppress(trio.BrokenResourceError):
            async with self._sending:
                await self._stream.send_all(json.dumps(fields).encode() + b"\n")

    async def receive(self) -> Fields | None:
        """Return the next message, or None once the other process has gone."""
        with suppress(trio.BrokenResourceError):
            while b"\n" not in self._unread and (data := await self._stream.receive_some()):
                self._unread += data
        message, is_whole, self._unread = self._unread.partition(b"\n")
        return json.loads(message) if is_whole else None

    def close(self) -> None:
        """Close this end."""
        self._stream.socket.close()


@asynccontextmanager
async def start_child(module: str, home: Home, fds: Sequence[int] = ()) -> AsyncIterator[ParentChannel]:
    """Run a module that calls `run_child`, until the context exits. It inherits `fds` and the standard error."""
    ours, theirs = socket.socketpair()
    command = python_command(module, home.path, theirs.fileno())
    with closing(ParentChannel(ours)) as channel, theirs:
        async with child(command, stderr=2, pass_fds=(theirs.fileno(), *fds), ending=signal.SIGTERM):
            theirs.close()
            yield channel


def run_child(work: Callable[[Home, ParentChannel, Fields], Awaitable[None]]) -> int:
    """Run a child's work on the first message, and send any error as `{"error": …}`. Return the exit code."""
    home = Home(Path(sys.argv[1]))
    sock = socket.socket(fileno=int(sys.argv[2]))
    sock.set_inheritable(False)

    async def serve() -> None:
        with closing(ParentChannel(sock.dup())) as channel:
            if (order := await channel.receive()) is not None:
                await work(home, channel, order)

    def run() -> int:
        trio.run(serve)
        return DONE

    def report(error: CommandError) -> None:
        sock.sendall(json.dumps(error.to_json()).encode() + b"\n")

    with sock:
        return entrypoint.run(run, report, [home.path])
