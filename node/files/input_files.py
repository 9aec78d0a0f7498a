"""Reading files that the user names, with clear errors. Small files such as vaults and network files are read whole."""

import mmap
import os
import stat
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import BinaryIO

from node.exits import UnavailableError, UsageError, explain_os_errors, reason


@contextmanager
def open_input(name: str | Path, what: str) -> Iterator[BinaryIO]:
    """Open a file for reading. Raise UnavailableError if unreadable, a directory, or a device, which may never end."""
    try:
        with open(name, "rb") as file:
            if stat.S_ISCHR(os.fstat(file.fileno()).st_mode) and not file.isatty():
                raise UnavailableError(f"{name} is a device, not a valid {what}")
            yield file
    except IsADirectoryError:
        raise UnavailableError(f"{name} is a directory, not a valid {what}: name a file in it") from None
    except OSError as error:
        raise UnavailableError(f"{name} cannot be read: {reason(error)}") from error


def read_input(name: str | Path, most: int, what: str, *, may_be_empty: bool = False) -> bytes:
    """Return the contents of a file of at most `most` bytes.

    Raise UsageError if it is larger or empty, and UnavailableError if it cannot be read.
    """
    with open_input(name, what) as file:
        size = os.fstat(file.fileno()).st_size
        data = b"" if size > most else file.read(size + 1)  # `read` allocates all that it is asked for
        if len(data) > size:  # a pipe reports no size
            data += file.read(most - size)
    if max(size, len(data)) > most:
        raise UsageError(f"{name} is not a valid {what}: it is larger than {most} bytes")
    if not data and not may_be_empty:
        raise UsageError(f"{name} is empty, not a valid {what}: it was not written completely, or it is the wrong file")
    return data


@contextmanager
def map_input(name: str | Path) -> Iterator[memoryview]:
    """Map a file into memory. Raise UnavailableError if it cannot be read."""
    with explain_os_errors(f"{name} cannot be read"), open(name, "rb") as file:
        length = os.fstat(file.fileno()).st_size
        view = mmap.mmap(file.fileno(), length, access=mmap.ACCESS_READ) if length else None
    whole = memoryview(view or b"")
    try:
        yield whole
    finally:
        with suppress(BufferError):  # a propagating exception may still hold a slice of the view
            whole.release()
            if view is not None:
                view.close()
