"""Whose a home is. Root who writes into somebody's home would lock its owner out, so there root works in the owner's name.

What root may read and write stays open to the process: an input, a passphrase's file and an output can lie where only root gets.
Programs that it starts are the owner's alone.
"""

import os
import pwd
import stat
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from shlex import quote
from typing import Final, NamedTuple

from node.exits import UnavailableError

_KEEPCAPS: Final = 8
_CAPABILITIES: Final = 0x20080522
"""Version 3 of capset's header."""
_REACH: Final = 1 << 1 | 1 << 2
"""CAP_DAC_OVERRIDE and CAP_DAC_READ_SEARCH."""


class Owner(NamedTuple):
    """In whose name the process works from now on."""

    name: str
    folder: str | None
    """Where this user's own files are, if the machine knows."""
    given: int
    """Files that belonged to root in this home, and are the owner's again."""


def become(home: Path) -> Owner | None:
    """Work in the name of whom the home belongs to, or the folder in which it will lie; None for all but root in another's.

    Raises Unavailable where that cannot be.
    """
    if os.geteuid() != 0:
        return None
    about = next(place for place in (home, *home.parents) if place.exists()).stat()
    if about.st_uid == 0:
        return None
    given = _give(home, about.st_uid, about.st_gid) if home.exists() else 0
    import ctypes

    libc, known = ctypes.CDLL(None), None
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
    header, sets = (ctypes.c_uint32 * 2)(_CAPABILITIES, 0), (ctypes.c_uint32 * 6)(_REACH, _REACH, 0, 0, 0, 0)
    libc.capset(header, sets)  # where root had less than that, as in some containers, the owner's own reach is left
    return Owner(known.pw_name if known else f"user {about.st_uid}", known.pw_dir if known else None, given)


@contextmanager
def in_name_of(home: Path) -> Iterator[None]:
    """Have root write a file in a home as its owner would, whose links lead no further than he may write himself. Raises OSError."""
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


def _give(home: Path, user: int, group: int) -> int:
    """Make what root left in a home its owner's; how much that was. A link from elsewhere is left alone."""
    given = 0
    for _, folders, files, fd in os.fwalk(home):
        for name in (*folders, *files):
            with suppress(OSError):  # gone meanwhile, or on a disk that can only be read
                about = os.stat(name, dir_fd=fd, follow_symlinks=False)
                if about.st_uid == 0 and (stat.S_ISDIR(about.st_mode) or about.st_nlink == 1):
                    os.chown(name, user, group, dir_fd=fd, follow_symlinks=False)
                    given += 1
    return given


def locked(home: Path, *, whole: bool = False) -> Path | None:
    """Something of a home that belongs to another user and is closed to us, as one command with sudo leaves it; None: nothing.

    Looked for two folders deep, or everywhere.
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


def _entries(path: Path, depth: int) -> Iterator[Path]:
    """A path, and what is below it so many folders deep; what cannot be looked into has nothing below it."""
    yield path
    with suppress(OSError):
        for entry in os.scandir(path) if depth else ():
            if not entry.is_symlink():  # what it leads to is another's affair
                yield from _entries(Path(entry.path), depth - 1 if entry.is_dir() else 0)


def mend(home: Path, path: Path) -> str:
    """The sentence that gives a home back to its owner."""
    theirs, me = path.stat().st_uid, os.geteuid()
    user = f"user {theirs}"
    with suppress(KeyError):
        user = pwd.getpwuid(theirs).pw_name
    if home.stat().st_uid != me:
        return (
            f"{home} belongs to {user}: run this as {user}, or if it is yours `sudo chown -R {me} {quote(str(home))}`"
        )
    where = quote(str(home))
    return f"{path} belongs to {user}, and the home to you: `sudo chown -R --reference={where} {where}`, then again"
