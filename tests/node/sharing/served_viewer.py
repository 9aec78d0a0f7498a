"""A visit whose viewer is served to the guest's browser."""

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Any

import trio

from consensus.ids import Millis, NodeId, SessionId
from node.sharing.guest.viewer import Visit
from node.sharing.invitation import Invitation

INVITATION = Invitation(NodeId(b"n" * 32), (b"address",), SessionId(b"s" * 32), b"0123456789abcdef", Millis(9))


@asynccontextmanager
async def visit(
    error: Exception | None = None, print_line: Callable[..., None] = lambda *_: None
) -> AsyncIterator[Visit]:
    def ask(_call: object, _args: dict[str, Any], _fd: int | None) -> dict[str, Any]:
        if error is not None:
            raise error
        return {}

    one = Visit(ask, INVITATION, print_line, trio.sleep_forever)
    async with trio.open_nursery() as nursery:
        await nursery.start(one.run)
        yield one
        nursery.cancel_scope.cancel()
