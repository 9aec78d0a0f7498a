"""The gateway behind a link's onion service. It authenticates guests and hands them to the shared desktop.

    GET /                    the viewer
    GET /desk                a WebSocket: the link's handshake and then the sharing protocol, or an additional circuit
    POST /desk               the handshake's first exchange, for a page whose WebSocket is still opening
    /files/TOKEN/…           a browser's file transfers, which GuestFiles carries out as it does for `connect`

Admission, rights and policies are the desktop's business, so they are the same for every guest.
"""

from collections import deque
from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from contextlib import asynccontextmanager, contextmanager, suppress
from math import inf
from typing import Final

import trio

from consensus.ids import NodeId
from consensus.signing import KeyPair
from node.net.http import HttpConnection, HttpRequest
from node.runtime.nursery import bare_nursery
from node.sharing.connections.entrance import Entrance, recording_notice, serve_guest
from node.sharing.connections.guest_list import GuestState
from node.sharing.connections.guests import GuestRefusedError, LinkGuest
from node.sharing.guest.guest_files import FILES, GuestFiles
from node.sharing.host.desktop import SharedDesktop
from node.sharing.links.circuit_gateway import CircuitGateway
from node.sharing.links.gateway_connections import GatewayConnection
from node.sharing.links.link_handshake import MESSAGE_BYTES, OwnerHandshake
from node.sharing.links.websocket_stream import WebSocketStream
from node.sharing.protocol import BadMessageError, SharingMessageKind
from node.sharing.viewer_file import send_viewer

_ESCAPED_FRAGMENT: Final = ("/%23", "/%25")
"""The start of the path if a messenger has escaped the link's #, once or more. The viewer finds the secret there."""
_TOKENS_KEPT: Final = 16
"""A browser retries its own downloads at their first URL, so the tokens of a guest's earlier WebSockets stay valid."""


class _GuestTransfers:
    """One guest's transfers, its tokens, oldest first, and the number of its open connections."""

    def __init__(
        self, guest: NodeId, desktop: SharedDesktop, streams: trio.MemorySendChannel[tuple[NodeId, trio.SocketStream]]
    ) -> None:
        self._guest = guest
        self._desktop = desktop
        self._streams = streams
        self.files = GuestFiles(self._open_stream, self._report)
        self.tokens = deque[str](maxlen=_TOKENS_KEPT)
        self.connections = 0

    @asynccontextmanager
    async def _open_stream(self) -> AsyncIterator[trio.SocketStream]:
        ours, theirs = map(trio.SocketStream, trio.socket.socketpair())
        self._streams.send_nowait((self._guest, theirs))
        async with ours:
            yield ours

    async def _report(self, state: Mapping[str, object]) -> None:
        for connection in self._desktop.connections:
            if connection.node == self._guest:
                connection.enqueue(SharingMessageKind.TRANSFER, state)


class LinkFiles:
    """Finds a guest's transfers by the token in a request's path, and connects them to the desktop.

    Transfers outlast a WebSocket, so that they can resume.
    """

    def __init__(self, entrance: Entrance) -> None:
        self._entrance = entrance
        self._guests = dict[NodeId, _GuestTransfers]()
        self._streams, self._opened = trio.open_memory_channel[tuple[NodeId, trio.SocketStream]](inf)

    async def run(self) -> None:
        """Serve the desktop's end of each transfer until cancelled. An upload's end waits there for its resumption."""
        async with trio.open_nursery() as nursery:
            async for guest, stream in self._opened:
                nursery.start_soon(serve_guest, self._entrance, guest, stream)

    @contextmanager
    def connected(self, guest: NodeId, token: str) -> Iterator[None]:
        """Accept an authenticated guest's tokens while the block runs."""
        transfers = self._guests.setdefault(guest, _GuestTransfers(guest, self._entrance.desktop, self._streams))
        transfers.tokens.append(token)
        transfers.connections += 1
        try:
            yield
        finally:
            transfers.connections -= 1

    def find(self, token: str) -> tuple[NodeId, GuestFiles] | None:
        """Return the connected guest who was given a token, and that guest's transfers."""
        for guest, transfers in self._guests.items():
            if transfers.connections and token in transfers.tokens:
                return guest, transfers.files
        return None


