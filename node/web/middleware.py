"""Checks the Host header and size of every request, and adds security headers to every response."""

from typing import Final

from fastapi import Request
from starlette.requests import ClientDisconnect
from starlette.responses import PlainTextResponse, Response
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from node.net.endpoints import LOCAL_HOSTS
from node.network_spec.network_file import FILE_BYTES_MAX
from node.tor.onion import SUFFIX
from node.web.forms.refusals import Refusal
from node.web.forms.state import RefusedForm
from node.web.pages.i18n import translatable
from node.web.rendering import error_page

BODY_BYTES_MAX: Final = 64 << 10
NETWORK_FILE_PATHS: Final = frozenset(
    {
        "/join",
        "/settings/network/move",
        "/settings/network/move/review",
        "/settings/network/terms",
        "/payouts/stages/read",
        "/payouts/stages/install",
    }
)
"""The forms that also carry a network file. They authenticate a request before they read its body."""
UPLOAD_PATH: Final = "/import"
"""The route that streams a body of any size to disk, after it has authenticated the request by its headers."""
PORT_MAX: Final = 65_535
_LENGTH_DIGITS: Final = 20
POLICY: Final = (
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data: blob:; media-src 'self' blob:; "
    "connect-src 'self'; "
    "base-uri 'none'; form-action 'self'; frame-ancestors 'none'"
)
HEADERS: Final = [
    (b"content-security-policy", POLICY.encode()),
    (b"cache-control", b"no-store"),
    (b"x-content-type-options", b"nosniff"),
    (b"referrer-policy", b"no-referrer"),
    (b"cross-origin-opener-policy", b"same-origin"),
    (b"cross-origin-resource-policy", b"same-origin"),
]


class SecurityMiddleware:
    """The ASGI middleware that wraps the application."""

    def __init__(self, app: ASGIApp) -> None:
        self.app = app

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Handle one ASGI connection."""
        if scope["type"] != "http":
            await self.app(scope, receive, send)
            return

        headers = Request(scope).headers
        has_unread_body = "transfer-encoding" in headers or headers.get("content-length", "0") != "0"

        async def read() -> Message:
            nonlocal has_unread_body
            message = await receive()
            has_unread_body &= message.get("more_body", False)
            return message

        async def answer(message: Message) -> None:
            if message["type"] == "http.response.start":
                added = [*HEADERS]
                # The server closes a connection whose body is still on its way. A client that is not told so
                # sends its next request there, and loses it.
                if has_unread_body and scope.get("http_version") != "2":
                    added.append((b"connection", b"close"))
                own = {name for name, _ in message.get("headers", [])}
                message["headers"] = [
                    *message.get("headers", []),
                    *(header for header in added if header[0] not in own),
                ]
            await send(message)

        if (refusal := _refusal(Request(scope))) is not None:
            await refusal(scope, read, answer)
            return
        await self.app(scope, _as_declared(read, int(headers.get("content-length", "0"))), answer)


def is_upload(request: Request) -> bool:
    """Return whether a request's body may have any size, so that only its route may read it."""
    # Without the header, the CSRF token would be sought in the body.
    return request.scope["path"] == UPLOAD_PATH and request.method == "POST" and bool(request.headers.get("x-csrf"))


def _as_declared(receive: Receive, length: int) -> Receive:
    """Break off a body that exceeds its declared length. HTTP/2 allows one of any size without declaring it."""

    async def counted() -> Message:
        nonlocal length
        message = await receive()
        length -= len(message.get("body", b""))
        if length < 0:
            raise ClientDisconnect
        return message

    return counted


def _refusal(request: Request) -> Response | None:
    """Return the response that rejects a request, or None. The Host check prevents DNS rebinding."""
    headers, path = request.headers, request.scope["path"]
    host = headers.get("host", "")
    name, _, port = host.rpartition(":")
    if not port.isdecimal() or len(port) > 5 or int(port) > PORT_MAX:
        name = host
    if name not in LOCAL_HOSTS and not name.endswith(SUFFIX):
        return PlainTextResponse("this is a node's private web UI: open it at 127.0.0.1\n", 403)
    most = BODY_BYTES_MAX + (FILE_BYTES_MAX if path in NETWORK_FILE_PATHS else 0)
    length = headers.get("content-length", "0")
    is_declared = "transfer-encoding" not in headers and length.isdecimal() and len(length) <= _LENGTH_DIGITS
    if not is_declared or (int(length) > most and not is_upload(request)):
        if "text/html" in headers.get("accept", ""):
            text = translatable("The file or the text is too large. Go back, and check what you chose.")
            return error_page(request, 413, RefusedForm("", {}, [Refusal(text)]))
        return PlainTextResponse(f"a request must declare a Content-Length of at most {most} bytes\n", 413)
    return None
