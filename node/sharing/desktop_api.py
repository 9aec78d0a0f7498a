"""The desktops that are shared at this home, for their owner's page and programs: each `share` answers on a socket of its own.

page ── `desks`, `desk` ──→ daemon ── a line each, as on the control socket ──→ journals/SESSION/owner
"""

import json
from base64 import b64decode
from collections.abc import AsyncGenerator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import trio

from consensus.ids import SessionId
from node.config import Home
from node.control.client import short_name
from node.control.server import Control, Request
from node.exits import CODES, CommandError, UnavailableError, UsageError
from node.sessions.id_prefix import begun_by, is_beginning
from node.sharing.protocol import OWNER, DeskMessages, Said
from pipeline.video.boxes import at, time_of

ANSWER_S: Final = 3.0
"""A desktop answers at once, unless its program was stopped."""
FRAME_BYTES_MAX: Final = 16 << 20
OVER: Final = "this desktop is not shared any more: `lucid-node share` begins a new session"


class SharedDesks:
    """Asks them."""

    def __init__(self, home: Home) -> None:
        self._home = home

    def offer(self, control: Control) -> None:
        """Add the calls to the table."""
        control.add("desks", self._all, early=True)
        control.add("desk", self._tell, early=True)

    async def _all(self, _request: Request) -> Mapping[str, Any]:
        """How each is now, the newest first."""
        found = list[dict[str, Any]]()

        async def look(place: Path) -> None:
            try:
                found.append(await _asked(place, "desk", {}) | {"answers": True})
            except UsageError:  # it ends just now
                pass
            except CommandError:
                found.append({"session": place.parent.name, "since": 0, "answers": False})

        async with trio.open_nursery() as nursery:
            for place in self._places():
                nursery.start_soon(look, place)
        return {"desks": sorted(found, key=lambda one: (-one["since"], one["session"]))}

    async def _tell(self, request: Request) -> Mapping[str, Any]:
        """Have one do what its owner would type there; an invitation, if that was to be made."""
        session = request.text("session").strip().lower()
        if not is_beginning(session):
            raise UsageError("a session is named by its id, or the beginning of it")
        shared = {SessionId(bytes.fromhex(place.parent.name)): place for place in self._places()}
        if not any(one.hex().startswith(session) for one in shared):
            raise UsageError(OVER)
        return await _asked(shared[begun_by(session, shared)], "obey", request.args)

    def _places(self) -> list[Path]:
        return [folder / OWNER for folder in self._home.journal_folders() if (folder / OWNER).exists()]


async def film(home: Home, session: str) -> AsyncGenerator[bytes, None]:
    """A shared desktop as it is recorded, from now on: MP4 that begins at 0, and has no end but that of the session."""
    began = 0
    place = home.journals(SessionId(bytes.fromhex(session))) / OWNER
    with suppress(OSError, trio.BrokenResourceError):  # it is over
        with short_name(place) as path:
            stream = await trio.open_unix_socket(path)
        async with stream:
            await stream.send_all(b'{"call": "film"}\n')
            lines = bytearray()

            async def receive(_most: int) -> bytes:
                while b"\n" not in lines:
                    if not (part := await stream.receive_some()):
                        return b""
                    lines.extend(part)
                line, _, rest = bytes(lines).partition(b"\n")
                lines[:] = rest
                return b64decode(json.loads(line).get("progress", {}).get("data", ""))

            async for kind, content in DeskMessages(receive, FRAME_BYTES_MAX):
                if kind is Said.EPOCH:
                    yield content
                elif kind is Said.FRAME:
                    frame = content[4:]
                    began = began or time_of(frame)
                    yield at(frame, time_of(frame) - began)


async def _asked(place: Path, call: str, args: Mapping[str, Any]) -> dict[str, Any]:
    """What the process of one answers; raises Usage where there is none any more, and whatever it ends with."""
    answer = b""
    with trio.move_on_after(ANSWER_S) as patience:
        try:
            with short_name(place) as path:
                stream = await trio.open_unix_socket(path)
            async with stream:
                await stream.send_all(json.dumps({"call": call, "args": dict(args)}).encode() + b"\n")
                async for part in stream:
                    answer += part
        except (OSError, trio.BrokenResourceError) as error:
            raise UsageError(OVER) from error
    if patience.cancelled_caught:
        raise UnavailableError(
            "the program that shares this desktop does not answer: if Ctrl-Z stopped it, type fg there"
        )
    if not answer:
        raise UsageError(OVER)
    said = json.loads(answer)
    if "error" in said:
        raise CODES.get(said["code"], UnavailableError)(said["error"])
    result: dict[str, Any] = said["result"]
    return result
