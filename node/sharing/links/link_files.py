"""The file transfers of the browsers that come through a link. They outlast a WebSocket, so that they can resume."""

from collections import deque
from collections.abc import AsyncIterator, Iterator, Mapping
from contextlib import asynccontextmanager, contextmanager
from math import inf
from typing import Final

import trio

from consensus.ids import NodeId
from node.sharing.connections.entrance import Entrance, serve_guest
from node.sharing.guest.guest_files import GuestFiles
from node.sharing.host.desktop import SharedDesktop
from node.sharing.protocol import SharingMessageKind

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
    """Finds a guest's transfers by the token in a request's path, and connects them to the desktop."""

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
