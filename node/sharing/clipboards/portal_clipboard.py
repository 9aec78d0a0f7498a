"""The clipboard of a portal session. Source: org.freedesktop.portal.Clipboard."""

from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any

import trio

from node.sharing.clipboards.clipboard import (
    MANAGER_S,
    PROGRAM_S,
    Clipboard,
    Copy,
    preferred_type,
    size_limit,
    with_aliases,
)
from pipeline.sources.portal.bus import PortalError
from pipeline.sources.portal.session import PortalSession


class PortalClipboard(Clipboard):
    """The clipboard of a portal session. It stays empty while the owner's consent does not include it."""

    def __init__(self, portal: PortalSession) -> None:
        super().__init__()
        self._portal = portal
        self._offered = dict[str, bytes]()
        self._owners = 0
        """The number of times that the selection has changed hands."""
        self._is_ours = trio.Event()
        # GNOME 48's back end crashes if the session reads its own selection, so a read must never overlap an offer.
        self._turn = trio.Lock()

    async def offer(self, what: Mapping[str, bytes]) -> bool:
        """Offer this content under all equivalent type names, and return whether the desktop accepted it."""
        async with self._turn:
            self._offered, self._is_ours, self._is_unfetched = with_aliases(what), trio.Event(), False
            try:
                with suppress(PortalError):
                    await self._call("SetSelection", "a{sv}", {"mime_types": ("as", list(self._offered))})
                    with trio.move_on_after(PROGRAM_S):  # the paste keystroke must not overtake this
                        await self._is_ours.wait()
                    await trio.sleep(MANAGER_S)
                    self._is_unfetched, self._is_empty = True, False
            finally:
                self._owners += not self._is_ours.is_set()
            return self._is_unfetched

    def close(self) -> None:
        """Forget the offered content. The selection itself ends with the portal session."""
        self._withdraw()

    def _withdraw(self) -> None:
        self._offered, self._is_empty = {}, True

    async def _serve(self, may_leave: Callable[[], bool], report: Callable[[list[Copy]], None]) -> None:
        with self._portal.signals("Clipboard") as signals:
            async with trio.open_nursery() as nursery:
                async for signal in signals:
                    if signal.member == "SelectionTransfer":
                        nursery.start_soon(self._give, signal.body[0], signal.body[1], self._is_unfetched)
                    elif signal.member == "SelectionOwnerChanged" and (kinds := self._note_owner(signal.body[0])):
                        self.copies += 1
                        self._is_unfetched = False
                        report([])
                        if may_leave() and (kind := preferred_type(kinds)):
                            nursery.start_soon(self._fetch, kind, self._owners, report)

    def _note_owner(self, options: Mapping[str, tuple[str, Any]]) -> list[str]:
        """Note a new owner of the selection, and return its types if a program has just copied."""
        self._owners += 1
        values = {name.replace("-", "_"): value for name, (_, value) in options.items()}  # Mutter spells with hyphens
        if values.get("session_is_owner"):
            self._is_ours.set()
            return []
        if not self._portal.is_live:  # a new desktop session announces what was copied before it
            return []
        listed = values.get("mime_types", [])
        kinds = list(listed[0] if isinstance(listed, tuple) else listed)  # GNOME wraps the list in a structure
        self._is_empty = not kinds
        return kinds

    async def _fetch(self, kind: str, owner: int, report: Callable[[list[Copy]], None]) -> None:
        """Read and report a program's selection, unless it has been replaced."""
        async with self._turn:
            if owner != self._owners:
                return
            data = bytearray()
            try:
                async with await self._open_pipe("SelectionRead", "s", kind) as pipe:
                    with trio.fail_after(PROGRAM_S):
                        while len(data) <= size_limit(kind) and (more := await pipe.receive_some()):
                            data += more
            except (PortalError, trio.BrokenResourceError, trio.TooSlowError):
                return
        report([(kind, bytes(data) if len(data) <= size_limit(kind) else None)])

    async def _give(self, kind: str, serial: int, is_paste: bool) -> None:
        """Send the offered content to a program that asks for it."""
        is_sent = False
        with suppress(PortalError):
            if (data := self._offered.get(kind)) is not None:
                async with await self._open_pipe("SelectionWrite", "u", serial) as pipe:
                    with trio.move_on_after(PROGRAM_S), suppress(trio.BrokenResourceError):
                        await pipe.send_all(data)
                        is_sent = True
            await self._call("SelectionWriteDone", "ub", serial, is_sent)
        self._is_unfetched &= not (is_paste and is_sent)

    async def _open_pipe(self, method: str, signature: str, argument: object) -> trio.lowlevel.FdStream:
        (descriptor,) = await self._call(method, signature, argument)
        return trio.lowlevel.FdStream(descriptor.to_raw_fd())

    async def _call(self, method: str, signature: str, *args: object) -> tuple[Any, ...]:
        if not self._portal.has_clipboard:
            raise PortalError("the owner's consent does not include the clipboard")
        return await self._portal.call("Clipboard", method, signature, *args)