class Gateway(CircuitGateway):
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
        super().__init__(entrance)
        desktop = self._desktop = entrance.desktop
        self._on_declined = on_declined
        self._announce = announce
        self._handshake = OwnerHandshake(address, desktop.opening, identity, desktop.redeem, self._unsigned_terms)
        self._files = LinkFiles(entrance)

    async def run(
        self,
        listener: trio.abc.Listener[trio.SocketStream],
        *,
        task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED,
    ) -> None:
        """Serve until cancelled."""
        async with bare_nursery() as nursery:
            nursery.start_soon(self._files.run)
            await super().run(listener, task_status=task_status)

    def _unsigned_terms(self, key: NodeId) -> object:
        listed = self._desktop.guest_list.get(key)
        desktop = self._desktop
        return (
            None if listed and listed.signature else recording_notice(desktop.opening, desktop.signed, desktop.archives)
        )

    async def _answer(self, connection: GatewayConnection, http: HttpConnection, request: HttpRequest) -> bool:
        """Answer one request, and return whether the connection can be reused."""
        path = request.target.decode("latin-1")
        token, _, name = path.removeprefix(f"/{FILES}").partition("/")
        if (transfers := self._files.find(token)) and request.method != b"OPTIONS":
            guest, files = transfers
            self._connections.authenticate(connection, guest)
            with suppress(ValueError, RecursionError):  # a malformed query
                return await files.serve(http, request, name)
            return False
        if request.method == b"POST" and path == "/desk":
            return await self._greet_ahead(http)
        return await super()._answer(connection, http, request)

    async def _greet_ahead(self, http: HttpConnection) -> bool:
        """Respond with the message that the WebSocket would have delivered."""
        hello = b""
        while part := await http.part():
            hello = (hello + part)[: MESSAGE_BYTES + 1]
        try:
            kind, content = SharingMessageKind.KEY, self._handshake.challenge_ahead(hello)
        except BadMessageError:
            return await http.answer(400, b"this is not a link's handshake\n")
        except GuestRefusedError as error:
            kind, content = SharingMessageKind.NO, self._refusal(error)
        return await http.answer(200, bytes((kind,)) + content)

    async def _answer_other(self, http: HttpConnection, request: HttpRequest) -> bool:
        path = request.target.decode("latin-1")
        if request.method == b"OPTIONS":
            return await http.answer(200, b"")
        if request.method == b"GET" and (path.partition("?")[0] == "/" or path.startswith(_ESCAPED_FRAGMENT)):
            return await send_viewer(http, request)
        return await super()._answer_other(http, request)

    async def _admit(self, connection: GatewayConnection, socket: WebSocketStream, kind: int, content: bytes) -> None:
        if kind != SharingMessageKind.KEY:
            await super()._admit(connection, socket, kind, content)
            return
        if (challenge := self._handshake.resume(content)) is None:
            challenge = self._handshake.challenge(content)
            await socket.send(SharingMessageKind.KEY, challenge.message)
            content = await socket.expect(SharingMessageKind.KEY)
        guest = self._handshake.finish(challenge, content)
        connection.is_desktop = True
        self._connections.authenticate(connection, guest.key)
        listed = self._desktop.guest_list.get(guest.key)
        assert listed is not None  # the handshake has redeemed the link
        if listed.link is None:
            listed.link = guest
            self._announce(guest)
        with self._files.connected(guest.key, challenge.token):
            await serve_guest(self._entrance, guest.key, socket)
        if guest.in_browser and listed.state is GuestState.INVITED and not listed.has_timed_out:
            self._on_declined(guest.key)
