"""The guest's side of file transfers: bridges the browser's local HTTP requests to the remote desktop.

    browser ── PUT, GET files/… ──→ GuestFiles ── one stream per file ──→ desktop

Neither side buffers more than the data in flight. A broken connection is re-established here, unnoticed by the browser.
"""

import json
from collections import deque
from collections.abc import Awaitable, Callable, Mapping
from contextlib import AbstractAsyncContextManager
from typing import Final, TypeVar
from urllib.parse import parse_qsl, quote, unquote

import trio
from blake3 import blake3

from node.exits import CommandError, UnavailableError
from node.net.http import HttpConnection, HttpRequest, NoHttp
from node.net.nursery import bare_nursery
from node.sharing.files.file_transfer import (
    ConnectionLostError,
    FileRefusedError,
    TransferStream,
    receive_file,
    send_file,
)
from node.sharing.files.filenames import clean
from node.sharing.protocol import GUEST_BYTES_MAX, BadMessageError, SharingMessageKind, SharingMessageReader

FILES: Final = "files/"
STATE: Final = b"b"
"""The message type for a transfer's status on the viewer page.

An upload reports {id, at} and a download {id, at, size}. Both end with {id, name} or {id, error}.
"""
TRANSFERS_MAX: Final = 2
TIMEOUT_S: Final = 240.0
"""A transfer is abandoned after this long without progress."""
RETRY_S: Final = 1.0
REPORT_S: Final = 0.25
CANCELLED: Final = "cancelled by the guest"


_Result = TypeVar("_Result")


class _BrowserUpload:
    """An upload from the browser. Data is buffered until it is acknowledged, so that it can be resent."""

    def __init__(self, connection: HttpConnection) -> None:
        self._connection = connection
        self._kept = deque[tuple[int, bytes]]()
        self._end = 0
        self._digest = blake3()
        self.has_ended = False
        self.at = 0
        self.moved = trio.current_time()

    async def read(self, at: int) -> bytes:
        """Return some bytes from offset `at`. Raises FileRefusedError if the guest cancels the upload."""
        if at < self.at:
            raise FileRefusedError("the connection was down for too long: send the file again")
        for start, piece in self._kept:
            if start <= at < start + len(piece):
                return piece[at - start :]
        if not self.has_ended:
            try:
                piece = await self._connection.part()
            except (NoHttp, trio.BrokenResourceError):
                raise FileRefusedError(CANCELLED) from None
            self.has_ended = not piece
            if piece:
                self._kept.append((self._end, piece))
                self._digest.update(piece)
                self._end += len(piece)
            return piece
        return b""

    def taken(self, end: int) -> None:
        self.at, self.moved = end, trio.current_time()
        while self._kept and self._kept[0][0] + len(self._kept[0][1]) <= end:
            self._kept.popleft()

    def digest(self) -> str:
        return self._digest.hexdigest()


class _BrowserDownload:
    """A download to the browser. The last block is withheld until the whole file has been verified."""

    def __init__(self, connection: HttpConnection, name: str) -> None:
        self._connection = connection
        self._name = name
        self._last = b""
        self._digest = blake3()
        self.version = ""
        self.size = 0
        self.at = 0
        self.moved = trio.current_time()

    async def begin(self, size: int, version: str) -> None:
        """Send the response headers, only once even if the transfer is resumed."""
        if not self.version:
            self.version = version
            self.size = size
            headers = [
                (b"content-type", b"application/octet-stream"),
                (b"content-length", b"%d" % size),
                (b"content-disposition", f"attachment; filename*=UTF-8''{quote(clean(self._name), safe='')}".encode()),
                (b"x-content-type-options", b"nosniff"),
                (b"cache-control", b"no-store"),
            ]
            await self._connection.begin(200, headers)

    async def put(self, piece: bytes) -> None:
        """Add a block of the file from the desktop. Raises FileRefusedError if the guest cancels the download."""
        await self._pass_on(piece)
        self._digest.update(piece)
        self.at, self.moved = self.at + len(piece), trio.current_time()

    async def end(self) -> bool:
        """Send the file's last block to the browser, and return whether the HTTP connection can be reused."""
        await self._pass_on(b"")
        return await self._connection.end()

    async def _pass_on(self, piece: bytes) -> None:
        last = self._last
        self._last = piece
        try:
            await self._connection.send(last)
        except trio.BrokenResourceError:
            raise FileRefusedError(CANCELLED) from None

    def digest(self) -> str:
        """Return the hex BLAKE3 of the data received."""
        return self._digest.hexdigest()


