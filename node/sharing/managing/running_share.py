"""Control of one running `share` process from another process, through its socket. No daemon is involved."""

from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final, Self

import trio

from node.control.declaration import NoFields
from node.exits import NotFoundError, UnavailableError, UsageError
from node.home.data_directory import Home
from node.sessions.recording.journal_lock import is_recording
from node.sharing.calls import DeskArguments, DeskResult, DesktopRow
from node.sharing.host.calls import DESCRIBE, DEVICE, INVITATIONS, OBEY, DeviceOffer, InvitationText
from node.sharing.managing.desktop_api import call_desktop, find_owner_socket, owner_sockets
from pipeline.proofs.rights import CONTROL

SEALING_S: Final = 120.0
POLL_S: Final = 0.1


@dataclass(frozen=True, slots=True)
class RunningShare:
    """A session that is being shared. Every method raises CommandError."""

    socket: Path

    @classmethod
    async def find(cls, home: Home, session: str | None) -> Self:
        """Return the session with this ID prefix, or else the only one."""
        home.check()
        if session is not None:
            absent = f"no session that starts with {session} is being shared: `lucid-node shares` lists them"
            return cls(find_owner_socket(home, session, absent))
        running = [path for path in owner_sockets(home) if is_recording(path.parent)]
        if not running:
            raise NotFoundError("no desktop is being shared: to share one, run `lucid-node share`")
        if len(running) > 1:
            choices = " or ".join(f"--session {path.parent.name[:12]}" for path in running)
            raise UsageError(f"{len(running)} desktops are being shared: add {choices}")
        return cls(running[0])

    @property
    def session(self) -> str:
        """The session's ID."""
        return self.socket.parent.name

    async def describe(self) -> DesktopRow:
        """Return the state of the desktop and its guests."""
        return await call_desktop(self.socket, DESCRIBE, NoFields())

    async def has_guest_in_control(self) -> bool:
        """Return whether a guest could type or click, if only after reconnecting."""
        row = await self.describe()
        guests = row.get("guest_list")
        if guests is None:  # the process was started before an update
            return not CONTROL.isdisjoint(row["allowed"])
        return any(guest["state"] != "ended" and not CONTROL.isdisjoint(guest["rights"]) for guest in guests)

    async def invitations(self) -> list[InvitationText]:
        """Return the links or invitations that can still be used."""
        return (await call_desktop(self.socket, INVITATIONS, NoFields()))["invitations"]

    async def execute(self, command: DeskArguments) -> DeskResult:
        """Execute a command of the owner. The caller writes it to the administrative log."""
        return await call_desktop(self.socket, OBEY, command)

    async def offer_device(self, offer: DeviceOffer) -> None:
        """Show a connected guest the link with which they can return unattended."""
        await call_desktop(self.socket, DEVICE, offer)

    async def stop(self) -> None:
        """End the session, and wait until it is sealed."""
        with suppress(UsageError):  # it is ending already
            await self.execute({"session": self.session, "do": "stop"})
        with trio.move_on_after(SEALING_S):
            while is_recording(self.socket.parent):  # noqa: ASYNC110 - another process holds the lock
                await trio.sleep(POLL_S)
            return
        raise UnavailableError("the session is still being sealed: `lucid-node sessions` shows when it is done")
