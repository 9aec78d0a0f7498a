"""The outcome of the last backup, restore tests and scrub, stored for `status` and `doctor`."""

import json
import shlex
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Annotated, ClassVar, Final

from consensus.ids import Millis
from consensus.records import Most, pack, unpack
from node.console import format_count, format_time
from node.control.schema import json_as
from node.files.failures import reporting_failure
from node.files.state_file import DamagedFileError, OnDamage, StateFile
from pipeline import durable

DAY_MS: Final = 86_400_000
OVERDUE_MS: Final = 2 * DAY_MS
SCRUB: Final = ""
"""The place of a check of the data directory itself."""
_FAILED_CHECKS: Final = "failed-checks"


@dataclass(frozen=True, slots=True)
class BackupAccount:
    """The backup status of a node. A time of 0 means never."""

    VERSION: ClassVar = 1
    made: Millis = Millis(0)  # noqa: RUF009 - no more than an integer
    """The time of the newest snapshot."""
    tried: Millis = Millis(0)  # noqa: RUF009
    place: Annotated[str, Most(4096)] = ""
    """The destination of the newest snapshot."""
    trouble: Annotated[str, Most(2000)] = ""
    """The reason why the last run failed or its snapshot is incomplete; empty after a clean run."""
    drilled: Millis = Millis(0)  # noqa: RUF009
    """The time of the last snapshot that passed a restore test."""


BACKUP_STATUS: Final = StateFile(
    "backups/account", partial(unpack, BackupAccount), OnDamage.REBUILD, "the result of the last backup is unknown"
)
FAILED_CHECKS: Final = StateFile(
    f"backups/{_FAILED_CHECKS}",
    json_as(dict[str, str]),
    OnDamage.IGNORE,
    "damage that earlier checks found is not shown",
    "run `rm {file}`, then `lucid-node scrub`, and check each backup again",
)


def load_backup_status(directory: Path) -> BackupAccount:
    """Return the backup status stored in a directory, or an empty one if it cannot be read."""
    return BACKUP_STATUS.read(_file(directory)) or BackupAccount()


def save_backup_status(directory: Path, account: BackupAccount) -> None:
    """Store the status. A write error is only reported: a backup of a full or read-only disk is still valid."""
    with reporting_failure(directory.parent, "backup-status", "the result of the last backup cannot be saved"):
        directory.mkdir(mode=0o700, exist_ok=True)
        durable.replace(_file(directory), pack(account))


def overdue_warning(account: BackupAccount, now: Millis) -> str | None:
    """Return a warning if the last backup is missing, overdue or incomplete, or else None.

    Call this only for a node with a configured destination.
    """
    why = f" ({account.trouble})" if account.trouble else ""
    if not account.made:
        return f"this node was never backed up{why}: run `lucid-node backup`"
    if now - account.made > OVERDUE_MS:
        days = (now - account.made) // DAY_MS
        return f"the last backup is {format_count(days, 'day')} old{why}: run `lucid-node backup`"
    return incomplete_warning(account)


def incomplete_warning(account: BackupAccount) -> str | None:
    """Return a warning if the newest snapshot is incomplete, or else None."""
    if account.trouble and account.tried == account.made:
        return f"the last backup is incomplete: {account.trouble}"
    return None


def backup_command(configured: str, used: str) -> str:
    """Return the command to advise: without a `configured` destination it has to name one, `used` if that is known."""
    return "`lucid-node backup`" if configured else f"`lucid-node backup --to {shlex.quote(used or 'DIR')}`"


def failure_warning(account: BackupAccount, configured: str) -> str | None:
    """Return a warning if a run has failed since the newest snapshot, or else None."""
    if account.trouble and account.tried != account.made:
        command = backup_command(configured, account.place)
        return f"the attempt of {format_time(account.tried)} failed ({account.trouble}): run {command} again"
    return None


def load_failed_checks(directory: Path) -> dict[str, str]:
    """Return the warning about each place whose last check failed: a destination's title, or `SCRUB`."""
    return FAILED_CHECKS.read(directory / _FAILED_CHECKS) or {}


def save_check(directory: Path, title: str, warning: str | None) -> None:
    """Store the warning about a place, or remove it. A write error is only reported, as for the status."""
    try:
        warnings = FAILED_CHECKS.read_strictly(directory / _FAILED_CHECKS) or {}
    except DamagedFileError:
        return  # it may hold warnings about other places, and its remedy repeats every check
    with reporting_failure(directory.parent, "check-result", "the result of a scrub or backup check cannot be saved"):
        if warnings.pop(title, None) == warning:
            return
        if warning is not None:
            warnings[title] = warning
        directory.mkdir(mode=0o700, exist_ok=True)
        durable.replace(directory / _FAILED_CHECKS, json.dumps(warnings).encode())


def _file(directory: Path) -> Path:
    return directory / "account"
