"""Local endpoints: a Unix socket or a loopback port, never an address through which packets could leave."""

import errno
import ipaddress
import math
import os
import re
import socket
from contextlib import suppress
from pathlib import Path
from typing import Final

import trio

from consensus.errors import LucidError
from node.exits import UnavailableError

Endpoint = Path | tuple[str, int]
"""A Unix socket path, or a literal loopback address and port. Host names are excluded because they need resolving."""

LOCAL_HOSTS: Final = frozenset({"127.0.0.1", "localhost", "[::1]"})
"""The names by which an HTTP client on this machine addresses a local server."""
PATH_BYTES_MAX: Final = 107
"""The longest path that fits in Linux's sun_path with its terminating NUL."""
_PLAIN_PATH: Final = re.compile(r"[A-Za-z0-9_./+@-]{1,90}")
"""A path that needs no quoting in tor's commands and settings, and leaves room for the name of a socket below it."""
_open_folders: Final = dict[tuple[int, int], int]()


class BadEndpointError(LucidError, ValueError):
    """The value is not a usable Unix socket path or loopback address."""


def check_endpoint(endpoint: Endpoint) -> Endpoint:
    """Return the endpoint unchanged. Raises BadEndpointError unless it is local and valid."""
    if isinstance(endpoint, Path):
        if len(bytes(endpoint)) > PATH_BYTES_MAX:
            raise BadEndpointError(
                f"{endpoint} is over {PATH_BYTES_MAX} bytes, which is too long for a socket: use a shorter path"
            )
        return endpoint
    host, port = endpoint
    try:
        local = ipaddress.ip_address(host).is_loopback
    except ValueError:
        local = False
    if not local or not 0 < port < 65536:
        raise BadEndpointError(
            f"{host}:{port} is not a loopback port: use 127.0.0.1 with a port from 1 to 65535, or a socket path"
        )
    return endpoint


def plain_path(path: Path) -> Path:
    """Return a short path without special characters to the same file. It is valid while this process runs.

    A socket's path has a length limit, and tor cannot be given one that contains a space, a comma or `#`.
    """
    path = path.absolute()
    if _PLAIN_PATH.fullmatch(str(path)) or not path.parent.is_dir():
        return path
    parent = path.parent.stat()
    if (key := (parent.st_dev, parent.st_ino)) not in _open_folders:
        _open_folders[key] = os.open(path.parent, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
    return Path(f"/proc/{os.getpid()}/fd/{_open_folders[key]}/{path.name}")


def parse_endpoint(text: str) -> Endpoint:
    """Parse `unix:/path`, `/path`, `127.0.0.1:port` or `[::1]:port`. Raises BadEndpointError."""
    if text.startswith(("unix:", "/")):
        return check_endpoint(Path(text.removeprefix("unix:")))
    host, _, port = text.rpartition(":")
    if not port.isascii() or not port.isdecimal():
        raise BadEndpointError(f"{text!r} is neither unix:/PATH nor ADDRESS:PORT")
    return check_endpoint((host.removeprefix("[").removesuffix("]"), int(port)))


def format_endpoint(endpoint: Endpoint) -> str:
    """Format an endpoint in tor's notation, which is also used in messages."""
    if isinstance(endpoint, Path):
        return f"unix:{endpoint}"
    host, port = endpoint
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


async def listen_on(endpoint: Endpoint, setting: str, backlog: int = 128) -> trio.SocketListener:
    """Listen on an endpoint, where port 0 selects a free port. Raises UnavailableError, which names `setting`."""
    if isinstance(endpoint, Path):
        listening = trio.socket.socket(socket.AF_UNIX)
    else:
        listening = trio.socket.socket(socket.AF_INET6 if ":" in endpoint[0] else socket.AF_INET)
        listening.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)  # after a restart the port is in TIME_WAIT
    try:
        await listening.bind(str(endpoint) if isinstance(endpoint, Path) else endpoint)
        listening.listen(backlog)
    except OSError as error:
        listening.close()
        other = "stop the program that uses it, or " if error.errno == errno.EADDRINUSE else ""
        raise UnavailableError(
            f"cannot listen on {format_endpoint(endpoint)} ({error.strerror or error}): {other}change {setting}"
        ) from error
    except BaseException:
        listening.close()
        raise
    return trio.SocketListener(listening)


async def connect(endpoint: Endpoint, deadline_s: float = math.inf) -> trio.SocketStream:
    """Connect to an endpoint without resolving any name. Raises OSError if nothing listens there or on timeout."""
    with trio.move_on_after(deadline_s):
        return await _connect(check_endpoint(endpoint))
    raise TimeoutError(errno.ETIMEDOUT, "connection timed out")


async def _connect(endpoint: Endpoint) -> trio.SocketStream:
    if isinstance(endpoint, Path):
        return await trio.open_unix_socket(endpoint)
    family = socket.AF_INET6 if ":" in endpoint[0] else socket.AF_INET
    connection = trio.socket.socket(family, socket.SOCK_STREAM)
    try:
        await connection.connect(endpoint)
    except BaseException:
        connection.close()
        raise
    return trio.SocketStream(connection)


async def is_listening(endpoint: Endpoint) -> bool:
    """Return whether a local endpoint accepts connections."""
    try:
        async with await connect(endpoint):
            return True
    except (OSError, BadEndpointError):
        return False


def acknowledge_now(stream: trio.abc.Stream) -> None:
    """Acknowledge what a TCP stream has received. The setting does not last, so call this after every read.

    tor leaves Nagle's algorithm on, so it holds a small message back until its previous one is acknowledged, which
    Linux delays by up to 40 ms. Source: tcp(7), TCP_QUICKACK.
    """
    if isinstance(stream, trio.SocketStream) and stream.socket.family != trio.socket.AF_UNIX:
        with suppress(OSError):  # another task has closed it
            stream.setsockopt(trio.socket.IPPROTO_TCP, trio.socket.TCP_QUICKACK, True)
