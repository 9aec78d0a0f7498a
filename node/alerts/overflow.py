"""Keeps small files in shared memory while the data directory's disk is full or read-only.

Alerts matter most at that time, and they pass between processes as files. A copy in memory takes precedence over the
file on disk, until that is written again or the machine restarts.

logind empties /dev/shm of a user's files when their last login ends, so the services create a directory in /run.
"""

import errno
import hashlib
import os
import pwd
import stat
from contextlib import suppress
from pathlib import Path
from typing import Final
from urllib.parse import quote, unquote

from node.home.data_directory import Home
from pipeline import durable

MEMORY: Final = Path("/dev/shm")  # noqa: S108 - `_is_private` guards against other users
"""Unlike /tmp and the runtime directory, this is the same for a service and for its user's commands."""
RUNTIME: Final = Path("/run")


def runtime_name(user: str) -> str:
    """Return the name of the directory in /run that a user's services have."""
    return f"lucid-alerts-{user}"


def write(home: Home, file: Path, data: bytes) -> OSError | None:
    """Replace a file of the data directory. Return the disk's error if it went to memory; raise it if both fail."""
    try:
        file.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        durable.replace(file, data)
    except OSError as disk_error:
        try:
            _write_copy(home, file, data)
        except OSError as error:
            raise disk_error from error
        return disk_error
    _remove_copy(home, file)
    return None


def current(home: Home, file: Path) -> Path:
    """Return the path from which to read a file."""
    return copies(home).get(file, file)


def remove(home: Home, file: Path) -> None:
    """Remove a file from memory and from the disk. Raises OSError."""
    _remove_copy(home, file)
    if os.path.lexists(file):  # a read-only disk also refuses to remove an absent file
        file.unlink(missing_ok=True)


def copies(home: Home) -> dict[Path, Path]:
    """Return the copies in memory, by the path that each has in the data directory."""
    return dict(_all_copies(home))


def _all_copies(home: Home) -> list[tuple[Path, Path]]:
    """Return each file with a copy. If it has two, the one in the preferred directory comes last."""
    pairs = list[tuple[Path, Path]]()
    with suppress(OSError):
        for folder in reversed(_folders(home)):
            with suppress(OSError):  # usually there is no such directory
                names = os.listdir(folder) if _is_private(home, folder) else []
                pairs += [(home.path / unquote(name), folder / name) for name in names if not name.startswith(".")]
    return pairs


def _write_copy(home: Home, file: Path, data: bytes) -> None:
    folders = _folders(home)
    folder = next((each for each in folders if os.access(each.parent, os.W_OK)), folders[-1])
    folder.mkdir(mode=0o700, exist_ok=True)
    if not _is_private(home, folder):
        raise PermissionError(errno.EACCES, os.strerror(errno.EACCES), str(folder))
    durable.replace(folder / quote(str(file.relative_to(home.path)), safe=""), data)


def _remove_copy(home: Home, file: Path) -> None:
    for original, copy in _all_copies(home):
        if original == file:
            copy.unlink(missing_ok=True)


def _folders(home: Home) -> list[Path]:
    """Return the directories for a data directory's copies, the preferred one first."""
    about = home.path.stat()
    identity = [about.st_dev, about.st_ino]
    with suppress(FileNotFoundError):  # a new data directory can get the inode of a deleted one
        identity.append(home.version.stat().st_ctime_ns)
    digest = hashlib.sha256(bytes(home.path.resolve()) + str(identity).encode())
    parents = [MEMORY]
    with suppress(KeyError):  # the owner has no name
        parents.insert(0, RUNTIME / runtime_name(pwd.getpwuid(about.st_uid).pw_name))
    return [parent / f"lucid-{digest.hexdigest()[:32]}" for parent in parents]


def _is_private(home: Home, folder: Path) -> bool:
    about = folder.lstat()
    return about.st_mode == stat.S_IFDIR | 0o700 and about.st_uid == home.path.stat().st_uid
