"""Keeps a shared desktop in step with what the owner has allowed in the portal's dialog.

GNOME's switch for remote interaction is off by default. It covers the keyboard, the pointer and the clipboard.
"""

from collections.abc import Callable
from typing import Final

import trio

from node.sharing.desktop import SharedDesktop
from node.sharing.grants import INPUT
from node.sharing.permissions import COPY, KEYBOARD
from pipeline.sources.portal.session import PortalSession

WITHHELD: Final = "the owner has not allowed remote interaction in the desktop's dialog"


class PortalConsent:
    """Connects the owner's consent in a portal session with the rights of a shared desktop."""

    def __init__(
        self, portal: PortalSession, desktop: SharedDesktop, seen: trio.Event, say: Callable[[str], None]
    ) -> None:
        """`seen` is set by the first frame, before which an interruption would end the recording."""
        self._seen = seen
        self._portal = portal
        self._desktop = desktop
        self._say = say
        self._wants_input = False

    def ask_for_input(self) -> None:
        """Show the desktop's dialog again if guests have a right that the consent leaves out."""
        self._wants_input = bool(self._desktop.allowed & {*INPUT, COPY})
        self._update()

    async def follow(self) -> None:
        """Tell guests which monitors are shared, and whether the consent leaves out input, until cancelled."""
        await self._seen.wait()
        while True:
            changed = self._portal.changed
            self._desktop.refresh_monitors()
            self._update()
            await changed.wait()

    def _update(self) -> None:
        portal, desktop = self._portal, self._desktop
        is_withheld = not portal.devices and KEYBOARD not in desktop.grants.refusals
        desktop.set_withheld(WITHHELD if is_withheld else "")
        if self._wants_input and portal.is_live and self._seen.is_set():
            self._wants_input = False
            if is_withheld:
                self._say("Your desktop has to allow this too, and asks you again.")
                portal.ask_again()
