"""The folder picker of the backup and restore forms. Its functions block."""

import os
import re
import shutil
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from glob import glob
from itertools import islice
from pathlib import Path
from typing import Final, NamedTuple

from node.backup.restores.overview import is_denied, ownership_command
from node.backup.storage.vaults import vault_names
from node.exits import CommandError
from node.home import disks
from node.home.hanging import ask_disk, call_disk
from node.objectstore.backends import DirectoryObjectStore, access_command
from node.text.ordinary_text import is_ordinary_line
from node.text.value_parsers import line
from node.web.forms.refusals import field_error
from node.web.pages.i18n import translatable

FOLDERS_SHOWN: Final = 200
FOLDERS_SEARCHED: Final = 500
"""The number of folders on each disk that are examined for a backup, down to the second level."""
NEW_FOLDER: Final = "Lucid backup"
_PLUGGED_IN: Final = re.compile("(?:/run)?/media/")
"""Where a desktop mounts disks. Anything else that is read-only was usually mounted so on purpose."""


class OfferedFolder(NamedTuple):
    """A folder that the picker offers with one click."""

    disk: Path
    folder: Path
    free: int
    is_same_disk: bool = False
    is_read_only: bool = False
    command: str = ""
    """What makes the folder usable, if this user may not write there, as on a freshly formatted ext4 disk."""


@dataclass(frozen=True, slots=True)
class Browsed:
    """The folder that the picker has opened."""

    path: Path
    folders: list[str]
    count: int
    chosen: Path
    """What choosing it means: itself, or for a new backup among other files, a folder of its own."""


def backup_places(data_directory: Path) -> list[OfferedFolder]:
    """Return a folder for backups on each disk: the usable ones first, and among them those on other disks."""
    offered = (ask_disk(disk, partial(_offer, disk, free, data_directory), None) for disk, free in _disks())
    return sorted(filter(None, offered), key=lambda each: (each.is_read_only, bool(each.command), each.is_same_disk))


def _offer(disk: Path, free: int, data_directory: Path) -> OfferedFolder | None:
    offered = OfferedFolder(
        disk, _folder_for_backups(disk, is_disk=True), free, disks.is_same_disk(disk, data_directory)
    )
    if os.access(offered.folder if os.path.isdir(offered.folder) else disk, os.W_OK):
        return offered
    if offered.is_same_disk:
        return None  # it is not worth a remedy
    if os.statvfs(disk).f_flag & os.ST_RDONLY:
        return offered._replace(is_read_only=True) if _PLUGGED_IN.match(str(disk)) else None
    return offered._replace(command=access_command(offered.folder))


def found_backups() -> list[OfferedFolder]:
    """Return the backups that are near the top of a disk."""
    return [
        OfferedFolder(disk, folder, free)
        for disk, free in _disks()
        for folder in islice(_top_folders(disk), FOLDERS_SEARCHED)
        if _has_backup(folder)
    ]


def restore_picker(folder: str | None) -> dict[str, object]:
    """Return the values of a restore form. `folder` is the one that the picker has opened."""
    return {
        "places": found_backups(),
        "unreadable": {path: ownership_command(path) for path in _unreadable_backups()},
        "browsed": None if folder is None else browse(folder, for_new_backup=False),
    }


def _unreadable_backups() -> Iterator[Path]:
    """Yield the folders that this user may not read, if their name or their marker suggests a backup."""
    for disk, _ in _disks():
        for folder in filter(is_denied, islice(_top_folders(disk), FOLDERS_SEARCHED)):
            if re.search("(?i)lucid|backup", folder.name) or glob("destination-*", root_dir=folder):
                yield folder


def _is_folder(path: Path) -> bool:
    os.statvfs(path)  # the cache may answer for a disk that hangs, but never to this
    return path.is_dir()


def browse(text: str, *, for_new_backup: bool) -> Browsed:
    """Open a folder, or the nearest one above it that exists."""
    asked = Path(os.path.abspath(os.path.expanduser(text if is_ordinary_line(text) and text else "~")))
    path = next(each for each in (asked, *asked.parents) if ask_disk(each, partial(_is_folder, each), False))
    names = _subfolders(path)
    return Browsed(path, names[:FOLDERS_SHOWN], len(names), _folder_for_backups(path) if for_new_backup else path)


def picked_folder(sent: Mapping[str, str]) -> Path:
    """Return the folder that the picker's fields name. Raises FieldError."""
    text = os.path.expanduser(sent["place"] or line(sent["to"]))
    if not (text.startswith("/") and is_ordinary_line(text)):
        raise field_error("to", translatable("Enter the folder's full path, such as /media/disk/lucid."))
    return Path(text)


def disk_label(folder: Path) -> str:
    """Return the name under which the picker offers a folder's disk, or an empty string if it offers none."""
    return next((disk.name for disk in reversed(disks.mounted_disks()) if folder.is_relative_to(disk)), "")


def _disks() -> Iterator[tuple[Path, int]]:
    for disk in disks.mounted_disks():
        with suppress(OSError):
            if is_ordinary_line(str(disk)) and call_disk(disk, disk.is_dir):
                yield disk, call_disk(disk, partial(shutil.disk_usage, disk)).free


def _folder_for_backups(folder: Path, *, is_disk: bool = False) -> Path:
    with suppress(OSError):
        if _has_backup(folder) or not (is_disk or any(folder.iterdir())):
            return folder
    return folder / NEW_FOLDER


def _has_backup(folder: Path) -> bool:
    with suppress(CommandError, OSError):
        return (folder / "keys").is_dir() and bool(vault_names(DirectoryObjectStore(folder)))
    return False


def _top_folders(disk: Path) -> Iterator[Path]:
    yield disk
    first = [disk / name for name in _subfolders(disk)]
    yield from first
    yield from (folder / name for folder in first for name in _subfolders(folder))


def _subfolders(folder: Path) -> list[str]:
    """List the folders that are not hidden, and whose names a form can carry. An unreadable folder has none."""

    def list_folders() -> list[str]:
        with os.scandir(folder) as entries:
            return [entry.name for entry in entries if not entry.name.startswith(".") and entry.is_dir()]

    return sorted(filter(is_ordinary_line, ask_disk(folder, list_folders, list[str]())), key=str.casefold)
