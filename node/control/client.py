"""The blocking client of the control socket. It does not use trio.

A call may take any amount of time, but while the daemon sends nothing it must still respond to a probe on a second
connection. This detects a stopped or hung process, whose sockets accept data that is never read.

Source: docs/reference/commands.md.
"""

import array
import json
import os
import select
import signal
import socket
import struct
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any, Final, TypeVar, overload

from node.control.declaration import DaemonCall
from node.exits import CheckFailedError, CommandError, NotFoundError, UnavailableError, error_from_json
from node.files.file_lock import is_in_use
from node.home.data_directory import Home
from node.text.console import shell_word
from pipeline.linux_calls import memfd_create, pidfd_open, pidfd_send_signal

_Arguments = TypeVar("_Arguments", bound=Mapping[str, object])
_Result = TypeVar("_Result", bound=Mapping[str, object])

PATH_BYTES_MAX: Final = 107
"""The maximum length of a Unix socket path on Linux."""


FROM_GUEST: Final = "a program on a fresh desktop cannot control Lucid: run this command outside the shared desktop"
PATIENCE_S: Final = 10.0
"""The time after which a silent daemon counts as busy or frozen: half for the request, half for the probe. A healthy
daemon responds within milliseconds; the margin is for busy machines.
"""


class NoDaemonError(UnavailableError):
    """No daemon is running for this data directory."""


class NotListeningError(NoDaemonError):
    """The node's process is running, but has no daemon at the moment."""


class DaemonUnresponsiveError(UnavailableError):
    """A daemon holds the data directory but does not respond to any request."""


class DaemonBusyError(DaemonUnresponsiveError):
    """The daemon has not responded, but it is working, or waiting for a CPU or the disk."""


class DaemonStartingError(UnavailableError):
    """The daemon is running but has not connected to its network yet."""


@contextmanager
def reachable(home: Path) -> Iterator[str]:
    """Yield a path to the control socket that fits into a socket address, however long the directory's path is."""
    with short_socket_path(Home(home).control) as name:
        yield name


@contextmanager
def short_socket_path(fallback: Path) -> Iterator[str]:
    """Yield a path to any Unix socket that fits into a socket address."""
    path = str(fallback)
    if len(os.fsencode(path)) <= PATH_BYTES_MAX:
        yield path
        return
    folder = os.open(fallback.parent, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        yield f"/proc/self/fd/{folder}/{fallback.name}"
    finally:
        os.close(folder)


def connect(home: Path, patience_s: float | None = None) -> socket.socket:
    """Connect to the daemon of a data directory.

    Raises NoDaemonError, UnavailableError, or TimeoutError if the daemon's connection backlog stays full.
    """
    sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    if patience_s is not None:
        seconds = int(patience_s)
        limit = struct.pack("ll", seconds, int((patience_s - seconds) * 1_000_000) or 1)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_SNDTIMEO, limit)
    try:
        with reachable(home) as path:
            sock.connect(path)
    except (FileNotFoundError, ConnectionRefusedError, NotADirectoryError):
        sock.close()
        if has_process(home):
            raise NotListeningError(
                f"the node of {home} is starting, which may include a repair or installing a checkpoint: "
                "try again shortly, or see its log"
            ) from None
        raise NoDaemonError(f"no daemon is running for {home}: {start_hint(Home(home))}") from None
    except PermissionError as error:
        sock.close()
        if os.access(Home(home).control, os.W_OK):  # so a sandbox has refused it
            raise CheckFailedError(FROM_GUEST) from error
        raise UnavailableError(
            f"{Home(home).control} belongs to another user: run this command as that user"
        ) from error
    except BlockingIOError as error:
        sock.close()
        raise TimeoutError("the daemon is not accepting connections") from error
    return sock


def has_process(home: Path) -> bool:
    """Return whether `run` is using this data directory, even if it does not listen. Releases up to 0.4.0 never say."""
    return is_in_use(Home(home).store / "crash")


def answers(home: Path) -> bool:
    """Return whether a daemon is running for this data directory."""
    try:
        connect(home, PATIENCE_S).close()
    except NoDaemonError:
        return False
    except TimeoutError:
        return True
    return True


def peer_pid(sock: socket.socket) -> int:
    """Return the ID of the process at the other end of a connection."""
    pid: int = struct.unpack("3i", sock.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12))[0]
    return pid


def stop_daemon(home: Path, wait_s: float = 0) -> bool:
    """Send SIGTERM to the daemon, and return whether one was running. Raises UnavailableError.

    With `wait_s`, also wait that long for it to exit.
    """
    try:
        with connect(home, PATIENCE_S) as sock:
            pid = peer_pid(sock)
        process = pidfd_open(pid)
        try:
            pidfd_send_signal(process, signal.SIGTERM)
            has_exited = bool(select.select([process], [], [], wait_s)[0])
        finally:
            os.close(process)
    except (NoDaemonError, ProcessLookupError):
        return False
    except TimeoutError as error:
        raise diagnose_silence(home) from error
    except OSError as error:  # a process in another PID namespace has the ID 0 here
        raise UnavailableError(
            f"the daemon of {home} runs in a container or as another user: stop it where it was started"
        ) from error
    if wait_s and not has_exited:
        raise diagnose_silence(home, pid)
    return True


