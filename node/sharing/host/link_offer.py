"""Hands a session's link to an owner who has neither a terminal nor the web UI open: on the clipboard."""

from contextlib import closing, suppress
from typing import Final

import trio

from node.sharing.clipboards.clipboard import Clipboard
from node.sharing.clipboards.portal_clipboard import PortalClipboard
from node.sharing.clipboards.x11_clipboard import X11Clipboard
from node.sharing.host.host_commands import HostCommand, HostCommandHandler
from node.sharing.links.link import read_link
from node.tor.reachability import AddressState
from pipeline.sources.x11.display import NoDisplayError

COPIED: Final = "The link is copied. Paste it into a message to your guest (Ctrl+V), who opens it in Tor Browser."
NO_CLIPBOARD: Final = "To copy the link, choose Lucid in the application menu, and then “Sharing”."
CONNECTING: Final = "Connecting to Tor. The link works once this line has gone."
UNPROTECTED: Final = (
    "Your keys have no passphrase: anyone who can read your files can use them and play the recording. "
    "To set one, run “lucid-node keys change-passphrase”."
)


class LinkOffer:
    """The link on the owner's clipboard, and what the indicator says about it while nobody is connected."""

    def __init__(self, orders: HostCommandHandler, display: str, *, has_passphrase: bool) -> None:
        self._orders = orders
        self._shared = orders.desktop
        self._display = display
        self._has_passphrase = has_passphrase
        self._clipboard: Clipboard | None = None
        self._link = ""
        self._copies = -1
        """The clipboard's count of other programs' copies when the link was put on it."""

    async def run(self, link: str) -> None:
        """Copy the session's first link, and keep it available for pasting until cancelled."""
        self._link = link
        if not isinstance(self._shared.clipboard, PortalClipboard):
            self._clipboard = self._shared.clipboard
            await self.copy()
            return
        # The portal's clipboard depends on a consent that the owner may have left out. Xwayland's does not.
        with (
            suppress(NoDisplayError),
            closing(await trio.to_thread.run_sync(X11Clipboard, self._display)) as self._clipboard,
        ):
            await self.copy()
            await self._clipboard.watch(lambda: False, lambda _text: None, changed=self._shared.send_status)

    async def copy(self) -> None:
        """Put a link that still works on the clipboard. While a guest is connected, the guest could have asked."""
        if self._clipboard is None or self._shared.connections:
            return
        if not self._is_unused():
            self._link = (await self._orders.execute(HostCommand("invite")))["invitation"]
        await self._clipboard.put(self._link)
        self._copies = self._clipboard.copies
        self._shared.send_status()

    def describe(self) -> tuple[tuple[str, ...], str]:
        """Return the indicator's notices, and the label of its button that copies a link."""
        if not self._link or self._shared.connections:
            return (), ""
        if self._clipboard is None:
            state, label = NO_CLIPBOARD, ""
        elif not self._is_unused():
            state, label = "", "Copy a new link"
        elif self._clipboard.copies == self._copies:
            state, label = COPIED, "Copy the link again"
        else:
            state, label = "", "Copy the link"
        reachability = self._shared.reachability
        is_connecting = reachability is not None and reachability.state is AddressState.CONNECTING
        notices = state, CONNECTING * is_connecting, UNPROTECTED * (not self._has_passphrase)
        return tuple(filter(None, notices)), label

    def _is_unused(self) -> bool:
        return read_link(self._link).secret in self._shared.guest_list.unused(self._shared.now())
