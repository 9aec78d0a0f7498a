"""The directories of an isolated desktop of `share`. They are in the owner's downloads, to keep the guests' work."""

import os
import shutil
import tempfile
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from node.exits import UsageError, explain_os_errors
from node.home.data_directory import downloads
from node.virtual_desktops.sandbox.mounts import create_guest_home

_AUTOMATIC: Final = frozenset({".cache", ".dbus", ".bash_history", ".lesshst"})
"""What programs leave in a home directory without being asked to."""


@dataclass(frozen=True, slots=True)
class GuestFolders:
    """What an isolated desktop can write to."""

    home: Path
    transfers: Path


def check_transfers(named: Path | None, secrets: Collection[Path]) -> None:
    """Raise UsageError if the transfer directory that the owner has named would show something private."""
    if named is None:
        return
    folder = named.resolve()
    if any(path.is_relative_to(folder) for path in (Path(os.path.expanduser("~")).resolve(), *secrets)):
        raise UsageError(
            f"{named} contains your home or data directory, or your passphrase: "
            "choose another one for the guests' files"
        )
    if any(map(folder.is_relative_to, secrets)):
        raise UsageError(f"{named} is a part of your data directory: choose another one for the guests' files")


@contextmanager
def guest_folders(named: Path | None, say: Callable[[str], None]) -> Iterator[GuestFolders]:
    """Create the directories, and remove the unused ones at the end. Raises CommandError.

    `named` is the transfer directory that the owner has chosen, if any.
    """
    with explain_os_errors(f"cannot create the guests' directories in {downloads()}"):
        downloads().mkdir(parents=True, exist_ok=True)
        root = Path(tempfile.mkdtemp(prefix="lucid-desktop-", dir=downloads()))
        folders = GuestFolders(root / "home", named.absolute() if named else root / "transfers")
        folders.transfers.mkdir(parents=True, exist_ok=True)
        create_guest_home(folders.home)
    try:
        yield folders
    finally:
        with suppress(OSError):  # whatever remains is announced below
            _remove_unused(root)
        if root.exists():
            say(f"The guests' files are in {root}.")


def _remove_unused(root: Path) -> None:
    for path in (root / "home").iterdir():
        if path.name in _AUTOMATIC and path.is_dir() and not path.is_symlink():
            shutil.rmtree(path)
        elif path.name in _AUTOMATIC or (path.name == "Transfers" and path.is_symlink()):
            path.unlink()
    if all(path.is_dir() for path in root.rglob("*")):
        for folder, _, _ in os.walk(root, topdown=False):
            os.rmdir(folder)
