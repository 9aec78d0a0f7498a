"""The lock that lets one process at a time run upkeep.

A daemon takes precedence, because only it can write the store while it runs. It marks the lock file as in use, and
another host then lets go.
"""

import os
from contextlib import suppress

from node.files.file_lock import file_lock, is_in_use, mark_in_use, open_lock, try_lock, unlock
from node.home.data_directory import Home
from node.upkeep.schedule import UpkeepHost


class HostLock:
    """One host's claim to run upkeep."""

    def __init__(self, home: Home, host: UpkeepHost) -> None:
        self._file = home.upkeep_lock
        self._host = host
        self._descriptor: int | None = None

    def claim(self) -> bool:
        """Take or keep the lock, and return whether this host should run upkeep now."""
        if self._host is not UpkeepHost.DAEMON and is_in_use(self._file):
            return False
        try:
            if self._descriptor is not None and not os.fstat(self._descriptor).st_nlink:
                self.close()  # other hosts would lock a new file
            if self._descriptor is None:
                self._descriptor = open_lock(self._file, create=not self._file.exists())
                if self._host is UpkeepHost.DAEMON:
                    mark_in_use(self._descriptor)
            return try_lock(self._descriptor)
        except OSError:
            return True  # on a failing disk, two alerts are better than none, and each job has a lock of its own

    def close(self) -> None:
        """Let another host take over."""
        if self._descriptor is not None:
            with suppress(OSError):
                unlock(self._descriptor)
            os.close(self._descriptor)
            self._descriptor = None


def is_hosted(home: Home) -> bool:
    """Return whether a process runs upkeep."""
    try:
        with file_lock(home.upkeep_lock, busy=BlockingIOError()):
            return False
    except OSError as error:
        return isinstance(error, BlockingIOError)
