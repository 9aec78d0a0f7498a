"""The server of the control socket: it reads one request, runs its handler and writes the response.

HTTP requests are answered with text pages, so `curl --unix-socket HOME/control http://lucid/metrics` and other tools
that scrape Prometheus metrics over a Unix socket need no Lucid client (RFC 9112; GET only, one request per connection).
"""

import json
import os
import socket
import stat
import struct
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from functools import wraps
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, Generic, TypeVar

import trio

from node.control.client import FROM_GUEST, DaemonStartingError, short_socket_path
from node.control.declaration import DaemonCall
from node.control.guest_processes import is_guest_process
from node.control.schema import check_arguments
from node.exits import CheckFailedError, CommandError, NotFoundError, UnavailableError, UsageError
from node.home.data_directory import Home
from node.runtime.log import EventLog
from node.runtime.serving import HANG_UPS, ConnectionServer

REQUEST_BYTES_MAX: Final = 64 << 20
"""Large enough for the largest manifest that a recorder can produce, in hex."""
READ_BYTES: Final = 1 << 16
CONNECTIONS_MAX: Final = 64
STARTING: Final = "the node is starting and has not connected to its network yet: see its log for progress"
REQUEST_S: Final = 10
"""The timeout for reading a request. Lucid's clients send it immediately."""


if TYPE_CHECKING:
    from typing_extensions import TypeVar as TypeVarWithDefault

    _Arguments = TypeVarWithDefault("_Arguments", bound=Mapping[str, object], default=Mapping[str, Any])
else:  # typing.TypeVar accepts a default only from Python 3.13 on
    _Arguments = TypeVar("_Arguments")
_Result = TypeVar("_Result", bound=Mapping[str, object])


class Request(Generic[_Arguments]):
    """One request: its arguments, the file descriptor sent with it, if any, and a callback to report progress."""

    def __init__(
        self, args: _Arguments, fd: int | None, progress: Callable[[Mapping[str, object]], Awaitable[None]]
    ) -> None:
        self.args = args
        self.fd = fd
        self.progress = progress

    def text(self, name: str, default: str | None = None) -> str:
        """Return a string argument. Raises UsageError if it is missing or has another type."""
        value = self.args.get(name, default)
        if not isinstance(value, str):
            raise UsageError(f"the argument {name} must be a string")
        return value

    def take_fd(self) -> int:
        """Take over the request's file descriptor, which the caller must close. Raises UsageError if there is none."""
        if self.fd is None:
            raise UsageError("this call requires a file descriptor, but none was sent")
        fd = self.fd
        self.fd = None
        return fd


Handler = Callable[[Request], Awaitable[Mapping[str, object]]]
"""A function that returns the result of a request, or raises CommandError."""

Page = Callable[[], Awaitable[str]]
"""A function that returns the text of an HTTP page."""


