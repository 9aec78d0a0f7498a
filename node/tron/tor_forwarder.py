"""Lets httpx reach a host through tor's SOCKS port."""

import os
import socket
import struct
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Final

import httpx
import trio

from node.net.endpoints import Endpoint
from node.tor.socks import DialFailedError, dial

READ_BYTES: Final = 1 << 16


@asynccontextmanager
async def tor_forwarder(url: httpx.URL, socks: Endpoint, obstacles: list[str]) -> AsyncIterator[str]:
    """Serve a socket, for this process only, that forwards to a host through Tor.

    This also works when tor's SOCKS port is a Unix socket.
    """
    host = url.host
    port = url.port or (443 if url.scheme == "https" else 80)
    unnamed = socket.socket(socket.AF_UNIX)
    unnamed.bind("")  # Linux assigns an abstract address
    with trio.socket.from_stdlib_socket(unnamed) as listening:
        listening.listen()

        async def lead(ours: trio.SocketStream) -> None:
            peer, _, _ = struct.unpack("3i", ours.socket.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12))
            async with ours:
                try:
                    if peer == os.getpid():
                        async with await dial(socks, host, port, f"tron {host}"[:255]) as theirs:
                            await relay(ours, theirs)
                except DialFailedError as error:
                    obstacles[:] = [str(error)]

        async with trio.open_nursery() as nursery:
            nursery.start_soon(trio.serve_listeners, lead, [trio.SocketListener(listening)])
            yield os.fsdecode(listening.getsockname())
            nursery.cancel_scope.cancel()


async def relay(one: trio.SocketStream, other: trio.SocketStream) -> None:
    """Copy data in both directions until either side closes."""
    async with trio.open_nursery() as nursery:

        async def onwards(source: trio.SocketStream, to: trio.SocketStream) -> None:
            with suppress(trio.BrokenResourceError, trio.ClosedResourceError):
                while data := await source.receive_some(READ_BYTES):
                    await to.send_all(data)
            nursery.cancel_scope.cancel()

        nursery.start_soon(onwards, one, other)
        nursery.start_soon(onwards, other, one)
