"""Shows the system's files in a sandbox.

To the kernel, a sandbox's programs have the owner's user and groups, so permissions alone keep nothing from them. The
system's files are therefore shown only as far as every user may read them.
"""

import os
import stat
from collections.abc import Collection, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

from node.virtual_desktops.sandbox.contents import SYSTEM_FOLDERS

_FEW_ENTRIES: Final = 400
"""A larger directory is not rebuilt, because each entry costs a mount."""

MountOption = tuple[str, ...]


def system_options(secrets: Collection[Path]) -> Iterator[MountOption]:
    """Yield the options that show the system's files. Blocks.

    `secrets` are resolved paths that are hidden whatever their permissions.
    """
    private = {secret for secret in secrets if is_shown(secret) and os.path.exists(secret)}
    for top, levels in SYSTEM_FOLDERS.items():
        if os.path.dirname(top) not in SYSTEM_FOLDERS:
            yield _show(Path(top))
        if not os.path.islink(top):
            private.update(_private_entries(top, levels))
    private = {path for path in private if private.isdisjoint(path.parents)}
    for folder in sorted({path.parent for path in private}):
        yield from _hide(folder, {path for path in private if path.parent == folder})


def is_shown(path: Path) -> bool:
    """Return whether a path is in one of the system's directories."""
    return any(map(path.is_relative_to, SYSTEM_FOLDERS))


def _private_entries(folder: str, levels: float) -> Iterator[Path]:
    if not levels or not os.path.isdir(folder):
        return
    try:
        entries = [entry for entry in os.scandir(folder) if not entry.is_symlink() and entry.path not in SYSTEM_FOLDERS]
    except OSError:
        yield Path(folder)
        return
    for entry in entries:
        with suppress(FileNotFoundError):
            if _is_public(entry.stat()):
                if entry.is_dir():
                    yield from _private_entries(entry.path, levels - 1)
            elif os.access(entry.path, os.X_OK if entry.is_dir() else os.R_OK):
                yield Path(entry.path)


def _is_public(about: os.stat_result) -> bool:
    if not stat.S_ISDIR(about.st_mode):
        return stat.S_ISREG(about.st_mode) and bool(about.st_mode & stat.S_IROTH)
    is_owners = about.st_uid != 0 and about.st_uid == os.geteuid()  # it may get a private file at any time
    return not is_owners and bool(about.st_mode & stat.S_IROTH and about.st_mode & stat.S_IXOTH)


def _hide(folder: Path, private: set[Path]) -> Iterator[MountOption]:
    """Yield the options that hide some entries of a directory.

    A mount that covers a file disappears when an editor replaces the file, so the directory is rebuilt without it.
    """
    if not all(map(Path.is_dir, private)) and len(entries := set(folder.iterdir())) <= _FEW_ENTRIES:
        yield "--tmpfs", str(folder)
        yield from map(_show, sorted(entries - private))
        yield "--remount-ro", str(folder)
        return
    yield from map(cover, map(str, sorted(private)))


def cover(path: str) -> MountOption:
    """Return the option that puts something empty and read-only in the place of a file or a directory."""
    return ("--tmpfs", path, "--remount-ro", path) if os.path.isdir(path) else ("--ro-bind", os.devnull, path)


def _show(path: Path) -> MountOption:
    return ("--symlink", os.readlink(path), str(path)) if path.is_symlink() else ("--ro-bind-try", str(path), str(path))
