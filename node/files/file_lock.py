"""File locks between processes. The kernel releases a lock however its process ends.

Programs of different versions share a data directory, so the file and the kind of each lock must never change.
`fcntl` is imported late because it is Unix only, and `verify` imports this module on every system.
"""

import errno
import os
import struct
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path


def open_lock(path: Path, *, create: bool = False) -> int:
    """Return a descriptor by which a file or directory can be locked. `create` makes a missing file. Raises OSError."""
    return os.open(path, os.O_RDWR | os.O_CREAT if create else os.O_RDONLY, 0o600)


@contextmanager
def file_lock(path: Path, *, create: bool = False, busy: Exception | None = None) -> Iterator[int]:
    """Lock a file or directory and yield the descriptor. If another process has the lock, raise `busy` or else wait.

    A child process that inherits the descriptor keeps the lock after the block ends.
    """
    import fcntl

    descriptor = open_lock(path, create=create)
    try:
        if busy is None:
            fcntl.flock(descriptor, fcntl.LOCK_EX)
        elif not try_lock(descriptor):
            raise busy
        yield descriptor
    finally:
        os.close(descriptor)


def try_lock(descriptor: int) -> bool:
    """Lock an open file until it is closed. Return False at once if it is already locked."""
    import fcntl

    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True


def unlock(descriptor: int) -> None:
    """Release a lock, even if a forked child shares the descriptor."""
    import fcntl

    fcntl.flock(descriptor, fcntl.LOCK_UN)


def try_lock_first_byte(descriptor: int) -> bool:
    """Take a POSIX record lock on a file's first byte, as LMDB does. Return False if another process has one."""
    import fcntl

    try:
        fcntl.lockf(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB, 1)
    except OSError as error:
        if error.errno in (errno.EACCES, errno.EAGAIN):
            return False
        raise
    return True


def mark_in_use(descriptor: int) -> None:
    """Make `is_in_use` true until this readable file is closed. It excludes no other process. Raises OSError."""
    import fcntl

    fcntl.fcntl(descriptor, fcntl.F_OFD_SETLK, _whole_file(fcntl.F_RDLCK))


def is_in_use(path: Path) -> bool:
    """Return whether a process is known to have marked a file. Asking takes no lock, so it disturbs nobody."""
    try:
        with path.open("rb") as file:
            import fcntl

            holder = fcntl.fcntl(file, fcntl.F_OFD_GETLK, _whole_file(fcntl.F_WRLCK))
    except (OSError, ImportError, AttributeError):  # only Linux has these locks
        return False
    return struct.unpack_from("h", holder) != (fcntl.F_UNLCK,)


def _whole_file(lock_type: int) -> bytes:
    """Return a `struct flock` whose other fields are zero."""
    return struct.pack("h30x", lock_type)
