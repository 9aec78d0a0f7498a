"""Declarations of the calls that a shared session serves to the daemon on its own socket, and of one that it makes."""

from typing import Final, NotRequired, TypedDict

from node.control.declaration import DaemonCall, NoFields
from node.sharing.calls import DeskArguments, DeskResult, DesktopRow

DESCRIBE: Final = DaemonCall("desk", NoFields, DesktopRow, "Describe the desktop and its guests.")
OBEY: Final = DaemonCall("obey", DeskArguments, DeskResult, "Execute a command of the owner.")
FILM: Final = DaemonCall(
    "film",
    NoFields,
    NoFields,
    "Stream the video until the caller disconnects.",
    details="Each progress report has `data`: messages of the sharing protocol, in base64.",
)


class _WebAddress(TypedDict):
    address: str | None


class _Addresses(TypedDict):
    addresses: list[str]
    web: NotRequired[_WebAddress | None]


ADDRESSES: Final = DaemonCall("status", NoFields, _Addresses, "Get the addresses of the daemon and its web UI.")
"""The part of `status` that invitations need. The whole call is declared in a higher layer."""
