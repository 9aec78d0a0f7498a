"""The connections of a gateway, and the limits on those that have not authenticated.

Anyone who knows the onion address can connect, and Tor hides where a connection comes from. When there are too many
strangers, the oldest is closed. A guest needs only seconds to authenticate, so idle connections cannot keep one out.
"""

from collections import defaultdict
from collections.abc import Awaitable, Callable, Collection, Iterator
from contextlib import contextmanager, suppress
from math import inf
from typing import Final

import trio

from consensus.ids import NodeId
from node.net.endpoints import acknowledge_now
from node.net.http import HttpConnection, HttpRequest, NoHttp
from node.sharing.circuits.owner_bundle import CIRCUITS_MAX

_CORS: Final = (
    (b"access-control-allow-origin", b"*"),
    (b"access-control-allow-methods", b"GET, PUT, DELETE"),
    (b"access-control-allow-headers", b"content-type, range, if-range"),
    (b"access-control-expose-headers", b"etag, content-range"),
)
"""The standalone viewer has no origin. The token in the path authorises a request, not the origin or a cookie."""
STRANGERS_MAX: Final = 64
STRANGER_BYTES_MAX: Final = 32 << 10
STRANGER_S: Final = 60.0
"""How long a connection may stay unauthenticated. It includes the download of the viewer."""
GUEST_CONNECTIONS_MAX: Final = CIRCUITS_MAX + 8


class GatewayConnection(trio.abc.Stream):
    """A connection that is limited in time and in the bytes received until it is authenticated."""

    def __init__(self, stream: trio.abc.Stream) -> None:
        self.scope = trio.CancelScope(deadline=trio.current_time() + STRANGER_S)
        self.guest: NodeId | None = None
        self.is_desktop = False
        """Whether it carries the video and the input, which file transfers must not displace."""
        self._stream = stream
        self._left = STRANGER_BYTES_MAX

    async def receive_some(self, max_bytes: int | None = None) -> bytes | bytearray:
        """Receive data. Raises trio.BrokenResourceError if a stranger has sent too much."""
        if self.guest is not None:
            data = await self._stream.receive_some(max_bytes)
            acknowledge_now(self._stream)
            return data
        if not self._left:
            raise trio.BrokenResourceError("too much data before authentication")
        data = await self._stream.receive_some(min(max_bytes or self._left, self._left))
        self._left -= len(data)
        return data

    async def send_all(self, data: bytes | bytearray | memoryview) -> None:
        """Send data."""
        await self._stream.send_all(data)

    async def wait_send_all_might_not_block(self) -> None:
        """Wait until data can be sent."""
        await self._stream.wait_send_all_might_not_block()

    async def aclose(self) -> None:
        """Close the connection."""
        await self._stream.aclose()


class GatewayConnections:
    """The open connections, oldest first, by the guest's key. Strangers are listed under None."""

    def __init__(self) -> None:
        self._open = defaultdict[NodeId | None, list[GatewayConnection]](list)

    async def serve(
        self,
        stream: trio.abc.Stream,
        answer: Callable[[GatewayConnection, HttpConnection, HttpRequest], Awaitable[bool]],
    ) -> None:
        """Pass a connection's requests to `answer`, until that returns False or the connection exceeds a limit."""
        with self.track(stream) as connection, suppress(NoHttp, trio.BrokenResourceError):
            http = CrossOriginConnection(connection, 0)
            request = await http.head()
            while request is not None and await answer(connection, http, request):
                request = await http.head()

    @contextmanager
    def track(self, stream: trio.abc.Stream) -> Iterator[GatewayConnection]:
        """Count a new connection as a stranger's. The block is cancelled if it exceeds a limit."""
        connection = GatewayConnection(stream)
        self._add(connection, STRANGERS_MAX)
        try:
            with connection.scope:
                yield connection
        finally:
            self._remove(connection)

    def authenticate(self, connection: GatewayConnection, guest: NodeId) -> None:
        """Lift a stranger's limits from a connection."""
        self._remove(connection)
        connection.guest = guest
        connection.scope.deadline = inf
        self._add(connection, GUEST_CONNECTIONS_MAX)

    def _add(self, connection: GatewayConnection, most: int) -> None:
        others = self._open[connection.guest]
        others.append(connection)
        if len(others) > most:
            oldest = min(others[:-1], key=lambda other: other.is_desktop)
            others.remove(oldest)
            oldest.scope.cancel()

    def _remove(self, connection: GatewayConnection) -> None:
        if connection in self._open[connection.guest]:
            self._open[connection.guest].remove(connection)


class CrossOriginConnection(HttpConnection):
    """An HTTP connection whose responses the standalone viewer may read."""

    async def begin(self, status: int, headers: Collection[tuple[bytes, bytes]]) -> None:
        """Start a response."""
        await super().begin(status, [*headers, *_CORS])
