"""The backups at a destination, described so that their owner can choose one."""

import os
from collections.abc import Iterable
from pathlib import Path
from typing import TypedDict

from node.backup.deletions.tombstones import StoredTombstones
from node.backup.storage.inventory import Coverage, read_origin
from node.backup.storage.snapshots import SnapshotCatalog, choose
from node.backup_destinations.repository import SnapshotSeries
from node.exits import CommandError, ErrorId, UnavailableError
from node.objectstore.backends import DirectoryObjectStore, ObjectStore
from node.text.console import format_count, format_time, shell_word
from node.wallet.vault import Secrets


class BackupOverview(TypedDict):
    """One node's backup, by the snapshot that a restore would choose."""

    place: str
    id: str
    """The value of --node that selects it."""
    node: str
    computer: str
    """The host name, if the snapshot has it."""
    at: int
    sessions: int
    problem: str
    """Why it cannot be read, or nothing."""


def describe_backups(store: ObjectStore, nodes: Iterable[Secrets]) -> list[BackupOverview]:
    """Describe the backups that some keys open, the newest first."""
    return sorted((_describe(store, secrets) for secrets in nodes), key=lambda backup: -backup["at"])


def _describe(store: ObjectStore, secrets: Secrets) -> BackupOverview:
    series = SnapshotSeries.all_of(secrets)
    node = secrets.identity.public.hex()
    backup = BackupOverview(place=store.title, id=series[0].name, node=node, computer="", at=0, sessions=0, problem="")
    try:
        snapshot = choose(SnapshotCatalog(store, series)).snapshot
        backup["at"] = snapshot.copy.at
        backup["computer"] = read_origin(store, snapshot.series, snapshot.copy).computer
        sessions = Coverage.load(store, snapshot.series, snapshot.copy).inventory.sessions
        backup["sessions"] = len(sessions.keys() - StoredTombstones(store, series).tombstones.keys())
    except CommandError as error:
        backup["problem"] = str(error)
    return backup


def format_backup(backup: BackupOverview) -> str:
    """Describe a backup in one line."""
    content = backup["problem"] or f"{format_time(backup['at'])}, {format_count(backup['sessions'], 'session')}"
    return (
        f"--node {backup['id'][:8]}  {backup['computer'] or 'unknown computer'} (node {backup['node'][:12]}), {content}"
    )


def is_denied(folder: Path) -> bool:
    """Return whether this user lacks the permission to read a folder, or the keys of the backup in it."""
    return any(os.path.isdir(path) and not os.access(path, os.R_OK | os.X_OK) for path in (folder, folder / "keys"))


def ownership_command(folder: Path) -> str:
    """Return the command that gives a backup to this user."""
    return f"sudo chown -R {os.getuid()}:{os.getgid()} {shell_word(folder)}"


def check_readable(store: ObjectStore) -> None:
    """Raise UnavailableError with the remedy if a backup belongs to another user, as it may on a new computer."""
    if isinstance(store, DirectoryObjectStore) and is_denied(store.root):
        command = ownership_command(store.root)
        raise UnavailableError(
            f"{store.title} cannot be read: permission denied. If it is your backup, the old computer wrote it under "
            f"another user ID: run `{command}`",
            ErrorId.BACKUP_UNREADABLE,
            command=command,
        )
