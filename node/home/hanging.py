"""Calls to a file system that may never return, as on a failing disk or a network share whose server is gone.

Such a call cannot be interrupted, so it runs in a thread that is left behind. Until that thread returns, further calls
to the same place fail at once: a process waits for a disk only once.
"""

import errno
import os
import stat
import threading
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final, TypeVar

from node.home import disks, mounts

ANSWER_S: Final = 10.0
"""The timeout for looking at a disk, which may have to spin up first."""
TRANSFER_S: Final = 300.0
"""The timeout for reading or writing one file, or listing one directory."""
_Result = TypeVar("_Result")
_blocked: Final = dict[Path, threading.Thread]()


class DiskHangsError(OSError):
    """A file system has not answered in time."""

    def __init__(self, path: Path) -> None:
        super().__init__(errno.ETIMEDOUT, "its disk does not respond: reconnect or unmount it", str(path))


def call_disk(path: Path | str, call: Callable[[], _Result], timeout_s: float = ANSWER_S) -> _Result:
    """Return the result of a call that uses the disk of `path`. Raises DiskHangsError, and whatever the call raises."""
    path = Path(os.path.abspath(path))
    if mounts.absent_automount(path) is not None:
        raise FileNotFoundError(errno.ENOENT, "its disk is not plugged in", str(path))
    if any(thread.is_alive() and path.is_relative_to(blocked) for blocked, thread in _blocked.copy().items()):
        raise DiskHangsError(path)
    results, errors = list[_Result](), list[BaseException]()

    def run() -> None:
        try:
            results.append(call())
        except BaseException as error:  # the caller raises it
            errors.append(error)

    worker = _start(run)
    if not _has_ended(worker, timeout_s / 2):
        # If the whole disk hangs, its other paths need not be waited for.
        points = [point for point in disks.mounted_disks() if path.is_relative_to(point)][-1:]
        threads = {point: _start(lambda: _touch(points[0])) for point in points} | {path: worker}
        if not _has_ended(worker, timeout_s / 2):
            _blocked.update(threads)
            raise DiskHangsError(path)
    if errors:
        raise errors.pop()
    return results.pop()


def ask_disk(path: Path | str, call: Callable[[], _Result], default: _Result) -> _Result:
    """Return the result of a quick call that uses the disk of `path`, or `default` if it fails or hangs."""
    try:
        return call_disk(path, call)
    except OSError:
        return default


def is_hanging(path: Path | str) -> bool:
    """Return whether the disk of a path does not respond. A missing path is not hanging."""
    try:
        with suppress(FileNotFoundError):
            call_disk(path, lambda: _touch(path))
    except DiskHangsError:
        return True
    return False


def read_file(path: Path, size: int = -1) -> bytes:
    """Read a regular file from its medium. Raises OSError for anything else, such as a FIFO, which would block."""
    with open(path, "rb", opener=lambda name, flags: os.open(name, flags | os.O_NONBLOCK)) as file:
        if not stat.S_ISREG(os.fstat(file.fileno()).st_mode):
            raise OSError(errno.ENXIO, "it is not a regular file", str(path))
        if size < 0:  # the page cache would hide damage on the medium from every check
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        return file.read(size)


def _touch(path: Path | str) -> None:
    with suppress(OSError):
        os.statvfs(path)  # a FUSE driver or a server answers this itself, and not from the kernel's cache


def _start(work: Callable[[], None]) -> threading.Thread:
    thread = threading.Thread(target=work, daemon=True)
    try:
        thread.start()
    except RuntimeError:  # a process that is short of memory or threads has to do without the timeout
        work()
    return thread


def _has_ended(thread: threading.Thread, timeout_s: float) -> bool:
    if thread.is_alive():
        thread.join(timeout_s)
    return not thread.is_alive()
