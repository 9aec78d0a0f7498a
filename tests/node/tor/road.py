"""A proxy between tor and its network that simulates a network change.

When a laptop changes networks or wakes from sleep, its old connections stay open but never receive data again. `torrc`
routes all of a tor's connections through the proxy, and `leave` simulates the change.
"""

import socket
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, suppress

import pytest
import trio


@pytest.fixture
def no_network() -> Iterator[str]:
    """A torrc that makes every connection fail, as if the cable were unplugged: its proxy port is not listening."""
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        yield f"HTTPSProxy 127.0.0.1:{closed.getsockname()[1]}\n"


class NetworkProxy:
    """An HTTP proxy on loopback that supports only CONNECT."""

    def __init__(self, port: int) -> None:
        self.torrc = f"HTTPSProxy 127.0.0.1:{port}\n"
        self.open = True
        """If false, new connections hang, as on a machine without a network."""
        self.delay_s = 0.0
        """How long a new connection takes to open."""
        self._torn = trio.Event()

    def leave(self) -> None:
        """Stop forwarding on all existing connections. New connections work normally."""
        self._torn.set()
        self._torn = trio.Event()

    async def serve(self, inner: trio.SocketStream) -> None:
        torn = self._torn
        with suppress(OSError, trio.BrokenResourceError):
            async with inner:
                request = b""
                while not request.endswith(b"\r\n\r\n"):
                    part = await inner.receive_some(1)
                    if not part:
                        return
                    request += part
                await trio.sleep(self.delay_s)
                while not self.open:
                    await trio.sleep(0.1)
                host, _, port = request.split()[1].decode().rpartition(":")
                async with await trio.open_tcp_stream(host, int(port)) as outer:
                    await inner.send_all(b"HTTP/1.0 200 OK\r\n\r\n")
                    async with trio.open_nursery() as nursery:
                        nursery.start_soon(self._copy, inner, outer, nursery.cancel_scope)
                        nursery.start_soon(self._copy, outer, inner, nursery.cancel_scope)
                        await torn.wait()
                        nursery.cancel_scope.cancel()
                    if torn.is_set():
                        await trio.sleep_forever()

    async def _copy(self, source: trio.SocketStream, sink: trio.SocketStream, both: trio.CancelScope) -> None:
        with suppress(trio.BrokenResourceError, trio.ClosedResourceError):
            async for data in source:
                await sink.send_all(data)
        both.cancel()


@asynccontextmanager
async def road() -> AsyncIterator[NetworkProxy]:
    """Run the proxy on a free port."""
    (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
    one = NetworkProxy(listener.socket.getsockname()[1])
    async with trio.open_nursery() as nursery:
        nursery.start_soon(trio.serve_listeners, one.serve, [listener])
        yield one
        nursery.cancel_scope.cancel()
