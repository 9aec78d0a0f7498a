"""Lucid's entry and icon in the desktop's application menu.

The portal's hidden entry (pipeline/sources/portal/consent) has another name, so that it never hides this one.

Source: freedesktop.org, "Desktop Entry Specification" and "Icon Theme Specification".
"""

import re
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from node.exits import UnavailableError, UsageError, reason
from pipeline import durable

ENTRY: Final = "applications/lucid-node.desktop"
ICON: Final = "icons/hicolor/scalable/apps/lucid-node.svg"
_TEXT: Final = """\
[Desktop Entry]
Type=Application
Name=Lucid
GenericName=Remote Desktop and Screen Recorder
GenericName[de]=Fernzugriff und Bildschirmaufzeichnung
Comment=Record and share your desktop
Comment[de]=Den Desktop aufzeichnen und teilen
Keywords=screen;record;share;remote;tor;
Icon=lucid-node
Exec={program} open
Terminal=false
StartupNotify=false
Categories=Network;RemoteAccess;
Actions=quit;

[Desktop Action quit]
Name=Quit Lucid
Name[de]=Lucid beenden
Exec={program} quit
"""


def install_entry(share: Path, program: Sequence[str]) -> list[Path]:
    """Write the entry and the icon below a shared data directory, and return their paths. Raises CommandError."""
    files = {
        share / ICON: Path(__file__).with_name("lucid-node.svg").read_bytes(),
        share / ENTRY: _TEXT.format(program=" ".join(map(_quote, program))).encode(),
    }
    for file, data in files.items():
        try:
            file.parent.mkdir(parents=True, exist_ok=True)
            durable.replace(file, data, 0o644)
        except OSError as error:
            raise UnavailableError(f"{file} cannot be written: {reason(error)}") from error
    return [*files]


def remove_entry(share: Path) -> list[Path]:
    """Remove the entry, the icon and any directories left empty; return the removed files. Raises UnavailableError."""
    gone = [share / name for name in (ENTRY, ICON) if (share / name).exists()]
    for file in gone:
        try:
            file.unlink()
        except OSError as error:
            raise UnavailableError(f"{file} cannot be removed: {reason(error)}") from error
        with suppress(OSError):  # the directory contains other programs' files
            for folder in file.relative_to(share).parents[:-1]:
                (share / folder).rmdir()
    return gone


def _quote(word: str) -> str:
    """Quote an argument of `Exec`. Backslashes are escaped twice: for the argument, and for the file format."""
    if not word.isprintable():
        raise UsageError(f"{word!r} contains a character that a desktop entry cannot hold: use another path")
    if re.fullmatch(r"[\w./-]+", word):
        return word
    escaped = re.sub(r'["`$\\]', r"\\\g<0>", word).replace("\\", "\\\\").replace("%", "%%")
    return f'"{escaped}"'
