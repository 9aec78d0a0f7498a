"""Keeps a shared desktop in step with what the owner has allowed in the portal's dialog.

GNOME's switch for remote interaction is off by default. The clipboard has a switch of its own.
"""

from collections.abc import Callable, Collection
from typing import Final

import trio

from node.sharing.clipboards.portal_clipboard import PortalClipboard
from node.sharing.host.desktop import SharedDesktop
from pipeline.proofs.rights import Right
from pipeline.sources.portal.dialog import InputDevices
from pipeline.sources.portal.session import PortalSession

WITHHELD: Final = "the owner has not allowed remote interaction in the desktop's dialog"
CLIPBOARD_WITHHELD: Final = "the owner has not allowed clipboard access in the desktop's dialog"


class PortalConsent:
    """Connects the owner's consent in a portal session with the rights of a shared desktop."""

    def __init__(
        self, portal: PortalSession, desktop: SharedDesktop, seen: trio.Event, say: Callable[[str], None]
    ) -> None:
        """`seen` is set by the first frame. No dialog is shown before it, so the video does not start with a gap."""
        self._seen = seen
        self._portal = portal
        self._desktop = desktop
        self._say = say
        self._wanted = set[Right]()
        self._is_asking = False
        """Whether the dialog was shown again, and its outcome has not been reported."""

    def ask_if_needed(self, rights: Collection[Right]) -> None:
        """Show the desktop's dialog again if the consent leaves out one of these newly allowed rights."""
        self._wanted.update(rights)
        self._update()

    async def follow(self) -> None:
        """Tell guests which monitors are shared, and which rights the consent leaves out, until cancelled."""
        await self._seen.wait()
        while True:
            changed = self._portal.changed
            self._desktop.refresh_monitors()
            self._update()
            await changed.wait()

    def _update(self) -> None:
        portal, desktop = self._portal, self._desktop
        devices = {Right.KEYBOARD: InputDevices.KEYBOARD, Right.MOUSE: InputDevices.POINTER}
        withheld = {right: WITHHELD for right, device in devices.items() if device not in portal.devices}
        if isinstance(desktop.clipboard, PortalClipboard) and not portal.has_clipboard:
            withheld |= dict.fromkeys((Right.PASTE, Right.COPY), CLIPBOARD_WITHHELD)
        withheld = {right: why for right, why in withheld.items() if right not in desktop.grants.refusals}
        if Right.PASTE in withheld and Right.PASTE not in desktop.grants.withheld:
            self._say("Your desktop withholds the clipboard: `allow paste` or `allow copy` shows its dialog again.")
        desktop.set_withheld(withheld)
        if portal.is_live and self._seen.is_set():
            if self._is_asking:
                self._conclude()
            wanted, self._wanted = self._wanted, set()
            if wanted & desktop.grants.in_use & desktop.grants.withheld.keys():
                self._say("Your desktop has to allow this too, and asks you again.")
                self._is_asking = True
                portal.ask_again()

    def _conclude(self) -> None:
        """Revoke the rights that the dialog has left out, so that guests can ask again, and report the outcome."""
        self._is_asking = False
        desktop = self._desktop
        refused = sorted(desktop.grants.in_use & desktop.grants.withheld.keys())
        for right in refused:
            desktop.allow(right, yes=False)
        outcome = (
            f"Revoked, because it was not allowed in your desktop's dialog: {', '.join(refused)}."
            if refused
            else "Your desktop has allowed it."
        )
        self._say(f"{outcome} Guests may use: {desktop.grants.describe()}.")
