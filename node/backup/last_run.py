"""What the last backup and the last try to restore it came to, kept in the home for `status` and `doctor`."""

from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, ClassVar, Final

from consensus.encoding import MalformedError
from consensus.ids import Millis
from consensus.records import Most, pack, unpack
from node.config import Home
from node.console import counted
from pipeline import durable

DAY_MS: Final = 86_400_000
LATE_MS: Final = 2 * DAY_MS


@dataclass(frozen=True, slots=True)
class BackupAccount:
    """How the backups of a home do; a time is 0 for never."""

    VERSION: ClassVar = 1
    made: Millis = Millis(0)  # noqa: RUF009 - no more than an integer
    """When the newest copy was made."""
    tried: Millis = Millis(0)  # noqa: RUF009
    place: Annotated[str, Most(4096)] = ""
    """Where that copy is."""
    trouble: Annotated[str, Most(2000)] = ""
    """Why the last run did not end well, or what its copy lacks; empty where all is well."""
    drilled: Millis = Millis(0)  # noqa: RUF009
    """Of which time the copy was that was last restored on trial, and found whole."""


def account_of(home: Home) -> BackupAccount:
    """What is kept of a home's backups."""
    try:
        return unpack(BackupAccount, _file(home).read_bytes())
    except (OSError, MalformedError):
        return BackupAccount()


def keep_account(home: Home, account: BackupAccount) -> None:
    """Keep it, if the disk takes it: a backup of one that does not is a backup all the same."""
    with suppress(OSError):
        home.backups.mkdir(mode=0o700, exist_ok=True)
        durable.replace(_file(home), pack(account))


def late(account: BackupAccount, now: Millis) -> str | None:
    """What is wrong with the backups of a home that has a place for them; None: nothing."""
    why = f" ({account.trouble})" if account.trouble else ""
    if not account.made:
        return f"this home was never backed up{why}: `lucid-node backup` does it now"
    if now - account.made > LATE_MS:
        days = (now - account.made) // DAY_MS
        return f"the last backup is {counted(days, 'day')} old{why}: `lucid-node backup` makes one now"
    return incomplete(account)


def incomplete(account: BackupAccount) -> str | None:
    """Describe what the newest snapshot lacks; None if it is complete."""
    if account.trouble and account.tried == account.made:
        return f"the last backup is not whole: {account.trouble}"
    return None


def _file(home: Home) -> Path:
    return home.backups / "account"
