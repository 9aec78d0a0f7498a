"""JSON-RPC requests sent as raw HTTP."""

import json
from typing import Any

import trio

from tests.system.waiting import PATIENCE_S


def call(method: str, *params: Any, number: Any = 1) -> dict[str, Any]:
    return {"jsonrpc": "2.0", "id": number, "method": method, "params": list(params)}


async def exchange(url: str, raw: bytes) -> bytes:
    """Send bytes on a new connection, and return everything received until it closes."""
    host, _, port = url.removeprefix("http://").rpartition(":")
    stream = await trio.open_tcp_stream(host, int(port))
    async with stream:
        await stream.send_all(raw)
        await stream.send_eof()
        received = b""
        with trio.fail_after(PATIENCE_S):
            while part := await stream.receive_some():
                received += part
        return received


def http(url: str, body: bytes, *headers: str, method: str = "POST") -> bytes:
    host = url.removeprefix("http://")
    lines = [
        f"{method} / HTTP/1.1",
        *(headers or (f"Host: {host}",)),
        f"Content-Length: {len(body)}",
        "Connection: close",
        "",
        "",
    ]
    return "\r\n".join(lines).encode() + body


async def post(url: str, body: Any) -> Any:
    raw = body if isinstance(body, bytes) else json.dumps(body).encode()
    answer = await exchange(url, http(url, raw))
    head, _, rest = answer.partition(b"\r\n\r\n")
    assert head.startswith(b"HTTP/1.1 200"), answer[:200]
    return json.loads(rest) if rest else None
