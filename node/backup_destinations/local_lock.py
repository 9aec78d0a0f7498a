"""The lock that allows one backup operation at a time in a data directory. Destinations have their own locks."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress

from node.backup_destinations.destination import make_folder
from node.backup_destinations.paths import BackupPaths
from node.exits import UnavailableError
from node.files.file_lock import file_lock


class BackupRunningError(UnavailableError):
    """Another backup of this data directory is running; that one records its own result."""


@contextmanager
def backup_lock(paths: BackupPaths) -> Iterator[None]:
    """Hold the backup lock, after waiting for an erasure. Raises BackupRunningError if anything else holds it."""
    with ExitStack() as stack:
        with _turn(paths):
            stack.enter_context(file_lock(paths.lock, busy=_running(paths)))
        yield


@contextmanager
def erasure_lock(paths: BackupPaths) -> Iterator[None]:
    """Hold the backup lock and make others wait for it, since a node erases without being asked to."""
    with _turn(paths), file_lock(paths.lock, busy=_running(paths)):
        yield


def is_backup_running(paths: BackupPaths) -> bool:
    """Return whether a backup, a check or an erasure may be running. One that starts meanwhile waits for the answer."""
    try:
        with file_lock(paths.state, busy=_running(paths)), file_lock(paths.lock, busy=_running(paths)):
            return False
    except (BackupRunningError, OSError):
        return True


@contextmanager
def _turn(paths: BackupPaths) -> Iterator[None]:
    with ExitStack() as stack:
        with suppress(OSError):
            make_folder(paths.state)
            stack.enter_context(file_lock(paths.state))
        yield


def _running(paths: BackupPaths) -> BackupRunningError:
    return BackupRunningError(f"another backup of {paths.root} is running: wait for it to finish")
