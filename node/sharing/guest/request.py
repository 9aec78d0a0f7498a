"""Which desktop to connect to, and how."""

import os
from dataclasses import dataclass, field

from node.exits import UsageError
from node.sharing.invitation import PREFIX, Invitation, read
from node.sharing.links.link import DeviceLink, Link, is_link, read_link
from node.sharing.reconnecting.agreements import SignedAgreement
from node.text.pasted_text import has_prefix


@dataclass(frozen=True, slots=True)
class GrantAccess:
    """A reconnect grant, with the phrase that the guest wrote down."""

    grant: SignedAgreement
    phrase: str = field(repr=False)


@dataclass(frozen=True, slots=True, kw_only=True)
class ConnectRequest:
    """The options of `lucid-node connect`, apart from the desktop."""

    name: str | None = None
    """The name that the owner sees, as unverified text."""
    rdp: bool = False
    """Whether to open a local port for an RDP client instead of serving the viewer."""
    browser: bool = False
    """Whether to open the viewer in a browser."""
    save: str | None = None
    """A new MP4 file for the frames that are shown, with the owner's signatures."""

    def check(self, target: Link | DeviceLink | Invitation | GrantAccess | None = None) -> None:
        """Raise UsageError if the options conflict with each other, or with the way to the desktop."""
        if self.save and self.rdp:
            raise UsageError("an RDP client does not receive the recorded frames: leave --save or --rdp out")
        if self.save and os.path.lexists(self.save):
            raise UsageError(f"{self.save} already exists: choose another name for --save")
        if self.rdp and isinstance(target, Link | DeviceLink):
            raise UsageError("an RDP client needs an invitation within a network: leave --rdp out to use the link")


def read_target(text: str) -> Link | DeviceLink | Invitation:
    """Parse a link or an invitation. Raises UsageError."""
    try:
        return read_link(text)
    except UsageError:
        if is_link(text) and not has_prefix(PREFIX, text):  # the message around an invitation may contain a URL
            raise
    return read(text)
