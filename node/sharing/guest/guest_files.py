"""The guest's side of file transfers: bridges the browser's HTTP requests to the desktop.

    browser ── PUT, GET, DELETE files/… ──→ GuestFiles ── one stream per file ──→ desktop

Neither side buffers more than the data in flight. A broken stream to the desktop is re-established here, unnoticed by
the browser. A broken HTTP connection is a lost connection, never a cancellation, and the page may resume. Through a
link, it resumes under the token of any WebSocket of the same guest, as long as the guest has one open.

    PUT files/ID/NAME?…        Upload the body. ID is random, and each query value is JSON. The answer is 200 with
                               {id, name} or 409 with {id, error}; both are final.
    PUT files/ID/NAME?…&at=N   Resume: the body is the file from offset N. N is the last `at` that TRANSFER gave for
                               this ID, or any lower number. This replaces an earlier request that still seems open.
    GET files/NAME             Download. The answer is 200 with an ETag, or 409 with the reason as text, which is final.
                               If the body ends early, TRANSFER says whether that is final.
    GET files/NAME             Resume, with `Range: bytes=N-` and `If-Range: ETAG`. The answer is 206, or 200 if N is 0.
                               This replaces an earlier request that still seems open.
    DELETE files/ID or NAME    Cancel an upload or a download. Abort its request only after the answer, which is 200.

In TRANSFER messages to the page, an upload reports {id, at} and a download {id, at, size}. Both end with {id, name} or
{id, error}. A download that can be resumed ends with {id, error, lost: true}.
"""

import json
import re
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping
from contextlib import AbstractAsyncContextManager, asynccontextmanager, contextmanager, suppress
from dataclasses import dataclass, field
from typing import Final, TypeVar
from urllib.parse import parse_qsl, quote, unquote

import trio
from blake3 import blake3

from node.exits import CommandError, UnavailableError
from node.net.http import HttpConnection, HttpRequest, NoHttp
from node.runtime.nursery import bare_nursery
from node.sharing.files.file_transfer import (
    CANCELLED,
    LOST,
    QUIET_S,
    ConnectionLostError,
    FileRefusedError,
    TransferStream,
    receive_file,
    send_file,
)
from node.sharing.files.filenames import clean
from node.sharing.protocol import GUEST_BYTES_MAX, BadMessageError, SharingMessageKind, SharingMessageReader

FILES: Final = "files/"
TRANSFERS_MAX: Final = 2
TIMEOUT_S: Final = 240.0
"""A transfer is abandoned after this long without progress."""
RETRY_S: Final = 1.0
REPORT_S: Final = 0.25
_REMEMBERED: Final = 4
"""The number of uploads whose state is kept for a resumption."""
_TOO_LATE: Final = "the connection was down for too long: send the file again"
_CLOSE: Final = ((b"connection", b"close"),)

_Result = TypeVar("_Result")


class _BrowserLostError(Exception):
    """The browser's connection broke or fell silent."""


@contextmanager
def _browser_io() -> Iterator[None]:
    try:
        with trio.fail_after(QUIET_S):
            yield
    except (NoHttp, trio.BrokenResourceError, trio.TooSlowError) as error:
        raise _BrowserLostError from error


class _BrowserUpload:
    """An upload from the browser, across requests. Data is buffered until it is acknowledged, so it can be resent."""

    def __init__(self, offer: dict[str, object], size: int) -> None:
        self.offer = offer | {"size": size}
        self.size = size
        self.outcome = dict[str, object]()
        """The final status, once the upload is complete or cancelled."""
        self._connection: HttpConnection | None = None
        self._position = 0
        """The offset of the next byte of the current request's body."""
        self._kept = deque[tuple[int, bytes]]()
        self._end = 0
        self._digest = blake3()
        self.at = 0
        self.moved = trio.current_time()

    def attach(self, connection: HttpConnection | None, position: int) -> None:
        """Continue with the body of another request. Without one, the upload is cancelled."""
        self._connection, self._position, self.moved = connection, position, trio.current_time()

    async def read(self, at: int) -> bytes:
        """Return some bytes from offset `at`. Raises FileRefusedError or _BrowserLostError."""
        if at == self._end == self.size:
            return b""
        if self._connection is None:
            raise FileRefusedError(CANCELLED)
        if not self.at <= at <= self._end or self._position > self._end:
            raise FileRefusedError(_TOO_LATE)
        while at == self._end:
            with _browser_io():
                part = await self._connection.part()
            piece = part[self._end - self._position :]  # a resumed request may repeat bytes
            self._position += len(part)
            self._kept.append((self._end, piece))
            self._digest.update(piece)
            self._end += len(piece)
        return next(piece[at - start :] for start, piece in self._kept if at < start + len(piece))

    def taken(self, end: int) -> None:
        self.at, self.moved = end, trio.current_time()
        while self._kept and self._kept[0][0] + len(self._kept[0][1]) <= end:
            self._kept.popleft()

    def digest(self) -> str:
        return self._digest.hexdigest()


