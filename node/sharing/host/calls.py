"""Declarations of the calls that a shared session serves on its own socket, and of one that it makes."""

from typing import Final, NotRequired, TypedDict

from node.control.declaration import DaemonCall, NoFields, Time
from node.sharing.calls import ChatLine, DeskArguments, DeskResult, DesktopRow

DESCRIBE: Final = DaemonCall("desk", NoFields, DesktopRow, "Describe the desktop and its guests.")
OBEY: Final = DaemonCall("obey", DeskArguments, DeskResult, "Execute a command of the owner.")
FILM: Final = DaemonCall(
    "film",
    NoFields,
    NoFields,
    "Stream the video until the caller disconnects.",
    details="Each progress report has `data`: messages of the sharing protocol, in base64.",
)


class InvitationText(TypedDict):
    """A link or an invitation that can still be used."""

    invitation: str
    link: NotRequired[str]
    """The same text, if it is a link."""
    watches: bool
    expires: Time


class InvitationTexts(TypedDict):
    """The result of `invitations`."""

    invitations: list[InvitationText]


INVITATIONS: Final = DaemonCall("invitations", NoFields, InvitationTexts, "List the unused links or invitations.")
"""Whoever reads a link can use it, so the daemon does not relay this call."""


class ChatLines(TypedDict):
    """The result of `chat`."""

    lines: list[ChatLine]


CHAT: Final = DaemonCall("chat", NoFields, ChatLines, "List the recent lines of the chat.")
"""It is content of the recording, which those who may list the desktops need not be allowed to read."""

ATTEND: Final = DaemonCall("attend", NoFields, NoFields, "Note that the web UI shows the owner the guests' questions.")


class DeviceOffer(TypedDict):
    """The arguments of `device`."""

    node: str
    link: str
    password: str
    until: Time


DEVICE: Final = DaemonCall("device", DeviceOffer, NoFields, "Show a connected guest, and nobody else, a device link.")


class _WebAddress(TypedDict):
    address: str | None


class _Addresses(TypedDict):
    addresses: list[str]
    web: NotRequired[_WebAddress | None]


ADDRESSES: Final = DaemonCall("status", NoFields, _Addresses, "Get the addresses of the daemon and its web UI.")
"""The part of `status` that invitations need. The whole call is declared in a higher layer."""
