"""Atomic, durable creation of the files that commands write. An existing file is never overwritten."""

import contextlib
import os
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import BinaryIO

from node.exits import UnavailableError, UsageError, reason
from pipeline import durable


@contextlib.contextmanager
def output(name: str | Path, size: int = 0, mode: int = 0o600) -> Iterator[BinaryIO]:
    """Create a file that appears completely or not at all. Pass `size`, if known, to fail early when it would not fit.

    Raise UsageError if the name is empty or in use, and UnavailableError if the file cannot be written.
    """
    if not str(name):
        raise UsageError("the output file name is empty: give a name")
    if os.path.isdir(name):
        raise UsageError(f"{name} is a directory: name a new file in it")
    try:
        with durable.new(Path(name), mode, size) as out:
            yield out
    except FileExistsError:
        raise UsageError(f"{name} already exists: choose another name; nothing was changed") from None
    except OSError as error:
        read = error.filename if error.filename2 is None else None
        # the error is from a file that the caller was reading
        if read is not None and Path(read).parent != Path(name).parent:
            raise UnavailableError(f"{read} cannot be read: {reason(error)}") from error
        raise UnavailableError(f"{name} cannot be written: {reason(error)}") from error


def has_content(name: str | Path, content: bytes) -> bool:
    """Return whether a file exists and has exactly this content."""
    try:
        return os.path.getsize(name) == len(content) and Path(name).read_bytes() == content
    except OSError:  # `output` reports it
        return False


def large_temporary_directory() -> Path:
    """Return the directory for a large temporary file. /tmp is often kept in memory."""
    usual = tempfile.gettempdir()
    return Path("/var/tmp" if usual == "/tmp" and os.access("/var/tmp", os.W_OK) else usual)  # noqa: S108
