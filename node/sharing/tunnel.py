"""A way through this node's daemon to a desktop elsewhere, as a stream."""

import socket
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager
from typing import Any

import trio

from node.exits import CommandError
from node.net.nursery import bare_nursery
from node.sharing.invitation import Invitation

Asked = Callable[[str, dict[str, Any], int | None], dict[str, Any]]
"""Has this node's daemon do something, with an open file or without; blocking, raises Ended."""
REASON_S = 2.0
"""So long may the daemon take to say why there is no way to the desktop."""


def where(invitation: Invitation) -> dict[str, Any]:
    """The desktop of an invitation, as the daemon wants it named."""
    addresses = [one.hex() for one in invitation.addresses]
    return {"node": invitation.host.hex(), "session": invitation.session.hex(), "addresses": addresses}


@asynccontextmanager
async def passage(ask: Asked, place: Mapping[str, Any]) -> AsyncIterator[trio.SocketStream]:
    """The stream, until the end of the context; raises Ended, as the daemon does, where there is no way."""
    ours, theirs = socket.socketpair()
    failed, carried = list[CommandError](), trio.Event()

    async def carry() -> None:
        with theirs:
            try:
                await trio.to_thread.run_sync(ask, "visit", dict(place), theirs.fileno(), abandon_on_cancel=True)
            except CommandError as error:
                failed.append(error)
        carried.set()

    async with trio.SocketStream(trio.socket.from_stdlib_socket(ours)) as desk, bare_nursery() as nursery:
        nursery.start_soon(carry)
        try:
            yield desk
        finally:
            with trio.move_on_after(REASON_S) as ending:
                ending.shield = True
                await desk.aclose()
                await carried.wait()
            nursery.cancel_scope.cancel()
            if failed:
                raise failed[0]  # which says more than a line that broke
