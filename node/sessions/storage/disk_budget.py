"""The space that a node needs for itself on each disk. Replicas get only what is left.

The databases, the node's own chunks and the replicas can each be on a different disk. The functions block.
"""

import os
from pathlib import Path
from typing import Final, Protocol

from node.home.disks import is_same_disk
from node.home.hanging import call_disk
from node.home.replica_location import ReplicaHome, replica_directory
from node.store.chunks.replicas import ReplicaFiles
from node.store.integrity import DATA

HEADROOM_BYTES: Final = 1_000_000_000
"""Space for new recordings and blocks during the hours that handing over replicas takes: at most a tenth of a disk."""


class BudgetedHome(ReplicaHome, Protocol):
    """The parts of a data directory that compete with replicas for space."""

    @property
    def chain(self) -> Path:
        """The directory of the chain database."""

    @property
    def store(self) -> Path:
        """The directory of the store."""

    @property
    def chunks(self) -> Path:
        """The directory of the node's own chunks."""


def budgeted_replicas(home: BudgetedHome) -> ReplicaFiles:
    """Return a node's replica files, which leave the space that the node needs on their disk."""
    return ReplicaFiles(replica_directory(home), lambda folder: own_needs(home, folder), call_disk)


def own_needs(home: BudgetedHome, folder: Path) -> int:
    """Return the free bytes that the node needs on a directory's disk, besides the reserve. Raises OSError."""
    databases = [path for path in (home.chain, home.store) if shares_space(path, folder)]
    if not databases and not shares_space(home.chunks, folder) and not shares_space(home.path, folder):
        return 0
    disk = os.statvfs(_existing(folder))
    headroom = min(HEADROOM_BYTES, disk.f_blocks * disk.f_frsize // 10)
    return headroom + max(map(copy_bytes, databases), default=0)  # only one database is copied at a time


def copy_bytes(database: Path) -> int:
    """Return the most that pruning or compacting a database still has to write. Both make a copy."""
    return max(0, _size(database / DATA) - _size(database / "next" / DATA))


def shares_space(first: Path, second: Path) -> bool:
    """Return whether two directories, which need not exist yet, draw on the same free space. Raises OSError."""
    first, second = _existing(first), _existing(second)
    if first.stat().st_dev == second.stat().st_dev:
        return True
    # The subvolumes of a btrfs file system have their own device numbers.
    return os.statvfs(first).f_blocks == os.statvfs(second).f_blocks and is_same_disk(first, second)


def _existing(path: Path) -> Path:
    return next(folder for folder in (path, *path.parents) if os.path.exists(folder))


def _size(file: Path) -> int:
    try:
        return file.stat().st_size
    except OSError:  # absent, or reported by the check of the database
        return 0
