"""Exit codes, and the errors that end a command with them."""

import errno
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from enum import StrEnum, auto
from typing import Any, ClassVar, Final, TypedDict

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


class ErrorId(StrEnum):
    """The errors that a program can tell apart. The values are a released interface: see docs/reference/errors.md."""

    # General
    INTERRUPTED = auto()
    INTERNAL_ERROR = auto()
    DISK_FULL = auto()
    LOG_UNWRITABLE = auto()
    INVALID_FIELD = auto()
    # Signing in
    SIGN_IN_WRONG = auto()
    TOTP_WRONG = auto()
    TOTP_SETUP_WRONG = auto()
    ACCOUNT_REQUIRED = auto()
    RATE_LIMITED = auto()
    SCOPE_MISSING = auto()
    WORKSTATIONS_LIMITED = auto()
    FORM_OUTDATED = auto()
    SIGN_IN_LINK_EXPIRED = auto()
    WATCH_LINK_EXPIRED = auto()
    # Passphrases and keys
    PASSPHRASES_DIFFER = auto()
    PASSPHRASE_TOO_SHORT = auto()
    PASSPHRASE_REUSED = auto()
    PASSPHRASE_WRONG = auto()
    CURRENT_PASSPHRASE_WRONG = auto()
    KEYRING_UNAVAILABLE = auto()
    KEY_EXPORT_INVALID = auto()
    KEY_EXPORT_MISMATCH = auto()
    # Typed and pasted values
    NAME_INVALID = auto()
    NAME_TAKEN = auto()
    NAME_NOT_ONE_LINE = auto()
    REASON_NOT_ONE_LINE = auto()
    TEXT_EMPTY = auto()
    TEXT_TOO_LONG = auto()
    TEXT_HAS_CONTROLS = auto()
    DATES_REVERSED = auto()
    DURATION_INVALID = auto()
    INVITATION_INVALID = auto()
    NETWORK_MISSING = auto()
    TRON_ADDRESS_INVALID = auto()
    ADDRESS_CHECKSUM = auto()
    KYC_LINE_INVALID = auto()
    # Sessions
    SESSION_NOT_FOUND = auto()
    SESSION_DELETED = auto()
    SESSION_ON_HOLD = auto()
    SESSION_RECORDING = auto()
    SESSION_NOT_CLOSED = auto()
    SESSION_NOT_SEALED = auto()
    SESSION_NOT_VIDEO = auto()
    SESSION_ELSEWHERE = auto()
    SELECTION_EXPIRED = auto()
    IMPORT_DAMAGED = auto()
    IMPORT_NOT_PLAYABLE = auto()
    IMPORT_PACKED = auto()
    IMPORT_NO_PROOF = auto()
    IMPORT_NEWER = auto()
    IMPORT_CONFLICT = auto()
    IMPORT_OWN = auto()
    EXCERPT_BEYOND_END = auto()
    EXCERPT_ALL_WITHHELD = auto()
    EXCERPT_TOO_SHORT = auto()
    EXCERPT_IMPOSSIBLE = auto()
    EXCERPT_TIME_OUTSIDE = auto()
    EXCERPT_TIME_NEEDS_DATE = auto()
    EXCERPT_TIME_NEEDS_OFFSET = auto()
    # Recording and sharing
    MONITOR_NAME_MISSING = auto()
    WINDOW_NAME_MISSING = auto()
    AREA_MISSING = auto()
    FRESH_DESKTOP_REQUIRED = auto()
    ALREADY_RECORDING = auto()
    GUEST_HAS_CONTROL = auto()
    # Settings and backups
    SETTINGS_CHANGED = auto()
    INSIDE_DATA_DIRECTORY = auto()
    DIRECTORY_MISSING = auto()
    DIRECTORY_UNWRITABLE = auto()
    DISK_READ_ONLY = auto()
    BACKUP_NOT_FOUND = auto()
    BACKUP_UNREADABLE = auto()


class ErrorFields(TypedDict, total=False):
    """An error as JSON."""

    error: str
    error_id: str
    error_values: dict[str, object]


class IdentifiedError(LucidError):
    """An error that code recognises by its identifier. Its message is for people, and may change.

    Without an identifier of its own, it has the identifier and the values of the error that it is raised from.
    """

    def __init__(self, message: str = "", error_id: str | None = None, /, **values: object) -> None:
        super().__init__(message)
        self._error_id = error_id
        self._values = values

    @property
    def error_id(self) -> str | None:
        """An ErrorId's value, or an unknown one from a newer version."""
        return self._identity()[0]

    @property
    def error_values(self) -> Mapping[str, object]:
        """The details that belong to the identifier, such as a limit."""
        return self._identity()[1]

    def _identity(self) -> tuple[str | None, Mapping[str, object]]:
        error: BaseException | None = self
        seen = list[BaseException]()  # `raise first from its_wrapper` closes a circle
        while error is not None and error not in seen:
            if isinstance(error, IdentifiedError) and error._error_id:
                return error._error_id, error._values
            if getattr(error, "errno", None) in {errno.ENOSPC, errno.EDQUOT}:
                return ErrorId.DISK_FULL, {}
            seen.append(error)
            error = error.__cause__
        return None, {}

    def fields(self) -> ErrorFields:
        """Return the message, and the identifier and values if there are any, as JSON fields."""
        if self.error_id is None:
            return {"error": str(self)}
        return {"error": str(self), "error_id": self.error_id, "error_values": dict(self.error_values)}


class CommandError(IdentifiedError):
    """An error that ends a command. Its message is one line that names the cause and the fix."""

    code: ClassVar[int]

    def to_json(self) -> dict[str, object]:
        """Return the fields and the exit code, which report this error to another process or to a script."""
        return {**self.fields(), "code": self.code}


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


class InternalError(CommandError):
    """The report of an unexpected exception."""

    code = CRASHED


CODES: Final[dict[int, type[CommandError]]] = {
    kind.code: kind for kind in (CheckFailedError, UsageError, UnavailableError)
}
"""The error class for each exit code, used to re-raise an error that another process reported."""


def error_from_json(fields: Mapping[str, Any], kind: type[CommandError] | None = None) -> CommandError:
    """Rebuild an error from `to_json`. Its class is `kind`, or else that of its exit code."""
    kind = kind or CODES.get(fields.get("code", UNAVAILABLE), UnavailableError)
    return kind(fields["error"], fields.get("error_id"), **fields.get("error_values", {}))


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
