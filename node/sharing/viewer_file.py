"""The built viewer, one HTML file, as an HTTP response."""

import gzip
from functools import cache
from importlib.resources import files
from typing import Final

from node.net.http import HttpConnection, HttpRequest

_HEADERS: Final = (
    (b"content-security-policy", b"frame-ancestors 'none'"),  # the rest of the policy is in the file
    (b"cache-control", b"no-store"),
    (b"referrer-policy", b"no-referrer"),
    (b"x-content-type-options", b"nosniff"),
)


@cache
def _viewer(*, compressed: bool) -> bytes:
    page = (files("node.sharing") / "page" / "viewer.html").read_bytes()
    return gzip.compress(page, mtime=0) if compressed else page


async def send_viewer(connection: HttpConnection, request: HttpRequest) -> bool:
    """Answer a request with the viewer, and return whether the connection can be reused."""
    compressed = b"gzip" in dict(request.headers).get(b"accept-encoding", b"")
    headers = (*_HEADERS, (b"content-encoding", b"gzip")) if compressed else _HEADERS
    return await connection.answer(200, _viewer(compressed=compressed), headers, kind=b"text/html; charset=utf-8")
