"""Whether a restored data directory is still a trial: it erases nothing that it shares with its original.

The state is an empty file in the backup state directory, which snapshots leave out. A data directory without one,
such as one that an earlier release restored, is no trial.
"""

import os
from pathlib import Path
from typing import Final

from node.exits import UsageError
from pipeline import durable

REPLACE_COMMAND: Final = "`lucid-node backup replace-original`"
UNTIL_REPLACED: Final = f"you delete it in the original too, or run {REPLACE_COMMAND}"
"""When the shared copies of a session that was deleted in a trial go, as a clause that follows "until"."""
TRIAL_NOTICE: Final = (
    "this data directory is a trial restore, so it erases nothing in backups or other storage, and may stop backing "
    f"up: if the original is no longer in use, run {REPLACE_COMMAND}"
)
_UNDECIDED: Final = "trial-undecided"
_DECLARED: Final = "trial"


def is_restored(backup_state: Path) -> bool:
    """Return whether the directory has sessions from a backup (node/backup_destinations/cache)."""
    return os.path.exists(backup_state / "written-restored")


def is_trial(backup_state: Path) -> bool:
    """Return whether the directory was restored, and its owner has not said that it replaces the original."""
    return is_declared_trial(backup_state) or os.path.lexists(backup_state / _UNDECIDED)


def is_declared_trial(backup_state: Path) -> bool:
    """Return whether the owner has said that the original stays in use."""
    return os.path.lexists(backup_state / _DECLARED)


def may_erase_elsewhere(backup_state: Path) -> bool:
    """Return whether the directory is known to be no trial, which requires that its state can be read."""
    is_readable = os.access(backup_state, os.X_OK) or not os.path.lexists(backup_state)
    return is_readable and not is_trial(backup_state)


def refuse_in_trial(backup_state: Path) -> None:
    """Raise UsageError if the directory must erase nothing elsewhere."""
    if not may_erase_elsewhere(backup_state):
        raise UsageError(TRIAL_NOTICE if is_trial(backup_state) else f"{backup_state} cannot be read: check its owner")


def begin_trial(backup_state: Path) -> None:
    """Mark a directory as a trial, before its restore makes it usable. Raises OSError."""
    backup_state.mkdir(mode=0o700, exist_ok=True)
    durable.replace(backup_state / _UNDECIDED, b"")


def answer_trial(backup_state: Path, *, replaces_original: bool | None) -> None:
    """Record the owner's answer, if there is one and the directory is a trial. Raises OSError."""
    if replaces_original is None or not is_trial(backup_state):
        return
    if replaces_original:
        (backup_state / _DECLARED).unlink(missing_ok=True)
    else:
        durable.replace(backup_state / _DECLARED, b"")
    (backup_state / _UNDECIDED).unlink(missing_ok=True)
    durable.sync(backup_state)