@overload
def ask(  # noqa: D418
    home: Path,
    call: DaemonCall[_Arguments, _Result],
    args: _Arguments | None = None,
    *,
    progress: Callable[[dict[str, Any]], None] = ...,
    fd: int | None = None,
    patience_s: float | None = None,
) -> _Result:
    """Send a daemon call that is given by its declaration, and return its typed result."""


@overload
def ask(  # noqa: D418
    home: Path,
    call: str,
    args: Mapping[str, object] | None = None,
    *,
    progress: Callable[[dict[str, Any]], None] = ...,
    fd: int | None = None,
    patience_s: float | None = None,
) -> dict[str, Any]:
    """Send a daemon call that is given by its name, and return its untyped result."""


def ask(
    home: Path,
    call: str | DaemonCall[Any, Any],
    args: Mapping[str, object] | None = None,
    *,
    progress: Callable[[dict[str, Any]], None] = lambda _update: None,
    fd: int | None = None,
    patience_s: float | None = None,
) -> Any:
    """Send a call, given by its declaration or by its name, to the daemon and return its result.

    Raises NoDaemonError, DaemonUnresponsiveError, or the `CommandError` with which the call failed. With `patience_s`,
    raises TimeoutError after that many seconds of silence, even if the daemon is still working.
    """
    name = call if isinstance(call, str) else call.name
    quiet_s = PATIENCE_S / 2 if patience_s is None else patience_s
    try:
        sock = connect(home, quiet_s)
    except TimeoutError as error:
        if patience_s is not None:
            raise
        raise diagnose_silence(home) from error
    with sock, suppress(ConnectionError):
        sock.settimeout(quiet_s)
        is_awake = partial(_is_awake, home, quiet_s) if patience_s is None else lambda: False
        try:
            _send(sock, json.dumps({"call": name, "args": dict(args or {})}).encode() + b"\n", fd)
            for line in _read_lines(sock, is_awake):
                response = json.loads(line)
                if "result" in response:
                    return response["result"]
                if "error" in response:
                    raise _error_from(response)
                progress(response["progress"])
        except TimeoutError as error:
            if patience_s is not None:
                raise
            raise diagnose_silence(home, peer_pid(sock)) from error
    raise UnavailableError("the daemon closed the connection without responding: check its log and `lucid-node status`")


@contextmanager
def memory_file(data: bytes) -> Iterator[int]:
    """Yield the descriptor of an in-memory file that contains `data`, to be sent with a request."""
    with os.fdopen(memfd_create("lucid"), "w+b") as file:
        file.write(data)
        file.seek(0)
        yield file.fileno()


def _error_from(response: Mapping[str, Any]) -> Exception:
    if response.get("starting"):
        return error_from_json(response, DaemonStartingError)
    return error_from_json(response, NotFoundError if response.get("not_found") else None)


def diagnose_silence(home: Path, pid: int = 0, *, probe: bool = False) -> DaemonUnresponsiveError:
    """Return the error for a daemon that has not responded. With `probe`, first try another request. Blocks."""
    from pipeline.patience import is_busy  # it loads trio

    if (probe and _is_awake(home, PATIENCE_S / 10)) or is_busy(pid or _store_owner(home)):
        return DaemonBusyError(
            f"the daemon of {home} is working, but too busy to respond: try again shortly, and check the load on this "
            "machine and its disk; restart the daemon only if this lasts for an hour"
        )
    kill = f"`kill -KILL {pid}`" if pid else f"`kill -KILL $(head -c10 {shell_word(Home(home).store / 'owner')})`"
    return DaemonUnresponsiveError(
        f"the daemon of {home} is frozen and does not respond: run {kill}, then start it again"
    )


def _store_owner(home: Path) -> int:
    """Return the ID of the process that has the store open, or 0. A daemon with a full backlog cannot be asked."""
    try:
        return int((Home(home).store / "owner").read_bytes()[:10])
    except (OSError, ValueError):
        return 0


def _send(sock: socket.socket, request: bytes, fd: int | None) -> None:
    with suppress(BrokenPipeError, ConnectionResetError):  # the daemon may respond and disconnect before reading it all
        rights = [] if fd is None else [(socket.SOL_SOCKET, socket.SCM_RIGHTS, array.array("i", [fd]))]
        if rest := request[sock.sendmsg([request], rights) :]:
            sock.sendall(rest)


def _read_lines(sock: socket.socket, is_awake: Callable[[], bool]) -> Iterator[bytes]:
    """Yield the lines of the response. Raise TimeoutError if the daemon is silent and fails the probe.

    Lines have no size limit: some results list all sessions, and the daemon runs as the same user.
    """
    data = bytearray()
    while True:
        try:
            part = sock.recv(1 << 16)
        except TimeoutError:
            if is_awake():
                continue
            raise
        if not part:
            return
        *lines, rest = part.split(b"\n")
        for line in lines:
            yield bytes(data + line)
            data.clear()
        data += rest


def _is_awake(home: Path, within_s: float) -> bool:
    """Probe the daemon on a second connection. Every release rejects an unknown call immediately."""
    with suppress(NoDaemonError, CommandError):  # if the daemon just exited, the first connection reports it
        try:
            ask(home, "", patience_s=within_s)
        except TimeoutError:
            return False
    return True


def start_hint(home: Home) -> str:
    """Return the command that starts the daemon."""
    return "start it with `lucid-node run`" if home.network.exists() else "start it with `lucid-node run --standalone`"


# Names of earlier releases.
NoDaemon = NoDaemonError
