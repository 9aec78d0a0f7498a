"""The lock that marks a session as being recorded.

A recorder is a separate process that never keeps the store open (node/sessions/recording/recorder_api). It holds a lock
on its journal directory for its lifetime, so that a session is not closed or swept while it is being recorded.
"""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from node.files.file_lock import file_lock, try_lock

LOCK_FILE: Final = "lock"


@contextmanager
def recording_lock(directory: Path) -> Iterator[None]:
    """Lock a session's journal directory while it is recorded. The lock is released however the process ends."""
    with file_lock(directory / LOCK_FILE, create=True):
        yield
        (directory / LOCK_FILE).unlink(missing_ok=True)


def is_recording(directory: Path) -> bool:
    """Return whether a running process is recording into a journal directory."""
    try:
        fd = os.open(directory / LOCK_FILE, os.O_RDWR | os.O_CLOEXEC)
    except FileNotFoundError:
        return False
    except PermissionError:
        return True  # this cannot be known, so its files must be left alone; `doctor` and `recover` name them
    try:
        return not try_lock(fd)
    except OSError:
        return True
    finally:
        os.close(fd)
