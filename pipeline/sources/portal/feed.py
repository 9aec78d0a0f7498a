"""The recorder's end of its socket to a screen process. pipeline.sources.portal.link describes the packets."""

import array
import json
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import TYPE_CHECKING, Any

import trio

from pipeline.sources.portal.link import PACKET_BYTES
from pipeline.sources.rectangles import Rect

if TYPE_CHECKING:
    from pipeline.sources.portal.session import PortalSession


class _Feed:
    """Gives one screen process the streams of a portal session, and passes on what it reports."""

    def __init__(self, portal: "PortalSession", connection: trio.socket.SocketType) -> None:
        self._portal = portal
        self._connection = connection
        self._request = 0
        self._generation: int | None = None
        """The desktop's session whose streams the process has."""

    async def serve(self) -> None:
        """Handle the packets of the process."""
        portal = self._portal
        while data := await self._connection.recv(PACKET_BYTES):
            packet = json.loads(data)
            if "open" in packet:
                await self._offer(packet["open"])
            elif self._generation != portal.generation:  # the report concerns streams that were withdrawn
                continue
            elif "frozen" in packet:
                portal.interrupt(packet["frozen"])
            else:
                portal.note_pictures(packet["places"] and [Rect(*rect) for rect in packet["places"]])

    async def withdraw_when_interrupted(self) -> None:
        """Make the process stop recording as soon as the session is interrupted."""
        while True:
            changed = self._portal.changed
            if self._generation is not None and self._portal.interruption:
                self._generation = None
                await self._send({"open": self._request, "refused": self._portal.interruption})
            await changed.wait()

    async def _offer(self, request: int) -> None:
        from pipeline.sources.portal.bus import PortalError  # a recording without a portal does not load D-Bus

        portal = self._portal
        self._request, self._generation, generation = request, None, portal.generation
        try:
            (remote,) = await portal.call("ScreenCast", "OpenPipeWireRemote", "a{sv}", {})
        except PortalError as problem:
            portal.interrupt(str(problem))
            await self._send({"open": request, "refused": portal.interruption})
            return
        with remote:
            if portal.interruption or generation != portal.generation:
                await self._send({"open": request, "refused": portal.interruption or "screen sharing was restarted"})
                return
            self._generation = generation
            streams = [(stream.node, stream.position, stream.size) for stream in portal.streams]
            await self._send({"open": request, "streams": streams, "is_window": portal.is_window}, remote.fileno())

    async def _send(self, packet: dict[str, Any], *fds: int) -> None:
        rights = [(socket.SOL_SOCKET, socket.SCM_RIGHTS, array.array("i", fds).tobytes())] if fds else []
        with suppress(ConnectionError):
            await self._connection.sendmsg([json.dumps(packet).encode()], rights)


@asynccontextmanager
async def feed(portal: "PortalSession | None") -> AsyncIterator[tuple[int, ...]]:
    """Serve one screen process, and yield the descriptors to pass to it: one, or none without a portal."""
    if portal is None:
        yield ()
        return
    ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    with theirs, trio.socket.from_stdlib_socket(ours) as connection:
        serving = _Feed(portal, connection)
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(serving.serve)
                nursery.start_soon(serving.withdraw_when_interrupted)
                yield (theirs.fileno(),)
                nursery.cancel_scope.cancel()
        finally:
            portal.note_pictures(None)
