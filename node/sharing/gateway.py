"""The gateway behind a link's onion service. It authenticates guests and hands them to the shared desktop.

    GET /                    the viewer
    GET /desk                a WebSocket: the link's handshake, then the sharing protocol
    PUT, GET /files/TOKEN/…  a browser's file transfers, which GuestFiles carries out as it does for `connect`

Admission, rights and policies are the desktop's business, so they are the same for every guest.
"""

import json
from collections.abc import AsyncIterator, Callable, Collection, Mapping
from contextlib import asynccontextmanager, suppress
from functools import partial
from typing import Final

import trio
from trio_websocket import ConnectionClosed, HandshakeError, wrap_server_stream

from consensus.ids import NodeId
from consensus.signing import KeyPair
from node.log import EventLog
from node.net.http import HttpConnection, HttpRequest, NoHttp, PrefixedStream
from node.net.nursery import bare_nursery
from node.net.serving import ConnectionServer
from node.sharing.entrance import Entrance, serve_guest
from node.sharing.gateway_limits import GUEST_CONNECTIONS_MAX, STRANGERS_MAX, GatewayConnection, GatewayConnections
from node.sharing.guest_files import FILES, GuestFiles
from node.sharing.guests import GuestRefusedError, LinkGuest
from node.sharing.link_handshake import OwnerHandshake
from node.sharing.protocol import GUEST_BYTES_MAX, GUESTS_MAX, BadMessageError, SharingMessageKind
from node.sharing.viewer_file import send_viewer
from node.sharing.websocket_stream import WebSocketStream

_CORS: Final = (
    (b"access-control-allow-origin", b"*"),
    (b"access-control-allow-methods", b"GET, PUT"),
    (b"access-control-allow-headers", b"content-type"),
)
"""The standalone viewer has no origin. The token in the path authorises a request, not the origin or a cookie."""


class _CrossOriginConnection(HttpConnection):
    async def begin(self, status: int, headers: Collection[tuple[bytes, bytes]]) -> None:
        await super().begin(status, [*headers, *_CORS])


class Gateway:
    """Serves the connections that arrive through a session's links."""

    def __init__(
        self,
        address: str,
        entrance: Entrance,
        identity: KeyPair,
        announce: Callable[[LinkGuest], None],
        on_declined: Callable[[NodeId], None] = lambda _guest: None,
    ) -> None:
        """Create the gateway for the host name `address`.

        `announce` is called once for each guest, and `on_declined` when a browser leaves before its guest has agreed.
        """
        self._entrance = entrance
        desktop = self._desktop = entrance.desktop
        self._on_declined = on_declined
        self._announce = announce
        self._handshake = OwnerHandshake(address, desktop.opening, identity, desktop.redeem)
        self._connections = GatewayConnections()
        self._files = dict[str, tuple[NodeId, GuestFiles]]()
        """The file transfers of each open WebSocket, by its token."""

    async def run(
        self,
        listener: trio.abc.Listener[trio.SocketStream],
        *,
        task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED,
    ) -> None:
        """Serve until cancelled."""
        most = 2 * (STRANGERS_MAX + GUESTS_MAX * GUEST_CONNECTIONS_MAX)  # so that GatewayConnections decides
        await ConnectionServer(EventLog(), most).run(listener, self.serve, task_status=task_status)

    async def serve(self, stream: trio.abc.Stream) -> None:
        """Serve one connection until it ends, or exceeds a limit."""
        with self._connections.track(stream) as connection, suppress(NoHttp, trio.BrokenResourceError):
            http = _CrossOriginConnection(connection, 0)
            request = await http.head()
            while request is not None and await self._answer(connection, http, request):
                request = await http.head()

    async def _answer(self, connection: GatewayConnection, http: HttpConnection, request: HttpRequest) -> bool:
        """Answer one request, and return whether the connection can be reused."""
        path = request.target.decode("latin-1")
        token, _, name = path.removeprefix(f"/{FILES}").partition("/")
        if token in self._files and request.method != b"OPTIONS":
            guest, files = self._files[token]
            self._connections.authenticate(connection, guest)
            with suppress(ValueError, RecursionError):  # a malformed query
                return await files.serve(http, request, name)
            return False
        while await http.part():
            pass
        if request.method == b"OPTIONS":
            return await http.answer(200, b"")
        if request.method == b"GET" and path == "/desk":
            await self._serve_websocket(connection, PrefixedStream(connection, http.read))
            return False
        if request.method == b"GET" and path.partition("?")[0] == "/":
            return await send_viewer(http, request)
        return await http.answer(404, b"there is no such page\n")

    async def _serve_websocket(self, connection: GatewayConnection, stream: trio.abc.Stream) -> None:
        with suppress(ConnectionClosed, HandshakeError, BadMessageError, UnicodeError):
            async with bare_nursery() as nursery:
                request = await wrap_server_stream(nursery, stream, max_message_size=GUEST_BYTES_MAX + 1)
                async with WebSocketStream(await request.accept()) as socket:
                    try:
                        await self._admit(connection, socket)
                    except GuestRefusedError as error:
                        self._entrance.on_refused()
                        await socket.send(SharingMessageKind.NO, json.dumps(str(error)).encode())
                nursery.cancel_scope.cancel()

    async def _admit(self, connection: GatewayConnection, socket: WebSocketStream) -> None:
        challenge = self._handshake.challenge(await socket.expect(SharingMessageKind.KEY))
        await socket.send(SharingMessageKind.KEY, challenge.message)
        guest = self._handshake.finish(challenge, await socket.expect(SharingMessageKind.KEY))
        connection.is_desktop = True
        self._connections.authenticate(connection, guest.key)
        if guest.key not in self._desktop.link_guests:
            self._desktop.link_guests[guest.key] = guest
            self._announce(guest)
        files = GuestFiles(partial(self._open_stream, guest.key), partial(_report_transfer, socket))
        self._files[challenge.token] = guest.key, files
        try:
            await serve_guest(self._entrance, guest.key, socket)
        finally:
            del self._files[challenge.token]
        if guest.in_browser and all(participant.key != guest.key for participant in self._desktop.participants):
            self._on_declined(guest.key)

    @asynccontextmanager
    async def _open_stream(self, guest: NodeId) -> AsyncIterator[trio.SocketStream]:
        """Open another stream to the desktop on behalf of an authenticated guest."""
        ours, theirs = map(trio.SocketStream, trio.socket.socketpair())
        async with bare_nursery() as nursery, ours:
            nursery.start_soon(serve_guest, self._entrance, guest, theirs)
            yield ours


async def _report_transfer(socket: WebSocketStream, kind: bytes, state: Mapping[str, object]) -> None:
    with suppress(trio.BrokenResourceError):
        await socket.send(kind[0], json.dumps(state).encode())