class _BrowserDownload:
    """A download to the browser. The last block is withheld until the whole file has been verified."""

    def __init__(self, connection: HttpConnection, name: str, headers: Mapping[bytes, bytes]) -> None:
        self._connection = connection
        self.name = name
        self._last = b""
        self._digest = blake3()
        wanted = re.fullmatch(rb"bytes=(\d{1,18})-", headers.get(b"range", b""))
        self.resumes = wanted is not None
        self.at = self._start = int(wanted[1]) if wanted else 0
        tag = headers.get(b"if-range") or headers.get(b"if-match", b"")  # Firefox's own downloads send If-Match
        self.version = unquote(tag.strip(b'"')) if self.at else ""
        self.size: int | None = None
        """None until the response has begun."""
        self.moved = trio.current_time()

    async def begin(self, size: int, version: str) -> None:
        """Send the response headers, only once even if the stream to the desktop is replaced."""
        if self.size is not None:
            return
        self.version, self.size = version, size
        headers = [
            (b"content-type", b"application/octet-stream"),
            (b"content-length", b"%d" % (size - self.at)),
            (b"content-disposition", f"attachment; filename*=UTF-8''{quote(clean(self.name), safe='')}".encode()),
            (b"x-content-type-options", b"nosniff"),
            (b"cache-control", b"no-store"),
            (b"accept-ranges", b"bytes"),
            (b"etag", f'"{quote(version)}"'.encode()),
        ]
        if self.at:
            headers.append((b"content-range", b"bytes %d-%d/%d" % (self.at, size - 1, size)))
        with _browser_io():
            await self._connection.begin(206 if self.at else 200, headers)

    async def put(self, piece: bytes) -> None:
        """Add a block of the file from the desktop. Raises _BrowserLostError."""
        last, self._last = self._last, piece
        with _browser_io():
            await self._connection.send(last)
        self._digest.update(piece)
        self.at, self.moved = self.at + len(piece), trio.current_time()

    async def finish(self, digest: str) -> None:
        """Verify the file and send its last block. Raises FileRefusedError or _BrowserLostError."""
        # Only the browser has the start of a resumed file. The version shows that the rest belongs to it.
        if self.at != self.size or (not self._start and digest != self._digest.hexdigest()):
            raise FileRefusedError("the file was corrupted in transit: download it again")
        await self.put(b"")


@dataclass(eq=False)
class _OpenRequest:
    """A request that is being served, under its upload's ID or its download's name."""

    key: str
    scope: trio.CancelScope = field(default_factory=trio.CancelScope)
    is_cancelled: bool = False
    """Whether the guest has cancelled it, as opposed to having replaced it."""
    over: trio.Event = field(default_factory=trio.Event)


