"""A fake SOCKS port."""

import tempfile
from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import asynccontextmanager
from pathlib import Path

import trio

from node.runtime.nursery import bare_nursery

Serve = Callable[[trio.SocketStream], Coroutine[None, None, None]]


@asynccontextmanager
async def socks_port(serve: Serve) -> AsyncIterator[Path]:
    with tempfile.TemporaryDirectory(prefix="sk") as folder:
        path = Path(folder, "socks")
        listening = trio.socket.socket(trio.socket.AF_UNIX)
        await listening.bind(str(path))
        listening.listen(8)
        async with bare_nursery() as nursery:
            nursery.start_soon(trio.serve_listeners, serve, [trio.SocketListener(listening)])
            yield path
            nursery.cancel_scope.cancel()
