"""The stored outcome of the last backup, restore test and scrub: for the node, and for each destination."""

import glob
import json
import os
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Annotated, ClassVar, Final, TypedDict, Unpack

from consensus.ids import Millis
from consensus.records import Most, pack, unpack
from node.backup_destinations.destination import cache_folder, make_folder
from node.control.schema import json_as
from node.files.failures import activity_for, reporting_failure
from node.files.state_file import DamagedFileError, OnDamage, StateFile
from pipeline import durable

OLD_VAULT: Final = "old-passphrase.json"
"""The empty note that exists while a destination lacks the vault with the current passphrase."""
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


class _AccountChanges(TypedDict, total=False):
    made: Millis
    tried: Millis
    place: str
    trouble: str
    drilled: Millis


BACKUP_STATUS: Final = StateFile(
    "backups/account", partial(unpack, BackupAccount), OnDamage.REBUILD, "the result of the last backup is unknown"
)
DESTINATION_STATUS: Final = replace(BACKUP_STATUS, pattern="backups/copies/*/account")
FAILED_CHECKS: Final = StateFile(
    f"backups/{_FAILED_CHECKS}",
    json_as(dict[str, str]),
    OnDamage.IGNORE,
    "damage that earlier checks found is not shown",
    "run `rm {file}`, then `lucid-node scrub`, and check each backup again",
)


def load_backup_status(directory: Path, key: str = "") -> BackupAccount:
    """Return the backup status of a node, or of the destination with this key. It is empty if it cannot be read."""
    overall = BACKUP_STATUS.read(_file(directory)) or BackupAccount()
    if not key:
        return overall
    own = DESTINATION_STATUS.read(_file(cache_folder(directory, key)))
    return own or (overall if overall.place == key and not _has_own_statuses(directory) else BackupAccount())


def _has_own_statuses(directory: Path) -> bool:
    """Releases up to 0.4.0 kept only the node's status, which describes the destination that was used last."""
    return bool(glob.glob("copies/*/account", root_dir=directory))


def update_backup_status(directory: Path, key: str, **changes: Unpack[_AccountChanges]) -> None:
    """Change the status of the node, and that of a destination unless `key` is empty."""
    if key:
        account = replace(load_backup_status(directory, key), **changes)
        folder = cache_folder(directory, key)
        activity = activity_for("backup-status", folder.name)
        with reporting_failure(directory.parent, activity, f"the result of the last backup at {key} cannot be saved"):
            durable.make_directory(folder)
            durable.replace(_file(folder), pack(account))
    save_backup_status(directory, replace(load_backup_status(directory), **changes))


def save_backup_status(directory: Path, account: BackupAccount) -> None:
    """Store the status. A write error is only reported: a backup of a full or read-only disk is still valid."""
    with reporting_failure(directory.parent, "backup-status", "the result of the last backup cannot be saved"):
        make_folder(directory)
        durable.replace(_file(directory), pack(account))


def load_failed_checks(directory: Path) -> dict[str, str]:
    """Return the warning about each place whose last check failed: a destination's key, or `SCRUB`."""
    return FAILED_CHECKS.read(directory / _FAILED_CHECKS) or {}


def save_check(directory: Path, key: str, warning: str | None) -> None:
    """Store the warning about a place, or remove it. A write error is only reported, as for the status."""
    try:
        warnings = FAILED_CHECKS.read_strictly(directory / _FAILED_CHECKS) or {}
    except DamagedFileError:
        return  # it may hold warnings about other places, and its remedy repeats every check
    with reporting_failure(directory.parent, "check-result", "the result of a scrub or backup check cannot be saved"):
        if warnings.pop(key, None) == warning:
            return
        if warning is not None:
            warnings[key] = warning
        make_folder(directory)
        durable.replace(directory / _FAILED_CHECKS, json.dumps(warnings).encode())


def has_old_passphrase(state: Path, key: str) -> bool:
    """Return whether a destination has missed a change of the passphrase."""
    return os.path.exists(cache_folder(state, key) / OLD_VAULT)


def _file(directory: Path) -> Path:
    return directory / "account"