class GuestFiles:
    """Serves the upload and download requests of one guest's viewer page."""

    def __init__(
        self,
        way: Callable[[], AbstractAsyncContextManager[trio.abc.Stream]],
        report: Callable[[Mapping[str, object]], Awaitable[None]],
    ) -> None:
        """Create the handler. `way` opens a new stream to the desktop, and `report` reports progress to the page."""
        self._way = way
        self._report = report
        self._room = trio.CapacityLimiter(TRANSFERS_MAX)
        self._requests = list[_OpenRequest]()
        self._uploads = dict[str, _BrowserUpload]()

    async def serve(self, connection: HttpConnection, asked: HttpRequest, name: str) -> bool:
        """Serve one request, and return whether the connection can be reused."""
        path, _, query = name.partition("?")
        key, _, rest = map(unquote, path.partition("/"))
        headers = dict(asked.headers)
        try:
            more = {parameter: json.loads(value) for parameter, value in parse_qsl(query)}
        except (ValueError, RecursionError):
            return await connection.answer(400, b"a query parameter is not valid JSON\n", _CLOSE)
        if asked.method == b"PUT" and rest:
            if type(at := more.pop("at", 0)) is not int or at < 0 or b"transfer-encoding" in headers:
                return await connection.answer(400, b"an upload needs a length, and `at` must be an offset\n", _CLOSE)
            upload = _BrowserUpload(more | {"id": key, "name": rest}, at + int(headers.get(b"content-length", b"0")))
            return await self._put(connection, key, upload, at)
        while await connection.part():
            pass
        if asked.method == b"GET" and not rest:
            return await self._get(connection, _BrowserDownload(connection, key, headers), more)
        if asked.method == b"DELETE" and not rest:
            await self._cancel(key)
            return await connection.answer(200, b"")
        return await connection.answer(404, b"there is no such page\n")

    @contextmanager
    def _track(self, key: str) -> Iterator[_OpenRequest]:
        self._requests.append(request := _OpenRequest(key))
        try:
            with request.scope:
                yield request
        finally:
            self._requests.remove(request)
            request.over.set()

    async def _stop(self, key: str, *, is_cancelled: bool = False) -> None:
        while request := next((request for request in self._requests if request.key == key), None):
            request.is_cancelled = is_cancelled
            request.scope.cancel()
            await request.over.wait()

    async def _cancel(self, key: str) -> None:
        await self._stop(key, is_cancelled=True)
        # The upload's stream may have stopped within a message, so the desktop is told on a new one.
        if (upload := self._uploads.get(key)) and not upload.outcome:
            upload.attach(None, 0)
            with self._track(key):
                upload.outcome = await self._upload(upload)

    async def _put(self, connection: HttpConnection, key: str, upload: _BrowserUpload, at: int) -> bool:
        await self._stop(key)
        earlier = self._uploads.pop(key, upload)
        if (earlier.offer["name"], earlier.size) == (upload.offer["name"], upload.size):
            upload = earlier
        self._uploads[key] = upload
        if len(self._uploads) > _REMEMBERED:
            del self._uploads[next(iter(self._uploads))]
        upload.attach(connection, at)
        with self._track(key), suppress(_BrowserLostError):
            async with self._room:
                outcome = upload.outcome or await self._upload(upload)
            if "name" in outcome:
                upload.outcome = outcome
                while await connection.part():  # a browser reads the answer only after it has sent the body
                    pass
                return await connection.answer(200, json.dumps(outcome).encode())
            if not upload.outcome:
                self._uploads.pop(key, None)
            # Without a response, the browser would send the whole file again.
            return await connection.answer(409, json.dumps(outcome).encode(), _CLOSE)
        return False

    async def _upload(self, upload: _BrowserUpload) -> dict[str, object]:
        """Send an upload to the desktop, and report and return its final status. Raises _BrowserLostError."""

        async def attempt(line: TransferStream) -> Mapping[str, object]:
            await line.send_json(SharingMessageKind.OFFER, upload.offer)
            return await send_file(line, upload, (await line.receive_json(SharingMessageKind.GO, at=int))["at"])

        outcome = {"id": upload.offer["id"]}
        try:
            async with self._reporting(lambda: outcome | {"at": upload.at}):
                outcome["name"] = (await self._persist(attempt, lambda: upload.moved)).get("name")
        except FileRefusedError as error:
            outcome["error"] = str(error)
        await self._report(outcome)
        return outcome

    async def _get(self, connection: HttpConnection, page: _BrowserDownload, more: dict[str, object]) -> bool:
        name = page.name
        is_file = "as" not in more  # the page does not list a clipboard image as a transfer

        async def attempt(line: TransferStream) -> None:
            try:
                await _download(line, page, more)
            finally:
                if request.is_cancelled:
                    await line.refuse(CANCELLED)

        def progress() -> dict[str, object]:
            return {"id": name, "at": page.at, "size": page.size} if is_file and page.size is not None else {}

        if page.resumes:
            await self._stop(name)
        try:
            with self._track(name) as request:
                async with self._room, self._reporting(progress):
                    await self._persist(attempt, lambda: page.moved)
            if request.is_cancelled:
                raise FileRefusedError(CANCELLED)  # noqa: TRY301
        except _BrowserLostError:
            await self._report({"id": name, "error": LOST, "lost": True})
            return False
        except FileRefusedError as error:
            await self._report({"id": name, "error": str(error)})
            return page.size is None and await connection.answer(409, f"{error}\n".encode())
        if request.scope.cancelled_caught:
            return False
        if is_file:
            await self._report({"id": name, "name": name})
        return await connection.end()

    @asynccontextmanager
    async def _reporting(self, progress: Callable[[], Mapping[str, object]]) -> AsyncIterator[None]:
        """Report a transfer's progress to the page while the block runs."""

        async def report() -> None:
            while True:
                if state := progress():
                    await self._report(state)
                await trio.sleep(REPORT_S)

        async with bare_nursery() as nursery:
            nursery.start_soon(report)
            yield
            nursery.cancel_scope.cancel()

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


async def _download(line: TransferStream, page: _BrowserDownload, more: dict[str, object]) -> None:
    await line.send_json(SharingMessageKind.FETCH, more | {"name": page.name, "at": page.at, "version": page.version})
    given = await line.receive_json(SharingMessageKind.GO, size=int, version=str)
    await page.begin(given["size"], given["version"])
    digest = await receive_file(line, page.put, page.at)
    await page.finish(digest)
    await line.send_json(SharingMessageKind.WHOLE, {"digest": digest})
