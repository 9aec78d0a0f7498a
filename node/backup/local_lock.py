"""The lock that allows one backup operation at a time in a data directory. See node/backup/locks for destinations."""

import fcntl
import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from node.backup.paths import BackupPaths
from node.exits import UnavailableError


class BackupRunningError(UnavailableError):
    """Another backup of this data directory is running; that one records its own result."""


@contextmanager
def backup_lock(paths: BackupPaths) -> Iterator[None]:
    """Hold the data directory's backup lock. Raises BackupRunningError if another process holds it."""
    with suppress(OSError):
        paths.state.mkdir(mode=0o700, exist_ok=True)
    lock = os.open(paths.lock, os.O_RDONLY | os.O_CLOEXEC)
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        yield
    except BlockingIOError:
        raise BackupRunningError(f"another backup of {paths.root} is running: wait for it to finish") from None
    finally:
        os.close(lock)
