"""The names that the owner has given to other nodes and to guests.

Each name is a file in the data directory that is named after the node's ID. Names stay on this device: they are sent
to no peer, and are not part of any recording or proof.
"""

import re
from pathlib import Path
from typing import Final

from node.exits import ErrorId, UsageError, explain_os_errors
from node.files.state_file import OnDamage, StateFile
from node.text.ordinary_text import is_ordinary_line, normalise_text
from node.text.value_parsers import line
from pipeline import durable

ID_DIGITS: Final = 12
"""The length of the node ID prefixes that are shown."""
NAME_MAX: Final = 64
"""The maximum number of characters in a name."""
_NODE_ID: Final = re.compile("[0-9a-f]{64}")


def _parse(data: bytes) -> str:
    if not (name := data.decode().strip()) or not _is_valid(name):
        raise ValueError("not a name")
    return name


PEER_NAME: Final = StateFile("names/*", _parse, OnDamage.IGNORE, "that node is shown without its name")


class PeerNames:
    """The names in one directory, by node ID in hex."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder

    def get(self, node: str) -> str:
        """Return a node's name, or an empty string if it has none or its file is damaged."""
        if not _NODE_ID.fullmatch(node):
            return ""
        return PEER_NAME.read(self._folder / node) or ""

    def title(self, node: str, digits: int = 12) -> str:
        """Return the first digits of a node's ID, preceded by its name if it has one."""
        name = self.get(node)
        return f"{name} ({node[:digits]})" if name else node[:digits]

    def all(self) -> dict[str, str]:
        """Return all names in alphabetical order."""
        named = [(file.name, name) for file in self._folder.glob("*") if (name := self.get(file.name))]
        return dict(sorted(named, key=lambda entry: (entry[1].casefold(), entry[0])))

    def set(self, node: str, text: str) -> str:
        """Name a node, or remove its name if the text is empty. Return the name as it is stored.

        Raises UsageError or UnavailableError.
        """
        name = line(normalise_text(text))
        if not _NODE_ID.fullmatch(node):
            raise UsageError("a node ID must be 64 hex digits")
        if not _is_valid(name):
            raise UsageError(
                f"a name must be one line of at most {NAME_MAX} characters", ErrorId.NAME_NOT_ONE_LINE, count=NAME_MAX
            )
        with explain_os_errors(f"{self._folder} cannot be written"):
            if name:
                self._folder.mkdir(mode=0o700, exist_ok=True)
                durable.replace(self._folder / node, f"{name}\n".encode())
            else:
                durable.remove(self._folder / node)
        return name


def _is_valid(name: str) -> bool:
    return len(name) <= NAME_MAX and is_ordinary_line(name)
