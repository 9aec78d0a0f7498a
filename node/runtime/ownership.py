"""Ownership of the data directory. Files written by root would lock the owner out, so root switches to the owner's user
ID.

The process keeps root's access to files, because an input, an output or a passphrase file may be accessible only to
root. Child processes get only the owner's permissions.
"""

import os
import stat
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from shlex import quote
from typing import Final, NamedTuple

from node.exits import UnavailableError

_KEEPCAPS: Final = 8
_CAPABILITIES: Final = 0x20080522
"""Version 3 of the capset(2) header."""
_FILE_CAPABILITIES: Final = 1 << 1 | 1 << 2
"""CAP_DAC_OVERRIDE and CAP_DAC_READ_SEARCH."""


class Owner(NamedTuple):
    """The user that the process has switched to."""

    name: str
    folder: str | None
    """The user's home directory, if the password database has one."""
    given: int
    """The number of root's files in the data directory that were given back to the owner."""


def become_owner(home: Path) -> Owner | None:
    """Switch to the owner of the data directory, or of its nearest existing parent.

    Return None unless the process is root and the owner is another user. Raise UnavailableError if the switch fails.
    """
    if os.geteuid() != 0:
        return None
    about = next(path for path in (home, *home.parents) if path.exists()).stat()
    if about.st_uid == 0:
        return None
    given = _chown_root_files(home, about.st_uid, about.st_gid) if home.exists() else 0
    import ctypes
    import pwd  # Unix only

    libc = ctypes.CDLL(None)
    known = None
    with suppress(KeyError):
        known = pwd.getpwuid(about.st_uid)
    group = known.pw_gid if known else about.st_gid
    try:
        os.setgroups(os.getgrouplist(known.pw_name, group) if known else [group])
        libc.prctl(_KEEPCAPS, 1, 0, 0, 0)
        os.setresgid(group, group, group)
        os.setresuid(about.st_uid, about.st_uid, about.st_uid)
    except OSError as error:
        raise UnavailableError(f"{home} belongs to user {about.st_uid}: run this command as that user") from error
    header = (ctypes.c_uint32 * 2)(_CAPABILITIES, 0)
    sets = (ctypes.c_uint32 * 6)(_FILE_CAPABILITIES, _FILE_CAPABILITIES, 0, 0, 0, 0)
    # if root did not have these capabilities, as in some containers, only the owner's permissions remain
    libc.capset(header, sets)
    return Owner(known.pw_name if known else f"user {about.st_uid}", known.pw_dir if known else None, given)


@contextmanager
def as_owner(home: Path) -> Iterator[None]:
    """Give root the effective IDs of the data directory's owner for the block. Raise OSError if that fails.

    A symbolic link that the owner placed then cannot redirect a write to a file that only root may change.
    """
    about = home.stat() if os.geteuid() == 0 else None
    if about is None or about.st_uid == 0:
        yield
        return
    try:
        os.setegid(about.st_gid)
        os.seteuid(about.st_uid)
        yield
    finally:
        os.seteuid(0)
        os.setegid(0)


def _chown_root_files(home: Path, user: int, group: int) -> int:
    """Give root's files in a data directory to its owner, and return their number. Hard-linked files are skipped."""
    given = 0
    for _, folders, files, fd in os.fwalk(home):
        for name in (*folders, *files):
            with suppress(OSError):  # deleted in the meantime, or on a read-only disk
                about = os.stat(name, dir_fd=fd, follow_symlinks=False)
                if about.st_uid == 0 and (stat.S_ISDIR(about.st_mode) or about.st_nlink == 1):
                    os.chown(name, user, group, dir_fd=fd, follow_symlinks=False)
                    given += 1
    return given


def find_inaccessible(home: Path, *, whole: bool = False) -> Path | None:
    """Return an inaccessible path in the data directory that belongs to another user, or None.

    A command run with sudo can leave such files. The search is two levels deep, unless `whole` is set.
    """
    me = os.geteuid()
    if me == 0 or not home.exists():
        return None
    wanted = os.R_OK if os.statvfs(home).f_flag & os.ST_RDONLY else os.R_OK | os.W_OK
    for path in _entries(home, 99 if whole else 2):
        with suppress(OSError):
            if path.stat().st_uid != me and not os.access(path, wanted, effective_ids=True):
                return path
    return None


def unreadable_paths(home: Path) -> Iterator[Path]:
    """Yield the paths in the data directory that this user may not read."""
    for path in _entries(home, 99):
        if not os.access(path, os.R_OK, effective_ids=True) and os.path.lexists(path):
            yield path


def _entries(path: Path, depth: int) -> Iterator[Path]:
    """Yield a path and its descendants down to `depth` levels. Unreadable directories are treated as empty."""
    yield path
    with suppress(OSError):
        for entry in os.scandir(path) if depth else ():
            if not entry.is_symlink():  # the target of a link is not part of the data directory
                yield from _entries(Path(entry.path), depth - 1 if entry.is_dir() else 0)


def ownership_message(home: Path, path: Path) -> str:
    """Return the error message that explains how to restore the ownership of a data directory."""
    import pwd  # Unix only

    theirs = path.stat().st_uid
    me = os.geteuid()
    user = f"user {theirs}"
    with suppress(KeyError):
        user = pwd.getpwuid(theirs).pw_name
    if home.stat().st_uid != me:
        return (
            f"{home} belongs to {user}: run this as {user}, or if it is yours, "
            f"run `sudo chown -R {me} {quote(str(home))}`"
        )
    where = quote(str(home))
    return (
        f"{path} belongs to {user}, but the data directory is yours: run `sudo chown -R --reference={where} {where}`, "
        "then try again"
    )
