"""Backup disks that are not found: whether one is away or wiped, and what its owner can do."""

import os
from pathlib import Path
from typing import NamedTuple

from node.backup.last_run import load_failed_checks, save_check
from node.backup.receipts import limit_receipt, shares_disk
from node.backup.source import BackupPaths
from node.backup_destinations.destination import Destination
from node.backup_destinations.local_lock import backup_lock
from node.backup_destinations.presence import all_destinations, find_disks, holds_backup
from node.backup_destinations.receipts import load_receipts
from node.exits import ErrorId, UnavailableError
from node.home import disks
from node.objectstore.backends import ObjectStore
from node.text.console import shell_word


class AbsentDisk(NamedTuple):
    """A disk whose backup is not found."""

    destination: Destination
    is_wiped: bool
    """Whether its file system is mounted, so that it cannot merely be away."""

    @property
    def message(self) -> str:
        """The cause and the fix."""
        label, advice = self.destination.label, replacement_advice(self.destination)
        if self.is_wiped:
            return f"{label} is mounted, but its backup is gone and protects nothing. To start over, {advice}"
        return f"{label} is not connected: connect its disk. If it was wiped or replaced, {advice}"


def replacement_advice(destination: Destination, location: str = "") -> str:
    """Return the commands that give a destination's name and automatic backups to an empty disk."""
    name = shell_word(destination.name)
    return (
        f"run `lucid-node backup retire {name} --destroyed`, "
        f"then `lucid-node backup add {shell_word(location or destination.location)} --name {name}`"
    )


def absent_disks(state: Path) -> list[AbsentDisk]:
    """Return the listed disks that are not found, including the retired ones. Writes nothing."""
    listed = all_destinations(state)
    connected = find_disks(listed)
    identified = {connected.get(each.key) for each in listed}
    absent = []
    for each in listed:
        if not each.is_bucket and each.key not in connected:
            may_lack_only_marker = each.location not in identified and holds_backup(each.location)
            absent.append(AbsentDisk(each, is_wiped=not may_lack_only_marker and _is_mounted(each, state)))
    return absent


def _is_mounted(destination: Destination, state: Path) -> bool:
    """The data directory's own file system proves nothing, because an empty mount point is on it too."""
    if not destination.volume or destination.volume == disks.volume_id(state):
        return False
    folder = Path(destination.location)
    try:
        while not os.path.lexists(folder):
            folder = folder.parent
        os.listdir(folder)
    except OSError:
        return False  # a directory that cannot be read may hold the backup
    return disks.volume_id(folder) == destination.volume


def withdraw_wiped(paths: BackupPaths) -> list[AbsentDisk]:
    """Record a failed check and no sessions for each wiped disk. Return all absent ones; raises BackupRunningError."""
    absent = [disk for disk in absent_disks(paths.state) if not disk.destination.is_retired]
    for disk in absent:
        if disk.is_wiped and load_failed_checks(paths.state).get(disk.destination.key) != disk.message:
            with backup_lock(paths):
                limit_receipt(paths.state, disk.destination.key, ())
                save_check(paths.state, disk.destination.key, disk.message)
    return absent


def refuse_empty_mount_point(paths: BackupPaths, store: ObjectStore) -> None:
    """Raise UnavailableError if a location that was on a separate disk is now empty, and on the disk of the data."""
    receipts = (receipt for receipt in load_receipts(paths.state) if receipt.destination.was_at(store.title))
    was_separate = any(not receipt.same_disk for receipt in receipts)
    if was_separate and not holds_backup(store.title) and shares_disk(paths, store):
        raise UnavailableError(
            f"no backup disk is mounted at {store.title}, so nothing was written: connect the disk",
            ErrorId.DIRECTORY_MISSING,
        )
