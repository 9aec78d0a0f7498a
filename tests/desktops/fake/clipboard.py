"""The fake portal's clipboard. Source: xdg-desktop-portal 1.20 (src/clipboard.c), and GNOME 48's behaviour."""

import itertools
import os
from contextlib import suppress
from functools import partial
from typing import BinaryIO

import trio

from tests.desktops.bus import PORTAL_PATH
from tests.desktops.fake.portal import PORTAL_FAILED, Portal, options_of
from tests.desktops.fake.session import Session
from tests.desktops.fake.shell import Selection
from tests.desktops.service import ACCESS_DENIED, FAILED, Call, CallError, Variants

_TRANSFER_TIMEOUT_S = 15
"""How long Mutter waits for the answer to SelectionTransfer."""


class Clipboard:
    def __init__(self, portal: Portal) -> None:
        self._portal, self._shell, self._serials = portal, portal.shell, itertools.count(1)
        self._transfers = dict[int, trio.MemorySendChannel[int | None]]()
        portal.describe("Clipboard", version=1)
        portal.offer("Clipboard.RequestClipboard", "oa{sv}", "", self._request)
        portal.offer("Clipboard.SetSelection", "oa{sv}", "", self._set)
        portal.offer("Clipboard.SelectionWrite", "ou", "h", self._write)
        portal.offer("Clipboard.SelectionWriteDone", "oub", "", self._write_done)
        portal.offer("Clipboard.SelectionRead", "os", "h", self._read, waits=True)
        portal.on_end.append(self._disown)
        self._shell.on.selection.append(self._announce)

    def _request(self, call: Call, handle: str, _options: Variants) -> None:
        session = self._portal.session_of(call, handle)
        if not session.is_remote_desktop:
            raise CallError(ACCESS_DENIED, "Invalid session type")
        if session.wants_clipboard or session.consent or self._portal.has_crashed:
            raise CallError(FAILED, "Invalid state")
        session.wants_clipboard = True

    def _enabled(self, call: Call, handle: str) -> Session:
        session = self._portal.session_of(call, handle)
        if not _is_enabled(session):
            raise CallError(
                ACCESS_DENIED, "Clipboard not enabled" if session.is_remote_desktop else "Invalid session type"
            )
        return session

    def _set(self, call: Call, handle: str, options: Variants) -> None:
        session = self._enabled(call, handle)
        if not (mime_types := options_of(options, mime_types="as").get("mime_types")):
            self._disown(session)
        elif not session.is_orphan:
            self._shell.select(Selection(mime_types, partial(self._transfer, session), session))

    def _disown(self, session: Session) -> None:
        if self._shell.selection and self._shell.selection.holder is session:
            self._shell.select(None)

    def _announce(self) -> None:
        selection = self._shell.selection
        for session in self._portal.sessions.values():
            if _is_enabled(session) and not session.is_orphan:
                about: Variants = {}
                if selection:  # the specification has a plain list
                    about["mime_types"] = ("(as)", (list(selection.mime_types),))
                    about["session_is_owner"] = ("b", selection.holder is session)
                self._emit(session, "SelectionOwnerChanged", "a{sv}", about)

    async def _transfer(self, session: Session, mime_type: str) -> bytes | None:
        serial = next(self._serials)
        self._transfers[serial], answers = trio.open_memory_channel[int | None](1)
        self._emit(session, "SelectionTransfer", "su", mime_type, serial)
        fd = None
        with trio.move_on_after(_TRANSFER_TIMEOUT_S):
            fd = await answers.receive()
        self._transfers.pop(serial, None)
        if fd is None:
            return None
        async with trio.lowlevel.FdStream(fd) as pipe:
            return b"".join([part async for part in pipe])

    def _write(self, call: Call, handle: str, serial: int) -> BinaryIO:
        self._enabled(call, handle)
        if serial not in self._transfers:
            raise CallError(
                PORTAL_FAILED, f"Failed to append fd: Transfer serial {serial} doesn't match any transfer request"
            )
        reading, writing = os.pipe2(os.O_NONBLOCK)
        self._transfers.pop(serial).send_nowait(reading)
        return call.close_afterwards(open(writing, "wb", buffering=0))

    def _write_done(self, call: Call, handle: str, serial: int, _success: bool) -> None:
        self._enabled(call, handle)
        if serial in self._transfers:
            self._transfers.pop(serial).send_nowait(None)

    async def _read(self, call: Call, handle: str, mime_type: str) -> BinaryIO:
        session, selection = self._enabled(call, handle), self._shell.selection
        if session.is_orphan:
            raise CallError(PORTAL_FAILED, "Failed to append fd: No such session")
        if selection is None or selection.holder is session:  # the back end does not survive an error from Mutter
            await self._portal.crash_backend()
            raise CallError(
                PORTAL_FAILED, "Failed to append fd: Message recipient disconnected from message bus without replying"
            )
        reading, writing = os.pipe2(os.O_NONBLOCK)

        async def fill() -> None:
            async with trio.lowlevel.FdStream(writing) as pipe:
                with suppress(trio.BrokenResourceError):
                    await pipe.send_all(await self._shell.paste(mime_type) or b"")

        call.afterwards.append(fill)
        return call.close_afterwards(open(reading, "rb", buffering=0))

    def _emit(self, session: Session, name: str, signature: str, *body: object) -> None:
        self._portal.relay(session, PORTAL_PATH, f"Clipboard.{name}", "o" + signature, session.handle, *body)


def _is_enabled(session: Session) -> bool:
    return session.wants_clipboard and session.consent is not None and session.consent.has_clipboard
