"""The lock that allows one backup operation at a time in a data directory. Destinations have their own locks."""

from collections.abc import Iterator
from contextlib import contextmanager, suppress

from node.backup.paths import BackupPaths
from node.exits import UnavailableError
from node.files.file_lock import file_lock


class BackupRunningError(UnavailableError):
    """Another backup of this data directory is running; that one records its own result."""


@contextmanager
def backup_lock(paths: BackupPaths) -> Iterator[None]:
    """Hold the data directory's backup lock. Raises BackupRunningError if another process holds it."""
    with suppress(OSError):
        paths.state.mkdir(mode=0o700, exist_ok=True)
    with file_lock(
        paths.lock, busy=BackupRunningError(f"another backup of {paths.root} is running: wait for it to finish")
    ):
        yield
