"""Temporary directories that may be in use for months."""

import os
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path


@contextmanager
def locked_directory(prefix: str, parent: str | None = None) -> Iterator[Path]:
    """Yield a temporary directory with the lock that keeps systemd-tmpfiles from removing its old files."""
    import fcntl  # Unix only

    with tempfile.TemporaryDirectory(prefix=prefix, dir=parent, ignore_cleanup_errors=True) as folder:
        descriptor = os.open(folder, os.O_RDONLY)
        try:
            fcntl.flock(descriptor, fcntl.LOCK_SH)
            yield Path(folder)
        finally:
            os.close(descriptor)
