"""A WebSocket client that always closes its socket.

trio-websocket's `open_websocket_url` leaves the socket open if the server closes first. The garbage collector then
raises a ResourceWarning in some later test.
"""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from urllib.parse import urlsplit

import trio
from trio_websocket import WebSocketConnection, wrap_client_stream

from node.runtime.nursery import bare_nursery

MESSAGE_BYTES = 1 << 26
"""Large enough for a browser's screenshot."""


async def _hold_nursery(task_status: trio.TaskStatus[trio.Nursery]) -> None:
    async with bare_nursery() as nursery:
        task_status.started(nursery)
        await trio.sleep_forever()


@asynccontextmanager
async def websocket(url: str, *, outlasts_cancellation: bool = False) -> AsyncIterator[WebSocketConnection]:
    """Connect to the loopback port and the path of a URL. Its scheme is ignored.

    With `outlasts_cancellation`, a cancelled block still receives messages during its clean-up.
    """
    address = urlsplit(url)
    async with await trio.open_tcp_stream("127.0.0.1", address.port or 80) as stream, bare_nursery() as nursery:
        path = address.path or "/"
        reading = await nursery.start(_hold_nursery)
        reading.cancel_scope.shield = outlasts_cancellation
        try:
            connection = await wrap_client_stream(reading, stream, address.netloc, path, max_message_size=MESSAGE_BYTES)
            yield connection
            await connection.aclose()
        finally:
            reading.cancel_scope.cancel()
