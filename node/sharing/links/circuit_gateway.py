"""The gateway behind a temporary onion address. It accepts nothing but additional circuits of admitted guests.

GET /desk    a WebSocket, whose first message is JOIN (node/sharing/circuits/messages.py)
"""

import json
from contextlib import suppress
from typing import Final

import trio
from trio_websocket import ConnectionClosed, HandshakeError

from node.net.http import HttpConnection, HttpRequest, PrefixedStream
from node.net.websockets import wrap_server_stream
from node.runtime.log import EventLog
from node.runtime.nursery import bare_nursery
from node.runtime.serving import ConnectionServer
from node.sharing.circuits.bundle import Circuit
from node.sharing.circuits.messages import CircuitMessageType, read_circuit_message
from node.sharing.connections.entrance import Entrance
from node.sharing.connections.guests import GuestRefusedError
from node.sharing.guest.silence import SILENCE_S, WatchedStream
from node.sharing.links.gateway_connections import (
    GUEST_CONNECTIONS_MAX,
    STRANGERS_MAX,
    GatewayConnection,
    GatewayConnections,
)
from node.sharing.links.websocket_stream import WebSocketStream
from node.sharing.protocol import (
    DIALOG_S,
    GUEST_BYTES_MAX,
    GUESTS_MAX,
    BadMessageError,
    SharingMessageKind,
    SharingMessageReader,
)

GUEST_SILENCE_S: Final = DIALOG_S + SILENCE_S
"""How long a guest who answers no ping keeps a seat. It is long, because a page can only wait for its circuit."""


class CircuitGateway:
    """Serves WebSockets that join a guest's connection."""

    def __init__(self, entrance: Entrance) -> None:
        self._entrance = entrance
        self._connections = GatewayConnections()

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
        await self._connections.serve(stream, self._answer)

    async def _answer(self, connection: GatewayConnection, http: HttpConnection, request: HttpRequest) -> bool:
        """Answer one request, and return whether the connection can be reused."""
        while await http.part():
            pass
        if request.method == b"GET" and request.target == b"/desk":
            await self._serve_websocket(connection, PrefixedStream(connection, http.read))
            return False
        return await self._answer_other(http, request)

    async def _answer_other(self, http: HttpConnection, _request: HttpRequest) -> bool:
        return await http.answer(404, b"there is no such page\n")

    async def _serve_websocket(self, connection: GatewayConnection, stream: trio.abc.Stream) -> None:
        watched = WatchedStream(stream, lambda: GUEST_SILENCE_S)
        with suppress(ConnectionClosed, HandshakeError, BadMessageError, UnicodeError):
            async with bare_nursery() as nursery:
                request = await wrap_server_stream(nursery, watched, max_message_size=GUEST_BYTES_MAX + 1)
                accepted = await request.accept()
                nursery.start_soon(watched.ping_when_quiet, accepted)
                async with WebSocketStream(accepted) as socket:
                    try:
                        await self._admit(connection, socket, *await socket.receive())
                    except GuestRefusedError as error:
                        await socket.send(SharingMessageKind.NO, self._refusal(error))
                nursery.cancel_scope.cancel()

    def _refusal(self, error: GuestRefusedError) -> bytes:
        """Report a refusal to the desktop, and return the content of the guest's NO message."""
        self._entrance.on_refused()
        return json.dumps(str(error)).encode()

    async def _admit(self, connection: GatewayConnection, socket: WebSocketStream, kind: int, content: bytes) -> None:
        """Serve a WebSocket, given its first message. Raises BadMessageError or GuestRefusedError."""
        if (
            kind != SharingMessageKind.CIRCUIT
            or (first := read_circuit_message(content)).type != CircuitMessageType.JOIN
        ):
            raise BadMessageError("expected a circuit that joins a connection")
        if (bundle := self._entrance.bundles.get(first.data)) and bundle.is_admitted():
            connection.is_desktop = True
            self._connections.authenticate(connection, bundle.guest)
            await bundle.join(Circuit(socket, SharingMessageReader(socket.receive_some, GUEST_BYTES_MAX)))
