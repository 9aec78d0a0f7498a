"""A file of LMDB takes the place of a store's own: so a store that has freed much of its room gives it back to the disk.

    rows, or a compact copy ──→ DIR/next/data.mdb, synced ── `take_place` ──→ DIR/data.mdb

A file that is not whole is never in that place, and what a crash left in `next` goes with the next attempt.
"""

import errno
import fcntl
import os
import shutil
from pathlib import Path
from typing import Final

import lmdb

from node.store.integrity import DATA, cut_short
from node.store.reading import free_bytes
from pipeline.durable import sync

LOCK: Final = "lock.mdb"
WORTH_BYTES: Final = 64 << 20
"""Of free pages in a file, before a copy is worth its while; they have to be half of it, too."""
SPARE_BYTES: Final = 256 << 20
"""What the disk has to have free beside a copy."""


def successor_of(path: Path) -> Path:
    """The folder, empty, in which the successor of a store's file is written."""
    folder = path / "next"
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir(mode=0o700)
    return folder


def has_room(path: Path, wanted: int) -> bool:
    """Whether the disk takes so many bytes more and stays usable."""
    disk = os.statvfs(path)
    return disk.f_bavail * disk.f_frsize >= wanted + SPARE_BYTES


def take_place(path: Path) -> int | None:
    """Put the whole file in `next` in the place of a closed store's; None, and nothing is changed, while others read that store.

    Gives a descriptor, to be closed once the store is: until then who opens it here is the only one, as LMDB sees it, and tells the
    newest commit by the file and not by what the lock file says of the one before. Raises OSError.
    """
    folder = path / "next"
    sync(folder / DATA)
    lock = os.open(path / LOCK, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        fcntl.lockf(lock, fcntl.LOCK_EX | fcntl.LOCK_NB, 1)  # where LMDB's readers have theirs
        (folder / DATA).replace(path / DATA)
        sync(path)
    except OSError as error:
        os.close(lock)
        if error.errno in (errno.EACCES, errno.EAGAIN):
            return None
        raise
    shutil.rmtree(folder, ignore_errors=True)
    return lock


def compacted(path: Path) -> int | None:
    """Have a closed store give its free room back to the disk, where that is worth it and the disk has room for a copy.

    Gives what `take_place` gives; None where nothing was done.
    """
    shutil.rmtree(path / "next", ignore_errors=True)
    file = path / DATA
    size = file.stat().st_size if file.exists() else 0
    if size < WORTH_BYTES:
        return None
    with lmdb.open(str(path), readonly=True, create=False) as env:
        free = 0 if cut_short(env, path) else free_bytes(env)
        if not is_worth_it(size, free) or not has_room(path, size - free):
            return None
        env.copy(str(successor_of(path)), compact=True)
    (path / "next" / DATA).chmod(0o600)
    return take_place(path)


def is_worth_it(size: int, free: int) -> bool:
    """Whether a store of that size is copied for its free room, the next time that its node starts."""
    return free >= max(WORTH_BYTES, size // 2)
