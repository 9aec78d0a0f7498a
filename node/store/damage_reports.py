"""How damage to an LMDB database becomes known: by an error, or by the crash of the process that read it.

Whoever notices damage calls `report_damage`. The listener hears of it even if a caller handles the error.
"""

import errno
import faulthandler
import os
import re
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Final

import lmdb

from node.files.file_lock import mark_in_use

CRASH: Final = "crash"
"""A file in a database's directory. It is empty until a fatal signal ends the owner, and then has its stack."""
CRASHED: Final = "LMDB crashed on it"
CORRUPTION: Final = (
    lmdb.BadTxnError,
    lmdb.CorruptedError,
    lmdb.CursorFullError,
    lmdb.IncompatibleError,
    lmdb.InvalidError,
    lmdb.PageFullError,
    lmdb.PageNotFoundError,
    lmdb.VersionMismatchError,
)
"""The errors that LMDB raises for a file's content, as opposed to a full disk or wrong permissions."""
_TOP_FRAME: Final = re.compile(rb'first\):\n +File "[^"]*/node/store/(chainrows|compaction|counts|lmdb|reading)\.py"')


class DatabaseDamagedError(OSError):
    """The store or the chain database does not hold what was written to it."""

    def __init__(self, folder: Path, cause: str) -> None:
        super().__init__(errno.EBADMSG, f"the database in {folder} is damaged ({cause}): `lucid-node run` repairs it")
        self.folder = folder
        self.cause = cause


_LISTENERS: Final = list[Callable[[DatabaseDamagedError], object]]()


def report_damage(folder: Path, cause: str) -> DatabaseDamagedError:
    """Tell this process's listeners that a database is damaged, and return the error to raise."""
    error = DatabaseDamagedError(folder, cause)
    for listener in _LISTENERS:
        listener(error)
    return error


@contextmanager
def listening_for_damage(listener: Callable[[DatabaseDamagedError], object]) -> Iterator[None]:
    """Call `listener` for each report during the block, in the thread that makes it."""
    _LISTENERS.append(listener)
    try:
        yield
    finally:
        _LISTENERS.remove(listener)


@contextmanager
def recording_crashes(folder: Path) -> Iterator[None]:
    """Save the stack if a fatal signal ends this process, as happens when LMDB follows a damaged pointer."""
    with ExitStack() as stack:
        with suppress(OSError):  # opening the database reports an unusable directory
            folder.mkdir(mode=0o700, exist_ok=True)
            descriptor = os.open(folder / CRASH, os.O_RDWR | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC, 0o600)
            stack.callback(os.close, descriptor)
            faulthandler.enable(descriptor, all_threads=False)
            stack.callback(faulthandler.disable)
            mark_in_use(descriptor)  # shows node/control/client that the node runs, even without a socket
            os.utime(descriptor)  # shows node/health/verdict when it started
        yield


def take_crash(folder: Path) -> str | None:
    """Clear the saved stack. If the crash was in a call to LMDB, return the name of the calling module."""
    try:
        if stack := (folder / CRASH).read_bytes():
            os.truncate(folder / CRASH, 0)
    except OSError:
        return None
    frame = _TOP_FRAME.search(stack)
    return None if frame is None else frame[1].decode()
