"""An empty ASGI application on the web UI's server, as a baseline: `python -P -m tests.bench.bare PORT`."""

import sys
from typing import Any

import trio
from hypercorn.config import Config
from hypercorn.trio import serve


async def app(scope: Any, _receive: Any, send: Any) -> None:
    """Respond with `true`. Raises ValueError to decline ASGI lifespan events."""
    if scope["type"] != "http":
        raise ValueError(scope["type"])
    headers = [(b"content-type", b"application/json"), (b"content-length", b"4")]
    await send({"type": "http.response.start", "status": 200, "headers": headers})
    await send({"type": "http.response.body", "body": b"true"})


if __name__ == "__main__":
    config = Config()
    config.bind, config.accesslog = [f"127.0.0.1:{sys.argv[1]}"], None
    trio.run(serve, app, config)