class GuestFiles:
    """Serves the viewer page's upload and download requests."""

    def __init__(
        self,
        way: Callable[[], AbstractAsyncContextManager[trio.abc.Stream]],
        report: Callable[[bytes, Mapping[str, object]], Awaitable[None]],
    ) -> None:
        """Create the handler. `way` opens a new stream to the desktop, and `report` reports progress to the page."""
        self._way = way
        self._report = report
        self._room = trio.CapacityLimiter(TRANSFERS_MAX)

    async def serve(self, connection: HttpConnection, asked: HttpRequest, name: str) -> bool:
        """Serve one request, and return whether the connection can be reused."""
        path, _, query = name.partition("?")
        ident, _, rest = path.partition("/")
        try:
            more = {key: json.loads(value) for key, value in parse_qsl(query)}
        except (ValueError, RecursionError):
            return await connection.answer(400, b"a query parameter is not valid JSON\n", [(b"connection", b"close")])
        async with self._room:
            if asked.method == b"PUT" and rest:
                size = int(dict(asked.headers).get(b"content-length", b"0"))
                return await self._send(connection, more | {"id": ident, "name": unquote(rest), "size": size})
            while await connection.part():
                pass
            if asked.method == b"GET" and not rest:
                return await self._fetch(connection, unquote(ident), more)
        return await connection.answer(404, b"there is no such page\n")

    async def _send(self, connection: HttpConnection, offer: dict[str, object]) -> bool:
        body = _BrowserUpload(connection)

        async def attempt(line: TransferStream) -> Mapping[str, object]:
            await line.send_json(SharingMessageKind.OFFER, offer)
            return await send_file(line, body, (await line.receive_json(SharingMessageKind.GO, at=int))["at"])

        async def report() -> None:
            while True:
                await self._report(STATE, {"id": offer["id"], "at": body.at})
                await trio.sleep(REPORT_S)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(report)
            try:
                became = {"id": offer["id"], "name": (await self._persist(attempt, lambda: body.moved)).get("name")}
            except FileRefusedError as error:
                became = {"id": offer["id"], "error": str(error)}
            nursery.cancel_scope.cancel()
        await self._report(STATE, became)
        # Without a response, the browser would send the whole file again.
        more = () if body.has_ended else ((b"connection", b"close"),)
        return await connection.answer(409 if "error" in became else 200, json.dumps(became).encode(), more)

    async def _fetch(self, connection: HttpConnection, name: str, more: dict[str, object]) -> bool:
        page = _BrowserDownload(connection, name)

        async def attempt(line: TransferStream) -> None:
            await line.send_json(
                SharingMessageKind.FETCH, more | {"name": name, "at": page.at, "version": page.version}
            )
            given = await line.receive_json(SharingMessageKind.GO, size=int, version=str)
            await page.begin(given["size"], given["version"])
            digest = await receive_file(line, page.put, page.at)
            if digest != page.digest():
                raise FileRefusedError("the file was corrupted in transit: download it again")
            await line.send_json(SharingMessageKind.WHOLE, {"digest": digest})

        async def report() -> None:
            while True:
                if page.version:
                    await self._report(STATE, {"id": name, "at": page.at, "size": page.size})
                await trio.sleep(REPORT_S)

        is_file = "as" not in more  # the page does not list a clipboard image as a transfer
        try:
            async with bare_nursery() as nursery:
                if is_file:
                    nursery.start_soon(report)
                await self._persist(attempt, lambda: page.moved)
                nursery.cancel_scope.cancel()
            is_reusable = await page.end()
        except FileRefusedError as error:
            await self._report(STATE, {"id": name, "error": str(error)})
            return not page.version and await connection.answer(409, f"{error}\n".encode())
        if is_file:
            await self._report(STATE, {"id": name, "name": name})
        return is_reusable

    async def _persist(
        self, attempt: Callable[[TransferStream], Awaitable[_Result]], moved: Callable[[], float]
    ) -> _Result:
        """Run a transfer, reconnecting as often as needed. Raises FileRefusedError."""
        while True:
            try:
                async with self._way() as stream:
                    line = TransferStream(stream, SharingMessageReader(stream.receive_some, GUEST_BYTES_MAX))
                    try:
                        return await attempt(line)
                    except FileRefusedError as error:
                        await line.refuse(str(error))
                        raise
            except (ConnectionLostError, UnavailableError) as error:
                if trio.current_time() - moved() > TIMEOUT_S:
                    raise FileRefusedError(f"cannot reach the desktop: {error}") from error
            except (CommandError, BadMessageError) as error:
                raise FileRefusedError(str(error)) from error
            await trio.sleep(RETRY_S)
