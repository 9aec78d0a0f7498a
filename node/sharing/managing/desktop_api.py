"""Handlers that let the web UI and API clients list and control the desktops shared from this data directory.

Each `share` process has its own socket, which uses the protocol of the control socket:

    web UI ── `desks`, `desk` ──→ daemon ──→ journals/SESSION/owner
"""

import json
import os
from base64 import b64decode
from collections.abc import AsyncGenerator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final, TypeVar

import trio

from consensus.ids import SessionId
from node.control.client import short_socket_path
from node.control.declaration import DaemonCall, NoFields
from node.control.server import ControlServer, Request
from node.exits import UnavailableError, UsageError, error_from_json
from node.home.data_directory import Home
from node.sessions.id_prefix import is_id_prefix, resolve_prefix
from node.sharing import calls
from node.sharing.calls import DeskArguments, DeskResult, DesktopList, DesktopRow
from node.sharing.host.calls import DESCRIBE, FILM, OBEY
from node.sharing.protocol import OWNER, SharingMessageKind, SharingMessageReader
from pipeline.video.boxes import time_of, with_time

_Arguments = TypeVar("_Arguments", bound=Mapping[str, object])
_Result = TypeVar("_Result", bound=Mapping[str, object])

ANSWER_S: Final = 3.0
"""The response timeout. A `share` process responds immediately unless it is suspended."""
FRAME_BYTES_MAX: Final = 16 << 20
OVER: Final = "this desktop is no longer shared: run `lucid-node share` to start a new session"


class DesktopApi:
    """The handlers that forward calls to the `share` processes."""

    def __init__(self, home: Home) -> None:
        self._home = home

    def register(self, control: ControlServer) -> None:
        """Register the daemon calls that list and control shared desktops."""
        control.register(calls.DESKS, self._all)
        control.register(calls.DESK, self._forward)

    async def _all(self, _request: Request[NoFields]) -> DesktopList:
        return {"desks": await list_desktops(self._home)}

    async def _forward(self, request: Request[DeskArguments]) -> DeskResult:
        """Forward an owner's command to a desktop. The result contains the invitation, if the command created one."""
        return await call_desktop(find_owner_socket(self._home, request.args["session"], OVER), OBEY, request.args)


async def list_desktops(home: Home) -> list[DesktopRow]:
    """Return the state of each shared desktop, newest first. Raises CheckFailedError if the caller is a guest."""
    rows = list[DesktopRow]()

    async def look(path: Path) -> None:
        try:
            rows.append({**await call_desktop(path, DESCRIBE, NoFields()), "answers": True})
        except UsageError:  # the session is just ending
            pass
        except UnavailableError:
            rows.append({"session": path.parent.name, "since": 0, "answers": False})

    async with trio.open_nursery() as nursery:
        for path in owner_sockets(home):
            nursery.start_soon(look, path)
    return sorted(rows, key=lambda row: (-row["since"], row["session"]))


def owner_sockets(home: Home) -> list[Path]:
    """Return the sockets of the shared desktops, including those that a killed process has left."""
    return [folder / OWNER for folder in home.journals.directories() if os.path.exists(folder / OWNER)]


def find_owner_socket(home: Home, session: str, absent: str) -> Path:
    """Return the socket of the session with this ID prefix. Raises UsageError, or NotFoundError with `absent`."""
    if not is_id_prefix(session := session.strip().lower()):
        raise UsageError("the session must be given by ID or ID prefix")
    shared = {SessionId(bytes.fromhex(path.parent.name)): path for path in owner_sockets(home)}
    return shared[resolve_prefix(session, shared, absent)]


async def stream_live_video(home: Home, session: str) -> AsyncGenerator[bytes, None]:
    """Stream a shared desktop's recording as MP4, from now until the session ends, with timestamps starting at 0."""
    began = 0
    socket_path = home.journals.of(SessionId(bytes.fromhex(session))) / OWNER
    with suppress(OSError, trio.BrokenResourceError):  # the session has ended
        with short_socket_path(socket_path) as path:
            stream = await trio.open_unix_socket(path)
        async with stream:
            await stream.send_all(json.dumps({"call": FILM.name}).encode() + b"\n")
            lines = bytearray()

            async def receive(_most: int) -> bytes:
                while b"\n" not in lines:
                    if not (part := await stream.receive_some()):
                        return b""
                    lines.extend(part)
                line, _, rest = bytes(lines).partition(b"\n")
                lines[:] = rest
                return b64decode(json.loads(line).get("progress", {}).get("data", ""))

            async for kind, content in SharingMessageReader(receive, FRAME_BYTES_MAX):
                if kind is SharingMessageKind.EPOCH:
                    yield content
                elif kind is SharingMessageKind.FRAME:
                    frame = content[4:]
                    began = began or time_of(frame)
                    yield with_time(frame, time_of(frame) - began)


async def call_desktop(socket_path: Path, call: DaemonCall[_Arguments, _Result], args: _Arguments) -> _Result:
    """Call a `share` process. Raise the call's error, or UsageError if the process has exited."""
    answer = b""
    with trio.move_on_after(ANSWER_S) as patience:
        try:
            with short_socket_path(socket_path) as path:
                stream = await trio.open_unix_socket(path)
            async with stream:
                await stream.send_all(json.dumps({"call": call.name, "args": dict(args)}).encode() + b"\n")
                async for part in stream:
                    answer += part
        except (OSError, trio.BrokenResourceError) as error:
            raise UsageError(OVER) from error
    if patience.cancelled_caught:
        raise UnavailableError(
            "the process that shares this desktop does not respond: if you suspended it with Ctrl-Z, "
            "type fg in its terminal"
        )
    if not answer:
        raise UsageError(OVER)
    response = json.loads(answer)
    if "error" in response:
        raise error_from_json(response)
    result: _Result = response["result"]
    return result
