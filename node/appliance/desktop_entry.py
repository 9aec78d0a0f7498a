"""Lucid's entries and icon in the desktop's application menu, and its autostart entries.

The portal's hidden entry (pipeline/sources/portal/consent) has another name, so that it never hides these.

Source: freedesktop.org, "Desktop Entry Specification", "Icon Theme Specification" and "Desktop Application Autostart
Specification".
"""

import re
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from node.exits import UnavailableError, UsageError, explain_os_errors, reason
from pipeline import durable

ENTRY: Final = "applications/lucid-node.desktop"
SHARE_ENTRY: Final = "applications/lucid-node-share.desktop"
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
# An entry of its own, because many menus show no actions.
_SHARE_TEXT: Final = """\
[Desktop Entry]
Type=Application
Name=Share Desktop with Lucid
Name[de]=Desktop mit Lucid teilen
Comment=Copy a link with which someone can help you
Comment[de]=Einen Link kopieren, über den jemand helfen kann
Keywords=help;support;screen;remote;tor;
Icon=lucid-node
Exec={program} open --share
Terminal=false
StartupNotify=false
Categories=Network;RemoteAccess;
"""
RECORD_NAMES: Final = "Name=Record Logins with Lucid\nName[de]=Anmeldungen mit Lucid aufzeichnen"
START_NAMES: Final = "Name=Lucid Backups and Alerts\nName[de]=Lucid: Sicherungen und Warnmeldungen"
_AUTOSTART_TEXT: Final = """\
[Desktop Entry]
Type=Application
{names}
Icon=lucid-node
Exec={command}
Terminal=false
StartupNotify=false
"""


def install_entry(share: Path, program: Sequence[str]) -> list[Path]:
    """Write the entries and the icon below a shared data directory, and return their paths. Raises CommandError."""
    command = " ".join(map(_quote, program))
    files = {
        share / ICON: Path(__file__).with_name("lucid-node.svg").read_bytes(),
        share / ENTRY: _TEXT.format(program=command).encode(),
        share / SHARE_ENTRY: _SHARE_TEXT.format(program=command).encode(),
    }
    for file, data in files.items():
        try:
            file.parent.mkdir(parents=True, exist_ok=True)
            durable.replace(file, data, 0o644)
        except OSError as error:
            raise UnavailableError(f"{file} cannot be written: {reason(error)}") from error
    return [*files]


def remove_entry(share: Path) -> list[Path]:
    """Remove the entries, the icon and directories left empty; return the removed files. Raises UnavailableError."""
    gone = [share / name for name in (ENTRY, SHARE_ENTRY, ICON) if (share / name).exists()]
    for file in gone:
        try:
            durable.remove(file)
        except OSError as error:
            raise UnavailableError(f"{file} cannot be removed: {reason(error)}") from error
        with suppress(OSError):  # the directory contains other programs' files
            for folder in file.relative_to(share).parents[:-1]:
                (share / folder).rmdir()
    return gone


def install_autostart(file: Path, names: str, command: Sequence[str]) -> None:
    """Write an entry that runs a command at each login. Raises CommandError."""
    text = _AUTOSTART_TEXT.format(names=names, command=" ".join(map(_quote, command)))
    with explain_os_errors(f"{file} cannot be written"):
        file.parent.mkdir(parents=True, exist_ok=True)
        durable.replace(file, text.encode(), 0o644)


def remove_autostart(file: Path) -> None:
    """Remove an autostart entry, if it exists. Raises UnavailableError."""
    with explain_os_errors(f"{file} cannot be removed"):
        durable.remove(file)


def autostart_command(file: Path) -> str | None:
    """Return an entry's command for a shell, or None if it is missing or switched off in the desktop's settings."""
    with explain_os_errors(f"{file} cannot be read"):
        text = file.read_text("utf-8", "replace") if file.exists() else ""
    command = re.search(r"(?m)^Exec *= *(.+)", text)
    if command is None or re.search(r"(?m)^(Hidden *= *true|X-(GNOME|MATE)-Autostart-enabled *= *false)", text):
        return None
    return command[1].replace("\\\\", "\\").replace("%%", "%")  # the quoting that remains is also the shell's


def _quote(word: str) -> str:
    """Quote an argument of `Exec`. Backslashes are escaped twice: for the argument, and for the file format."""
    if not word.isprintable():
        raise UsageError(f"{word!r} contains a character that a desktop entry cannot hold: use another path")
    if re.fullmatch(r"[\w./-]+", word):
        return word
    escaped = re.sub(r'["`$\\]', r"\\\g<0>", word).replace("\\", "\\\\").replace("%", "%%")
    return f'"{escaped}"'
