"""Whether a restored data directory is still a trial: it erases nothing that it shares with its original.

The state is an empty file in the backup state directory, which snapshots leave out. A data directory without one,
such as one that an earlier release restored, is no trial.
"""

import os
from pathlib import Path
from typing import Final

from pipeline import durable

REPLACE_COMMAND: Final = "`lucid-node backup replace-original`"
UNTIL_REPLACED: Final = f"you delete it in the original too, or run {REPLACE_COMMAND}"
"""When the shared copies of a session that was deleted in a trial go, as a clause that follows "until"."""
_UNDECIDED: Final = "trial-undecided"
_DECLARED: Final = "trial"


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


def begin_trial(backup_state: Path, *, is_declared: bool) -> None:
    """Mark a directory that is being restored as a trial. Raises OSError."""
    backup_state.mkdir(mode=0o700, exist_ok=True)
    durable.replace(backup_state / (_DECLARED if is_declared else _UNDECIDED), b"")


def end_trial(backup_state: Path) -> None:
    """Record that the directory replaces its original. Raises OSError."""
    if is_trial(backup_state):
        for name in (_UNDECIDED, _DECLARED):
            (backup_state / name).unlink(missing_ok=True)
        durable.sync(backup_state)
