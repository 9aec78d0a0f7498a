"""An echo server to use as the target of an onion service."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import trio

from node.runtime.nursery import bare_nursery
from tests.system.waiting import PATIENCE_S


@asynccontextmanager
async def echo_at(path: Path, mode: int = 0o700) -> AsyncIterator[Path]:
    """Run an echo server on the Unix socket `path` for the duration of the context. tor's group needs `mode` 0o770."""

    async def serve(stream: trio.SocketStream) -> None:
        async with stream:
            try:
                async for data in stream:
                    await stream.send_all(data)
            except trio.BrokenResourceError:
                pass

    listening = trio.socket.socket(trio.socket.AF_UNIX)
    await listening.bind(str(path))
    path.chmod(mode)
    listening.listen(16)
    async with bare_nursery() as nursery:
        nursery.start_soon(trio.serve_listeners, serve, [trio.SocketListener(listening)])
        yield path
        nursery.cancel_scope.cancel()
    path.unlink()


async def echoed(stream: trio.abc.Stream) -> bytes:
    """Send five bytes and return the reply."""
    with trio.fail_after(PATIENCE_S):
        await stream.send_all(b"hello")
        return bytes(await stream.receive_some(5))
