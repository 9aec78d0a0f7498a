"""The daemon's end of the control socket: reads one request, runs its call, writes what comes of it.

Who speaks HTTP gets pages instead of calls, so that `curl --unix-socket HOME/control http://lucid/metrics` and whatever else
scrapes Prometheus' text over a Unix socket need nothing of ours (RFC 9112; GET alone, one request a connection).
"""

import json
import os
import socket
import stat
import struct
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import trio

from node.config import Home
from node.control.client import DaemonStartingError, short_name
from node.exits import CommandError, UnavailableError, UsageError
from node.log import EventLog
from node.net.serving import Serving

REQUEST_BYTES_MAX: Final = 64 << 20
"""Holds the largest manifest that a recorder can make, in hex."""
READ_BYTES: Final = 1 << 16
CONNECTIONS_MAX: Final = 64
STARTING: Final = "the node is starting, and does not take part in its network yet: its log tells how far it is"
REQUEST_S: Final = 10
"""A client sends its line at once; who dawdles is no client of ours."""


class Request:
    """What a command asked; `progress` tells it something before the end, `fd` is a file that it handed over."""

    def __init__(
        self, args: Mapping[str, Any], fd: int | None, progress: Callable[[Mapping[str, Any]], Awaitable[None]]
    ) -> None:
        self.args, self.fd, self.progress = args, fd, progress

    def text(self, name: str, default: str | None = None) -> str:
        """A text among the arguments; raises Usage."""
        value = self.args.get(name, default)
        if not isinstance(value, str):
            raise UsageError(f"the argument {name} is a text")
        return value

    def take_fd(self) -> int:
        """The file that was handed over, whose closing is now the caller's; raises Usage."""
        if self.fd is None:
            raise UsageError("this call needs an open file, and none was handed over")
        fd, self.fd = self.fd, None
        return fd


Call = Callable[[Request], Awaitable[Mapping[str, Any]]]
"""Answers a request; raises Ended when it cannot."""

Page = Callable[[], Awaitable[str]]
"""The text of a page."""


