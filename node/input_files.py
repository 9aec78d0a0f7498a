"""Files that people name: opened, or refused at once with a sentence; small ones, as vaults and network files, read whole."""

import mmap
import os
import stat
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import BinaryIO

from node.exits import UnavailableError, UsageError, reason


@contextmanager
def opened(name: str | Path, what: str) -> Iterator[BinaryIO]:
    """A file to read; raises Unavailable for what cannot be, for folders, and for devices, which may never end."""
    try:
        with open(name, "rb") as file:
            if stat.S_ISCHR(os.fstat(file.fileno()).st_mode) and not file.isatty():
                raise UnavailableError(f"{name} is a device, and no {what}")
            yield file
    except IsADirectoryError:
        raise UnavailableError(f"{name} is a folder, and no {what}: name the file in it") from None
    except OSError as error:
        raise UnavailableError(f"{name} cannot be read: {reason(error)}") from error


def contents(name: str | Path, most: int, what: str, *, may_be_empty: bool = False) -> bytes:
    """The bytes of a file that has so many at the most; raises Usage for a larger or empty one, Unavailable as `opened`."""
    with opened(name, what) as file:
        size = os.fstat(file.fileno()).st_size
        data = b"" if size > most else file.read(most + 1)  # of a pipe the size says nothing
    if max(size, len(data)) > most:
        raise UsageError(f"{name} is no {what}: it has over {most} bytes")
    if not data and not may_be_empty:
        raise UsageError(f"{name} is empty, and no {what}: it was not written whole, or is another file")
    return data


@contextmanager
def mapped(name: str | Path) -> Iterator[memoryview]:
    """A file's bytes without reading them all into memory; raises Unavailable."""
    try:
        with open(name, "rb") as file:
            length = os.fstat(file.fileno()).st_size
            view = mmap.mmap(file.fileno(), length, prot=mmap.PROT_READ) if length else None
    except OSError as error:
        raise UnavailableError(f"{name} cannot be read: {reason(error)}") from error
    whole = memoryview(view or b"")
    try:
        yield whole
    finally:
        with suppress(BufferError):  # an error on its way out still holds a part of it
            whole.release()
            if view is not None:
                view.close()
