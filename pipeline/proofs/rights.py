"""The rights that a guest can be granted. `./lucid page` generates the lists for TypeScript and JavaScript."""

from collections.abc import Collection
from enum import StrEnum
from typing import Final, Self


class Right(StrEnum):
    """A guest's right. Owners type its value, and policies and audit trails store it."""

    label: str
    """The right's name on a switch."""
    action: str
    """What it allows, as the end of "guests may …"."""

    KEYBOARD = "keyboard", "Keyboard", "use the keyboard"
    MOUSE = "mouse", "Mouse", "use the mouse"
    PASTE = "paste", "Paste text, images and files", "paste onto the desktop"
    COPY = "copy", "Copy from the desktop", "copy from the desktop"
    UPLOAD = "upload", "Upload files", "upload files"
    DOWNLOAD = "download", "Download files", "download files"
    SOUND = "sound", "Hear audio", "hear audio"

    def __new__(cls, value: str, label: str = "", action: str = "") -> Self:
        """Create a member with its English labels."""
        member = str.__new__(cls, value)
        member._value_, member.label, member.action = value, label, action
        return member


RIGHT_NAMES: Final = tuple(right.value for right in Right)
CONTROL: Final = frozenset({Right.KEYBOARD, Right.MOUSE})
"""The rights with which a guest can operate the owner's terminal and buttons."""


def known_rights(names: Collection[str]) -> tuple[Right, ...]:
    """Return the named rights in their usual order. Other names, such as those of a newer version, are left out."""
    return tuple(right for right in Right if right in names)