class Control:
    """The socket and its table of calls; parts of the daemon add theirs before `serve`.

    A call or a page that fails in a way that its author did not foresee ends its own request: it is logged and counted.
    """

    def __init__(self, home: Path, log: EventLog | None = None, place: Path | None = None) -> None:
        """`place` is the socket's where that is not the home's own, of its daemon."""
        self.home, self.place = home, place or Home(home).control
        self.serving = Serving(log or EventLog(), CONNECTIONS_MAX)
        self.calls: dict[str, Call] = {}
        self.pages: dict[str, Page] = {}
        self.starting = False
        """While it is set, calls are answered that need the home alone, and no others."""
        self._early = set[str]()

    def add(self, name: str, call: Call, *, early: bool = False) -> None:
        """Offer a call, `early` if it needs the home alone; a name is offered once."""
        if name in self.calls:
            raise ValueError(f"{name} is offered already")
        self.calls[name] = call
        self._early |= {name} if early else set()

    def add_page(self, path: str, page: Page) -> None:
        """Offer a page of text to whoever asks in HTTP; a path is offered once."""
        if path in self.pages:
            raise ValueError(f"{path} is offered already")
        self.pages[path] = page

    async def serve(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Answer until cancelled. The caller holds the home, or its folder in it, so a socket that lies there is a dead process's."""
        path = self.place
        with trio.socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as listener:
            if path.exists() and stat.S_ISSOCK(path.lstat().st_mode):
                path.unlink()
            with short_name(path) as name:
                before = os.umask(0o177)
                try:
                    await listener.bind(name)
                finally:
                    os.umask(before)
            listener.listen(CONNECTIONS_MAX)
            try:
                await self.serving.run(trio.SocketListener(listener), self._answer, task_status=task_status)
            finally:
                path.unlink(missing_ok=True)

    async def _answer(self, stream: trio.SocketStream) -> None:
        with suppress(OSError, ValueError):  # it went away, or spoke nonsense
            if _is_ours(stream.socket):
                await self._talk(stream.socket)

    async def _talk(self, connection: trio.socket.SocketType) -> None:
        async def progress(facts: Mapping[str, Any]) -> None:
            await _send(connection, _line({"progress": facts}))

        line, fd = b"", None
        with trio.move_on_after(REQUEST_S):
            line, fd = await _request(connection)
        try:
            if line.startswith(b"GET "):
                await _send(connection, await self._reply(line))
                return
            try:
                call, request = self._parse(line, fd, progress)
            except CommandError as error:
                starting = {"starting": True} if isinstance(error, DaemonStartingError) else {}
                await _send(connection, _line({"error": str(error), "code": error.code, **starting}))
                return
            fd = None
            async with trio.open_nursery() as nursery:
                nursery.start_soon(_hung_up, connection, nursery.cancel_scope)
                await _send(connection, await self._outcome(call, request))
                nursery.cancel_scope.cancel()
        finally:
            if fd is not None:
                os.close(fd)

    async def _reply(self, line: bytes) -> bytes:
        path = line.split(b" ")[1].strip().decode("ascii", "replace")
        page = self.pages.get(path)
        try:
            if self.starting:
                status, body = "503 Service Unavailable", f"{STARTING}\n".encode()
            else:
                text = f"this daemon has no page {path[:40]!r}\n" if page is None else await page()
                status, body = "404 Not Found" if page is None else "200 OK", text.encode()
        except Exception as error:
            status, body = "500 Internal Server Error", f"{self.serving.failed(path, error)}\n".encode()
        head = f"HTTP/1.1 {status}\r\nContent-Type: text/plain; version=0.0.4; charset=utf-8\r\n"
        return f"{head}Content-Length: {len(body)}\r\nConnection: close\r\n\r\n".encode() + body

    async def _outcome(self, call: Call, request: Request) -> bytes:
        """The line that answers; also what cannot be spelled as JSON is a failure of the call."""
        try:
            return _line({"result": await call(request)})
        except CommandError as error:
            return _line({"error": str(error), "code": error.code})
        except trio.ClosedResourceError:
            stopping = UnavailableError("the daemon is stopping: ask again when it runs")
            return _line({"error": str(stopping), "code": stopping.code})
        except Exception as error:
            return _line(
                {
                    "error": self.serving.failed(getattr(call, "__name__", "a call"), error),
                    "code": UnavailableError.code,
                }
            )
        finally:
            if request.fd is not None:
                os.close(request.fd)

    def _parse(
        self, line: bytes, fd: int | None, progress: Callable[[Mapping[str, Any]], Awaitable[None]]
    ) -> tuple[Call, Request]:
        if len(line) > REQUEST_BYTES_MAX:
            raise UsageError(
                f"a request to the daemon is limited to {REQUEST_BYTES_MAX >> 20} MiB: split it into several"
            )
        try:
            asked = json.loads(line)
        except ValueError:
            raise UsageError("a request is one line of JSON") from None
        if not isinstance(asked, dict) or not isinstance(args := asked.get("args", {}), dict):
            raise UsageError("a request names a call and its args")
        call = self.calls.get(str(asked.get("call")))
        if call is None:
            raise UsageError(f"this daemon has no call {str(asked.get('call'))[:40]!r}: is it as new as the command?")
        if self.starting and asked["call"] not in self._early:
            raise DaemonStartingError(STARTING)
        return call, Request(args, fd, progress)


def _is_ours(connection: trio.socket.SocketType) -> bool:
    _, uid, _ = struct.unpack("3i", connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12))
    return uid in {0, os.geteuid()}


async def _request(connection: trio.socket.SocketType) -> tuple[bytes, int | None]:
    """The first line, and the file that came with it."""
    data, part, fds = bytearray(), b"", list[int]()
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


def _line(facts: Mapping[str, Any]) -> bytes:
    return json.dumps(facts, default=_hex, ensure_ascii=False).encode() + b"\n"


async def _send(connection: trio.socket.SocketType, data: bytes) -> None:
    view = memoryview(data)
    while view:
        view = view[await connection.send(view) :]


def _hex(value: object) -> str:
    if isinstance(value, (bytes, memoryview)):
        return bytes(value).hex()
    raise TypeError(f"{type(value).__name__} has no JSON form")


async def _hung_up(connection: trio.socket.SocketType, scope: trio.CancelScope) -> None:
    """End the call when its command has gone: nobody waits for it."""
    with suppress(OSError):
        while await connection.recv(1):
            pass
    scope.cancel()
