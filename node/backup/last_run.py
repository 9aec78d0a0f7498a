"""What `status` and `doctor` say about the last backup."""

import shlex
from collections.abc import Collection
from dataclasses import replace
from pathlib import Path
from typing import Final

from consensus.ids import Millis, SessionId
from consensus.time_units import DAY_MS
from node.backup_destinations.outcomes import BackupAccount, load_backup_status
from node.backup_destinations.registry import load_receipts
from node.home.trial_restore import is_declared_trial, is_restored
from node.sessions.id_prefix import name_sessions
from node.text.console import format_count, format_time

OVERDUE_MS: Final = 2 * DAY_MS


def load_shown_status(directory: Path) -> BackupAccount:
    """Return a node's status. Until a restored one makes a backup, its newest snapshot is the one it came from."""
    account = load_backup_status(directory)
    if not account.made and is_restored(directory):
        for receipt in load_receipts(directory):
            if not receipt.destination.is_retired:
                return replace(account, made=receipt.made, place=receipt.title)
    return account


def load_overdue_warning(directory: Path, now: Millis) -> str | None:
    """Return a node's `overdue_warning`. A declared trial owes no backup until it has made one of its own."""
    if is_declared_trial(directory) and not load_backup_status(directory).made:
        return None
    return overdue_warning(load_shown_status(directory), now)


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


def describe_deleted_elsewhere(title: str, sessions: Collection[SessionId]) -> str:
    """Say why backups to a destination leave out some sessions, and what to do."""
    names = name_sessions(sessions)
    return (
        f"backups to {title} leave out {format_count(len(sessions), 'session')} ({names}) deleted on another machine "
        "or in a restored copy: run `lucid-node delete SESSION` here too, or keep it with `lucid-node hold SESSION` "
        "and back up again, or back up to a new destination"
    )
