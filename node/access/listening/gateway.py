"""The gateway behind the permanent address. It is the only code that a stranger can reach.

GET /access             the viewer, which is the same on every machine
POST /access            a sign-in (node/sharing/links/sign_in_messages)
/visit/VISIT/…          relayed to the gateway of that visit's session
DELETE /visit/VISIT/    ends the visit
GET /visit/VISIT/       410 if the visit has ended with the revocation of its device
"""

import json
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final

import trio
from trio_websocket import ConnectionClosed, HandshakeError

from consensus.ids import NodeId
from node.access.devices import REVOKED
from node.access.visiting.visits import DeviceSession, Visits
from node.exits import CheckFailedError
from node.net.http import HttpConnection, HttpRequest, PrefixedStream
from node.net.websockets import wrap_server_stream
from node.runtime.log import EventLog
from node.runtime.nursery import bare_nursery
from node.runtime.serving import ConnectionServer
from node.sharing.links.gateway_connections import GatewayConnection, GatewayConnections
from node.sharing.links.link import ACCESS_PATH
from node.sharing.links.sign_in_messages import SIGN_IN_BYTES_MAX, VISIT_PATH, SignIn, read_request
from node.sharing.links.websocket_stream import WebSocketStream
from node.sharing.protocol import SharingMessageKind
from node.sharing.viewer_file import send_viewer

UNKNOWN_VISIT: Final = "the machine no longer knows this visit, as after a restart: sign in again"
_CONNECTIONS: Final = 1_024
"""More than GatewayConnections allows, so that it decides which connection has to go."""


class AccessGateway:
    """Serves the connections to the permanent address. `sign_in` returns a ticket, or raises CheckFailedError."""

    def __init__(self, sign_in: Callable[[SignIn], Awaitable[bytes]], visits: Visits, log: EventLog) -> None:
        self._sign_in = sign_in
        self._visits = visits
        self._connections = GatewayConnections()
        self.server = ConnectionServer(log, _CONNECTIONS)

    async def serve(self, stream: trio.abc.Stream) -> None:
        """Serve one connection until it ends, or exceeds a limit."""
        await self._connections.serve(stream, self._answer)

    async def _answer(self, connection: GatewayConnection, http: HttpConnection, request: HttpRequest) -> bool:
        """Answer one request, and return whether the connection can be reused."""
        path = request.target.decode("latin-1")
        token, _, rest = path.removeprefix(VISIT_PATH).partition("/") if path.startswith(VISIT_PATH) else ("", "", "")
        visit = self._visits.find(token)
        if rest == "desk" and request.method == b"GET":
            await self._serve_desktop(connection, http.read, visit)
            return False
        if visit is not None and rest and request.method != b"OPTIONS":
            self._connections.authenticate(connection, NodeId(visit.device.secret))
            await _relay(connection, _forwarded(http.read, token, b"connection: close\r\n"), visit)
            return False
        body = b""
        while part := await http.part():
            body = (body + part)[: SIGN_IN_BYTES_MAX + 1]
        if visit is not None and request.method == b"DELETE":
            visit.end("you have disconnected")
            return await http.answer(200, b"")
        if visit is not None and request.method == b"GET":
            return await http.answer(410 if visit.ending == REVOKED else 200, b"")
        return await self._answer_stranger(http, request, path, body)

    async def _answer_stranger(self, http: HttpConnection, request: HttpRequest, path: str, body: bytes) -> bool:
        if request.method == b"OPTIONS":
            return await http.answer(200, b"")
        if request.method == b"GET" and path.startswith(ACCESS_PATH):  # a messenger may have escaped the fragment
            return await send_viewer(http, request)
        if request.method != b"POST" or path != ACCESS_PATH or (attempt := read_request(body)) is None:
            return await http.answer(404, b"there is no such page\n")
        try:
            ticket = await self._sign_in(attempt)
        except CheckFailedError as error:
            return await http.answer(403, json.dumps({"error": str(error)}).encode())
        return await http.answer(200, ticket)

    async def _serve_desktop(self, connection: GatewayConnection, read: bytes, visit: DeviceSession | None) -> None:
        """Relay a WebSocket once its session is being recorded, or tell the guest why it is not."""
        if visit is not None and not visit.ending:
            connection.is_desktop = True
            self._connections.authenticate(connection, NodeId(visit.device.secret))
            with visit.attended():
                await visit.has_started.wait()
                if not visit.ending:
                    await _relay(connection, _forwarded(read, visit.token), visit)
                    return
        await _refuse(PrefixedStream(connection, read), visit.ending if visit else UNKNOWN_VISIT)


def _forwarded(read: bytes, token: str, header: bytes = b"") -> bytes:
    """Remove the visit from a request's path, and add a header.

    A browser would reuse the connection of a file transfer for this gateway's own pages, so it must be closed.
    """
    first, newline, rest = read.partition(b"\n")
    return first.replace((VISIT_PATH + token).encode(), b"", 1) + newline + header + rest


async def _relay(guest: GatewayConnection, read: bytes, visit: DeviceSession) -> None:
    if visit.ending or not visit.has_started.is_set():
        return
    with visit.relaying(), suppress(OSError):
        async with await trio.open_tcp_stream("127.0.0.1", visit.port) as session, bare_nursery() as nursery:
            nursery.start_soon(_copy, PrefixedStream(guest, read), session, nursery.cancel_scope)
            await _copy(session, guest, nursery.cancel_scope)


async def _copy(source: trio.abc.Stream, target: trio.abc.Stream, both: trio.CancelScope) -> None:
    with suppress(trio.BrokenResourceError):
        async for data in source:
            await target.send_all(data)
    both.cancel()


async def _refuse(stream: trio.abc.Stream, reason: str) -> None:
    """Accept a WebSocket only to send a refusal, which a browser would not show for a failed handshake."""
    with suppress(ConnectionClosed, HandshakeError, UnicodeError):
        async with bare_nursery() as nursery:
            request = await wrap_server_stream(nursery, stream, max_message_size=SIGN_IN_BYTES_MAX)
            async with WebSocketStream(await request.accept()) as socket:
                await socket.receive()  # a client that cannot send its first message would not read the reason
                await socket.send(SharingMessageKind.NO, json.dumps(reason).encode())
            nursery.cancel_scope.cancel()
