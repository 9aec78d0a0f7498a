"""A stream to a remote desktop, tunnelled through this node's daemon."""

import socket
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from typing import Protocol, TypeVar

import trio

from node.control.declaration import DaemonCall
from node.exits import CommandError
from node.runtime.nursery import bare_nursery
from node.sharing.calls import VISIT, VisitArguments
from node.sharing.invitation import Invitation

Arguments = TypeVar("Arguments", bound=Mapping[str, object])
Result = TypeVar("Result", bound=Mapping[str, object])

REASON_S = 2.0
"""Time allowed for the daemon to report why the desktop is unreachable."""


class DaemonCaller(Protocol):
    """A function that calls this node's daemon."""

    def __call__(self, call: DaemonCall[Arguments, Result], args: Arguments, fd: int | None, /) -> Result:
        """Send a call, optionally with a file descriptor. Blocks, and raises CommandError."""


def tunnel_target(invitation: Invitation) -> VisitArguments:
    """Return the daemon call's arguments that identify an invitation's desktop."""
    addresses = [address.hex() for address in invitation.addresses]
    return {"node": invitation.host.hex(), "session": invitation.session.hex(), "addresses": addresses}


@asynccontextmanager
async def open_tunnel(ask: DaemonCaller, visit: VisitArguments) -> AsyncIterator[trio.SocketStream]:
    """Open the stream until the context exits. Raises the daemon's CommandError if the desktop is unreachable."""
    ours, theirs = socket.socketpair()
    failed = list[CommandError]()
    carried = trio.Event()

    async def carry() -> None:
        with theirs:
            try:
                await trio.to_thread.run_sync(ask, VISIT, visit, theirs.fileno(), abandon_on_cancel=True)
            except CommandError as error:
                failed.append(error)
        carried.set()

    async with trio.SocketStream(trio.socket.from_stdlib_socket(ours)) as stream, bare_nursery() as nursery:
        nursery.start_soon(carry)
        try:
            yield stream
        finally:
            with trio.move_on_after(REASON_S) as ending:
                ending.shield = True
                await stream.aclose()
                await carried.wait()
            nursery.cancel_scope.cancel()
            if failed:
                raise failed[0]  # more informative than the broken stream
