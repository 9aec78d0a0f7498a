"""Exit codes, and the errors that end a command with them."""

import errno
from collections.abc import Iterator
from contextlib import contextmanager
from typing import ClassVar, Final

from consensus.errors import LucidError

DONE: Final = 0
NO: Final = 1
USAGE: Final = 2
UNAVAILABLE: Final = 3
CRASHED: Final = 4
"""An unexpected exception: a bug, not a result."""
MEANINGS: Final = {
    DONE: "success",
    NO: "a check failed or a request was refused",
    USAGE: "usage or configuration error; a retry would fail too",
    UNAVAILABLE: "not possible now, because something is missing, busy or full",
    CRASHED: "internal error; please report it",
}


class CommandError(LucidError):
    """An error that ends a command. Its message is one line that names the cause and the fix."""

    code: ClassVar[int]


class UsageError(CommandError):
    """The request or the configuration is invalid, so a retry would fail too."""

    code = USAGE


class UnavailableError(CommandError):
    """The request cannot be completed now, because something is missing, busy or full."""

    code = UNAVAILABLE


class NotFoundError(UnavailableError):
    """The request names a session that this node does not have. The web UI answers with status 404."""


class CheckFailedError(CommandError):
    """A check failed or a request was refused."""

    code = NO


CODES: Final[dict[int, type[CommandError]]] = {
    kind.code: kind for kind in (CheckFailedError, UsageError, UnavailableError)
}
"""The error class for each exit code, used to re-raise an error that another process reported."""


_ERRNO_MESSAGES: Final = {
    errno.ENOSPC: "no space left on the disk: free some space, or choose another location",
    errno.EDQUOT: "your disk quota is exceeded: free some space, or choose another location",
    errno.EFBIG: (
        "the file is too large for this file system (FAT32 allows 4 GB): choose another location, "
        "or format the disk as exFAT"
    ),
    errno.EROFS: "the file system is read-only: choose another location",
    errno.EACCES: "permission denied",
    errno.ENOENT: "no such file or directory",
    errno.EISDIR: "it is a directory",
    errno.EEXIST: "a file with that name already exists",
    errno.ENOTDIR: "a part of the path is a file, not a directory",
    errno.EMFILE: "too many files are open: raise `ulimit -n`",
    errno.ENOMEM: "not enough memory: close other programs, or raise `ulimit -v`",
    errno.EIO: "disk I/O error: check the disk's cable, then `dmesg`",
}


def reason(error: OSError) -> str:
    """Describe an operating system error, with a fix if one is known."""
    return _ERRNO_MESSAGES.get(error.errno or 0, error.strerror or str(error))


@contextmanager
def explain_os_errors(what: str) -> Iterator[None]:
    """Turn an OSError into an UnavailableError with the message `what: reason`."""
    try:
        yield
    except OSError as error:
        raise UnavailableError(f"{what}: {reason(error)}") from error


# Names from earlier releases.
Ended = CommandError
Usage = UsageError
Unavailable = UnavailableError
Refuted = CheckFailedError
