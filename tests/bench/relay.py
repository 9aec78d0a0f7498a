"""A relay between a browser and a server, which forwards connections and counts the bytes that the server sends."""

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from functools import partial

import trio


class Relay:
    """A proxy that opens a connection to the server for each incoming one."""

    def __init__(self, opens: Callable[[], Awaitable[trio.abc.Stream]]) -> None:
        self._opens, self.bytes = opens, 0

    async def pass_on(self, inner: trio.SocketStream) -> None:
        """Forward one connection until either end closes it."""
        try:
            async with inner, await self._opens() as outer, trio.open_nursery() as nursery:
                nursery.start_soon(self._back, outer, inner, nursery.cancel_scope)
                async for data in inner:
                    await outer.send_all(data)
                nursery.cancel_scope.cancel()
        except* (trio.BrokenResourceError, trio.ClosedResourceError):
            pass

    async def _back(self, outer: trio.abc.Stream, inner: trio.SocketStream, both: trio.CancelScope) -> None:
        while data := await outer.receive_some(1 << 16):
            self.bytes += len(data)
            await inner.send_all(data)
        both.cancel()


@asynccontextmanager
async def relayed(opens: Callable[[], Awaitable[trio.abc.Stream]]) -> AsyncIterator[tuple[Relay, str]]:
    """Run a relay on loopback, and yield it with its URL."""
    relay, listeners = Relay(opens), await trio.open_tcp_listeners(0, host="127.0.0.1")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(partial(trio.serve_listeners, relay.pass_on, listeners))
        yield relay, f"http://127.0.0.1:{listeners[0].socket.getsockname()[1]}"
        nursery.cancel_scope.cancel()
