"""How a command ends: its exit code, and the sentence that goes with it."""

import errno
from typing import ClassVar, Final

from consensus.errors import LucidError

DONE: Final = 0
NO: Final = 1
USAGE: Final = 2
UNAVAILABLE: Final = 3
CRASHED: Final = 4
"""Nobody foresaw it: a fault of the program, and no answer."""
EPILOG: Final = "Exit codes: 0 done · 1 the answer is no · 2 usage or configuration · 3 could not be done now · 4 a fault of this program."


class CommandError(LucidError):
    """A command cannot go on; its message is one sentence that names the cause and the mend."""

    code: ClassVar[int]


class UsageError(CommandError):
    """What was asked for makes no sense, or the configuration is wrong: asking again changes nothing."""

    code = USAGE


class UnavailableError(CommandError):
    """It could not be done now: something is missing, busy or full."""

    code = UNAVAILABLE


class CheckFailedError(CommandError):
    """The answer is no."""

    code = NO


CODES: Final[dict[int, type[CommandError]]] = {
    kind.code: kind for kind in (CheckFailedError, UsageError, UnavailableError)
}
"""The way an ending that was told as a number ends here."""


_MENDS: Final = {
    errno.ENOSPC: "there is no room left on that disk: free some, or name another place",
    errno.EDQUOT: "your share of that disk is used up: free some, or name another place",
    errno.EFBIG: "that disk holds no file so large (FAT32 ends at 4 GB): name another place, or format it as exFAT",
    errno.EROFS: "that disk can only be read: name another place",
    errno.EACCES: "permission denied",
    errno.ENOENT: "there is no such file or folder",
    errno.EISDIR: "it is a folder",
    errno.EEXIST: "there is something of that name already",
    errno.ENOTDIR: "what should be a folder in its name is a file",
    errno.EMFILE: "too many files are open: raise `ulimit -n`",
    errno.ENOMEM: "there is not enough memory: end other programs, or raise `ulimit -v`",
    errno.EIO: "the disk fails: look at its cable, then at `dmesg`",
}


def reason(error: OSError) -> str:
    """Why the system refused something, with the mend where there is one."""
    return _MENDS.get(error.errno or 0, error.strerror or str(error))


# Names of earlier releases.
Ended = CommandError
Usage = UsageError
Unavailable = UnavailableError
Refuted = CheckFailedError
