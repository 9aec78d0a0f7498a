"""Whether a restored data directory may erase what it shares with its original.

    unanswered ── the owner says "trial" ──→ declared trial ── `replace-original` ──→ replacement
      │    ↑
      │    └── the original turns out to be in use ──┐
      └── a manual `backup` or `backup forget` ──→ assumed replacement ── `replace-original` ──→ replacement

An assumed replacement (node/backup/deletions/replacement) prunes snapshots, but erases none of the original's sessions.
The state is in the backup state directory, which snapshots leave out. A data directory without it, such as one that a
release up to 0.4.0 restored, is a replacement.
"""

import json
import os
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Final

from node.exits import UsageError
from node.files.state_file import OnDamage, StateFile
from pipeline import durable

REPLACE_COMMAND: Final = "`lucid-node backup replace-original`"
UNTIL_REPLACED: Final = f"you delete it in the original too, or run {REPLACE_COMMAND}"
"""When the shared copies of a session that was deleted in a trial go, as a clause that follows "until"."""
_UNDECIDED: Final = "trial-undecided"
_DECLARED: Final = "trial"


@dataclass(frozen=True, slots=True)
class UnansweredRestore:
    """A restore whose owner has not said whether it replaces the original. Release 0.5.0 recorded none of this."""

    at: int = 0
    """When it was restored."""
    destination: str = ""
    """The key of the destination from which it was restored."""
    newest: int = 0
    """The ID of the newest snapshot there at that time."""
    originals: tuple[str, ...] = ()
    """The paths at which the original may be, if it is on this machine."""
    withheld: tuple[str, ...] | None = None
    """The sessions that were deleted before it was assumed to be a replacement, or None if it is not."""
    last_started: int = 0
    """The latest start of a restored session, whose clock may have been ahead. Release 0.6.0 did not record it."""

    def precedes(self, started: int) -> bool:
        """Return whether a session with this start time is known to have been recorded after the restore."""
        return self.at > 0 and started > max(self.at, self.newest, self.last_started)


def _parse(data: bytes) -> UnansweredRestore:
    if not data:
        return UnansweredRestore()
    fields = json.loads(data)
    withheld = None if fields["withheld"] is None else tuple(bytes.fromhex(each).hex() for each in fields["withheld"])
    originals = tuple(map(str, fields["originals"]))
    return UnansweredRestore(
        int(fields["at"]),
        str(fields["destination"]),
        int(fields["newest"]),
        originals,
        withheld,
        int(fields.get("last_started", 0)),
    )


UNANSWERED_RESTORE: Final = StateFile(
    f"backups/{_UNDECIDED}",
    _parse,
    OnDamage.IGNORE,
    "this restored data directory erases nothing in backups",
    f"if the original is no longer in use, run {REPLACE_COMMAND}",
)


def is_restored(backup_state: Path) -> bool:
    """Return whether the directory has sessions from a backup (node/backup_destinations/cache)."""
    return os.path.exists(backup_state / "written-restored")


def load_unanswered(backup_state: Path) -> UnansweredRestore | None:
    """Return the record of the restore, or None if the directory was not restored or its owner has answered."""
    if is_declared_trial(backup_state) or not os.path.lexists(backup_state / _UNDECIDED):
        return None
    return UNANSWERED_RESTORE.read(backup_state / _UNDECIDED) or UnansweredRestore()


def is_unconfirmed(backup_state: Path) -> bool:
    """Return whether the directory was restored, and its owner has not said that it replaces the original."""
    return is_declared_trial(backup_state) or os.path.lexists(backup_state / _UNDECIDED)


def is_assumed_replacement(backup_state: Path) -> bool:
    """Return whether the directory replaces its original only because it was used like a replacement."""
    return (restore := load_unanswered(backup_state)) is not None and restore.withheld is not None


def is_trial(backup_state: Path) -> bool:
    """Return whether the directory was restored, and is neither said nor assumed to replace the original."""
    return is_unconfirmed(backup_state) and not is_assumed_replacement(backup_state)


def is_declared_trial(backup_state: Path) -> bool:
    """Return whether the owner has said that the original stays in use."""
    return os.path.lexists(backup_state / _DECLARED)


def kind_of_restore(backup_state: Path) -> str:
    """Return what messages call a directory that is not confirmed. Only its owner calls it a trial."""
    return "a trial restore" if is_declared_trial(backup_state) else "an unconfirmed restore"


def trial_notice(backup_state: Path) -> str:
    """Return why the directory erases nothing elsewhere, and how to change that."""
    return (
        f"this data directory is {kind_of_restore(backup_state)}, so it erases nothing in backups or other storage: "
        f"if the original is no longer in use, run {REPLACE_COMMAND}"
    )


def may_erase_elsewhere(backup_state: Path) -> bool:
    """Return whether the directory may erase what no original could put back: replicas and offloaded recordings."""
    return _is_readable(backup_state) and not is_unconfirmed(backup_state)


def may_erase_backups(backup_state: Path) -> bool:
    """Return whether the directory is known to be no trial, which requires that its state can be read."""
    return _is_readable(backup_state) and not is_trial(backup_state)


def _is_readable(backup_state: Path) -> bool:
    return os.access(backup_state, os.X_OK) or not os.path.lexists(backup_state)


def refuse_in_trial(backup_state: Path) -> None:
    """Raise UsageError if the directory must erase nothing in backups."""
    if is_trial(backup_state):
        raise UsageError(trial_notice(backup_state))
    if not _is_readable(backup_state):
        raise UsageError(f"{backup_state} cannot be read: check its owner")


def begin_trial(backup_state: Path, restore: UnansweredRestore | None = None) -> None:
    """Mark a directory as a trial, before its restore makes it usable. Raises OSError."""
    durable.make_directory(backup_state)
    save_unanswered(backup_state, restore or UnansweredRestore())


def save_unanswered(backup_state: Path, restore: UnansweredRestore) -> None:
    """Store the record of the restore. Raises OSError."""
    durable.replace(backup_state / _UNDECIDED, json.dumps(asdict(restore)).encode())


def answer_trial(backup_state: Path, *, replaces_original: bool | None) -> None:
    """Record the owner's answer, if there is one and the directory still needs it. Raises OSError."""
    if replaces_original is None or not is_unconfirmed(backup_state):
        return
    if replaces_original:
        durable.remove(backup_state / _DECLARED)
    else:
        durable.replace(backup_state / _DECLARED, b"")
    durable.remove(backup_state / _UNDECIDED)