class ControlServer:
    """The control socket and its handlers, which the daemon's components register.

    An unexpected exception in a handler or page fails only that request. It is logged and counted.
    """

    def __init__(self, home: Path, log: EventLog | None = None, folder: Path | None = None) -> None:
        """Create the server. `folder` overrides the socket's path, which defaults to the daemon's control socket."""
        self.home = home
        self.path = folder or Home(home).control
        self.serving = ConnectionServer(log or EventLog(), CONNECTIONS_MAX)
        self.calls: dict[str, Handler] = {}
        self.pages: dict[str, Page] = {}
        self.starting = False
        """Whether the daemon is starting. If so, only calls that need nothing but the data directory are served."""
        self._early = set[str]()

    def register(
        self, call: DaemonCall[_Arguments, _Result], handler: Callable[[Request[_Arguments]], Awaitable[_Result]]
    ) -> None:
        """Register the handler of a declared call. It only receives arguments of the declared types."""

        @wraps(handler)
        async def checked(request: Request[Any]) -> _Result:
            check_arguments(call.arguments, request.args)
            return await handler(request)

        self.add(call.name, checked, early=call.early)

    def add(self, name: str, call: Handler, *, early: bool = False) -> None:
        """Register a handler that has no declaration and checks its own arguments, under a unique name.

        An `early` handler is also served while the daemon is starting.
        """
        if name in self.calls:
            raise ValueError(f"{name} is already registered")
        self.calls[name] = call
        self._early |= {name} if early else set()

    def add_page(self, path: str, page: Page) -> None:
        """Register a text page for HTTP clients under a unique path."""
        if path in self.pages:
            raise ValueError(f"{path} is already registered")
        self.pages[path] = page

    async def serve(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Serve requests until cancelled.

        The caller holds the lock on the socket's directory, so an existing socket is stale and is replaced.
        """
        path = self.path
        with trio.socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as listener:
            if path.exists() and stat.S_ISSOCK(path.lstat().st_mode):
                path.unlink()
            # The file takes the socket's mode. A umask would also apply to what other tasks create meanwhile.
            os.fchmod(listener.fileno(), 0o600)
            with short_socket_path(path) as name:
                await listener.bind(name)
            listener.listen(CONNECTIONS_MAX)
            try:
                await self.serving.run(trio.SocketListener(listener), self._serve_connection, task_status=task_status)
            finally:
                path.unlink(missing_ok=True)

    async def _serve_connection(self, stream: trio.SocketStream) -> None:
        with suppress(OSError, ValueError):  # the client disconnected or sent malformed data
            pid, uid, _ = struct.unpack("3i", stream.socket.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12))
            if uid in {0, os.geteuid()}:
                await self._handle_request(stream.socket, is_guest=is_guest_process(pid))

    async def _handle_request(self, connection: trio.socket.SocketType, *, is_guest: bool) -> None:
        async def progress(data: Mapping[str, object]) -> None:
            with suppress(*HANG_UPS):  # the call is about to be cancelled, and must not take this for its own failure
                await _send(connection, _encode_line({"progress": data}))

        line = b""
        fd = None
        with trio.move_on_after(REQUEST_S):
            line, fd = await _read_request(connection)
        try:
            if is_guest:
                await _send(connection, _encode_line(CheckFailedError(FROM_GUEST).to_json()))
                return
            if line.startswith(b"GET "):
                await _send(connection, await self._http_response(line))
                return
            try:
                call, request = self._parse(line, fd, progress)
            except CommandError as error:
                starting = {"starting": True} if isinstance(error, DaemonStartingError) else {}
                await _send(connection, _encode_line(error.to_json() | starting))
                return
            fd = None
            async with trio.open_nursery() as nursery:
                nursery.start_soon(_cancel_on_disconnect, connection, nursery.cancel_scope)
                await _send(connection, await self._run_handler(call, request))
                nursery.cancel_scope.cancel()
        finally:
            if fd is not None:
                os.close(fd)

    async def _http_response(self, line: bytes) -> bytes:
        path = line.split(b" ")[1].strip().decode("ascii", "replace")
        page = self.pages.get(path)
        try:
            if self.starting:
                status = "503 Service Unavailable"
                body = f"{STARTING}\n".encode()
            else:
                text = f"this daemon has no page {path[:40]!r}\n" if page is None else await page()
                status = "404 Not Found" if page is None else "200 OK"
                body = text.encode()
        except Exception as error:
            status = "500 Internal Server Error"
            body = f"{self.serving.report_failure(path, error)}\n".encode()
        head = f"HTTP/1.1 {status}\r\nContent-Type: text/plain; version=0.0.4; charset=utf-8\r\n"
        return f"{head}Content-Length: {len(body)}\r\nConnection: close\r\n\r\n".encode() + body

    async def _run_handler(self, call: Handler, request: Request) -> bytes:
        """Run a handler and return the response line. A result that cannot be encoded as JSON fails the call."""
        try:
            return _encode_line({"result": await call(request)})
        except CommandError as error:
            not_found = {"not_found": True} if isinstance(error, NotFoundError) else {}
            return _encode_line(error.to_json() | not_found)
        except trio.ClosedResourceError:
            stopping = UnavailableError("the daemon is stopping: try again when it is running")
            return _encode_line(stopping.to_json())
        except Exception as error:
            failure = UnavailableError(self.serving.report_failure(getattr(call, "__name__", "a call"), error))
            failure.__cause__ = error
            return _encode_line(failure.to_json())
        finally:
            if request.fd is not None:
                os.close(request.fd)

    def _parse(
        self, line: bytes, fd: int | None, progress: Callable[[Mapping[str, object]], Awaitable[None]]
    ) -> tuple[Handler, Request]:
        if len(line) > REQUEST_BYTES_MAX:
            raise UsageError(
                f"a request to the daemon is limited to {REQUEST_BYTES_MAX >> 20} MiB: split it into several"
            )
        try:
            asked = json.loads(line)
        except ValueError:
            raise UsageError("a request must be one line of JSON") from None
        if not isinstance(asked, dict) or not isinstance(args := asked.get("args", {}), dict):
            raise UsageError("a request must be a JSON object with `call` and `args`")
        call = self.calls.get(str(asked.get("call")))
        if call is None:
            raise UsageError(
                f"this daemon has no call {str(asked.get('call'))[:40]!r}: it may be older than the command"
            )
        if self.starting and asked["call"] not in self._early:
            raise DaemonStartingError(STARTING)
        return call, Request(args, fd, progress)


async def _read_request(connection: trio.socket.SocketType) -> tuple[bytes, int | None]:
    """Read the request line and the file descriptor sent with it."""
    data = bytearray()
    part = b""
    fds = list[int]()
    try:
        while b"\n" not in part:
            part, ancillary, _, _ = await connection.recvmsg(READ_BYTES, socket.CMSG_SPACE(4 * 4))
            for level, kind, raw in ancillary:
                if level == socket.SOL_SOCKET and kind == socket.SCM_RIGHTS:
                    fds += struct.unpack(f"{len(raw) // 4}i", raw[: len(raw) // 4 * 4])
            data += part
            if not part or len(data) > REQUEST_BYTES_MAX:
                break
        return bytes(data.partition(b"\n")[0]), fds.pop(0) if fds else None
    finally:
        for fd in fds:
            os.close(fd)


def _encode_line(data: Mapping[str, object]) -> bytes:
    return json.dumps(data, default=_encode_bytes, ensure_ascii=False).encode() + b"\n"


async def _send(connection: trio.socket.SocketType, data: bytes) -> None:
    view = memoryview(data)
    while view:
        view = view[await connection.send(view) :]


def _encode_bytes(value: object) -> str:
    if isinstance(value, (bytes, memoryview)):
        return bytes(value).hex()
    raise TypeError(f"{type(value).__name__} cannot be encoded as JSON")


async def _cancel_on_disconnect(connection: trio.socket.SocketType, scope: trio.CancelScope) -> None:
    """Cancel the call when its client disconnects."""
    with suppress(OSError):
        while await connection.recv(1):
            pass
    scope.cancel()
