"""Files that a command writes for people: whole, durable and under a name that was free, or not there at all."""

import contextlib
import os
from collections.abc import Iterator
from pathlib import Path
from typing import BinaryIO

from node.exits import UnavailableError, UsageError, reason
from pipeline import durable


@contextlib.contextmanager
def output(name: str | Path, size: int = 0, mode: int = 0o600) -> Iterator[BinaryIO]:
    """A file that appears whole or not at all, refused before the block where it could not: give its size if that is known.

    Raises Usage for a name that is taken or none, Unavailable where nothing can be written.
    """
    if not str(name):
        raise UsageError("the name of a file to write is empty: name one")
    if os.path.isdir(name):
        raise UsageError(f"{name} is a folder: name a new file in it")
    try:
        with durable.new(Path(name), mode, size) as out:
            yield out
    except FileExistsError:
        raise UsageError(f"{name} exists already; nothing was changed: name another file") from None
    except OSError as error:
        read = error.filename if error.filename2 is None else None
        if read is not None and Path(read).parent != Path(name).parent:  # what the block could not read
            raise UnavailableError(f"{read} cannot be read: {reason(error)}") from error
        raise UnavailableError(f"{name} cannot be written: {reason(error)}") from error
