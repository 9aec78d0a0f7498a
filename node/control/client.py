"""Asking the daemon of a home, from a command; blocking, without trio.

A daemon may work on an answer for as long as it takes, but one that is silent has to answer another question meanwhile. A stopped
or stuck process answers none: its sockets take what is said to them, and nobody ever hears it.

Source: docs/commands.md.
"""

import array
import json
import os
import socket
import struct
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any, Final

from node.config import Home
from node.exits import CODES, CommandError, UnavailableError

PATH_BYTES_MAX: Final = 107
"""Of a unix socket's path, on Linux."""


PATIENCE_S: Final = 10.0
"""A daemon that works answers within milliseconds; one on a busy machine is not to be called frozen. Half of it is for the question
itself, half for another one."""


class NoDaemonError(UnavailableError):
    """No daemon serves this home."""


class DaemonUnresponsiveError(UnavailableError):
    """A daemon has the home, and answers nobody."""


class DaemonStartingError(UnavailableError):
    """The daemon has the home, and does not take part in the network yet."""


@contextmanager
def reachable(home: Path) -> Iterator[str]:
    """A name of the home's control socket that fits into a socket's address, however deep the home lies."""
    with short_name(Home(home).control) as name:
        yield name


@contextmanager
def short_name(place: Path) -> Iterator[str]:
    """The same of any socket."""
    path = str(place)
    if len(os.fsencode(path)) <= PATH_BYTES_MAX:
        yield path
        return
    folder = os.open(place.parent, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        yield f"/proc/self/fd/{folder}/{place.name}"
    finally:
        os.close(folder)


def connect(home: Path, patience_s: float | None = None) -> socket.socket:
    """A connection to the home's daemon; raises NoDaemon, Unavailable, TimeoutError where too many wait before us."""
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
        raise NoDaemonError(f"no daemon runs for {home}: {start_hint(Home(home))}") from None
    except PermissionError as error:
        sock.close()
        raise UnavailableError(
            f"{Home(home).control} belongs to another user: run this command as that user"
        ) from error
    except BlockingIOError as error:
        sock.close()
        raise TimeoutError("the daemon takes no more connections") from error
    return sock


def answers(home: Path) -> bool:
    """Whether a daemon serves this home."""
    try:
        connect(home, PATIENCE_S).close()
    except NoDaemonError:
        return False
    except TimeoutError:
        return True
    return True


def served_by(sock: socket.socket) -> int:
    """The process at the other end of a connection."""
    pid: int = struct.unpack("3i", sock.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12))[0]
    return pid


def ask(
    home: Path,
    call: str,
    args: Mapping[str, Any] | None = None,
    *,
    progress: Callable[[dict[str, Any]], None] = lambda _facts: None,
    fd: int | None = None,
    patience_s: float | None = None,
) -> dict[str, Any]:
    """What the daemon answers; raises NoDaemon, Frozen, and the `CommandError` that the call ended with.

    With `patience_s` TimeoutError after so many seconds of silence, whatever the daemon does meanwhile.
    """
    quiet_s = PATIENCE_S / 2 if patience_s is None else patience_s
    try:
        sock = connect(home, quiet_s)
    except TimeoutError as error:
        if patience_s is not None:
            raise
        raise _frozen(home, 0) from error
    with sock, suppress(ConnectionError):
        sock.settimeout(quiet_s)
        is_awake = partial(_is_awake, home, quiet_s) if patience_s is None else lambda: False
        try:
            _send(sock, json.dumps({"call": call, "args": dict(args or {})}).encode() + b"\n", fd)
            for line in _lines(sock, is_awake):
                said = json.loads(line)
                if "result" in said:
                    result: dict[str, Any] = said["result"]
                    return result
                if "error" in said:
                    raise DaemonStartingError(said["error"]) if said.get("starting") else _ended(said)
                progress(said["progress"])
        except TimeoutError as error:
            if patience_s is not None:
                raise
            raise _frozen(home, served_by(sock)) from error
    raise UnavailableError("the daemon went away before it answered: see its log, and `lucid-node status`")


@contextmanager
def in_memory(data: bytes) -> Iterator[int]:
    """An open file that holds these bytes, to be handed over with a question."""
    with os.fdopen(os.memfd_create("lucid"), "w+b") as file:
        file.write(data)
        file.seek(0)
        yield file.fileno()


def _ended(said: Mapping[str, Any]) -> Exception:
    return CODES.get(said["code"], UnavailableError)(said["error"])


def _frozen(home: Path, pid: int) -> DaemonUnresponsiveError:
    mend = f"`kill -KILL {pid or '$(head -c10 ' + str(Home(home).store / 'owner') + ')'}`"
    return DaemonUnresponsiveError(f"the daemon of {home} is frozen, it answers nobody: {mend}, and start it again")


def _send(sock: socket.socket, request: bytes, fd: int | None) -> None:
    with suppress(BrokenPipeError, ConnectionResetError):  # it may have answered, and hung up, before it was given all
        rights = [] if fd is None else [(socket.SOL_SOCKET, socket.SCM_RIGHTS, array.array("i", [fd]))]
        if rest := request[sock.sendmsg([request], rights) :]:
            sock.sendall(rest)


def _lines(sock: socket.socket, is_awake: Callable[[], bool]) -> Iterator[bytes]:
    """What the daemon says, line by line; raises TimeoutError when it is silent and not awake.

    A line has no size limit: some answers list all sessions, and the daemon runs as the same user.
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
    """Whether the daemon answers somebody else: to a call that there is not, every release says so at once."""
    with suppress(NoDaemonError, CommandError):  # one that has just ended is told by our own connection
        try:
            ask(home, "", patience_s=within_s)
        except TimeoutError:
            return False
    return True


def start_hint(home: Home) -> str:
    """Return the steps that start the daemon, which needs a network."""
    start = "start it with `lucid-node run`"
    return start if home.network.exists() else f"join a network with `lucid-node network join FILE`, then {start}"


# Names of earlier releases.
NoDaemon = NoDaemonError
