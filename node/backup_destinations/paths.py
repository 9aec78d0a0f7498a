"""The local paths that every backup operation uses."""

from dataclasses import dataclass
from pathlib import Path

from node.home import disks
from node.home.data_directory import Home
from node.objectstore.backends import DirectoryObjectStore, ObjectStore


@dataclass(frozen=True, slots=True)
class BackupPaths:
    """The local paths for the backup lock, the cache and uploads. The vault and the store are not among them."""

    root: Path
    """The data directory."""
    state: Path
    """The directory of the backup status, the destination cache and temporary files."""
    lock: Path
    """The file that is locked during a backup. It exists already, so locking works on a full or read-only disk."""
    chunks: Path
    """The directory of the sealed chunks on the local disk."""

    @classmethod
    def of(cls, home: Home) -> "BackupPaths":
        """Return the paths in a data directory."""
        return cls(root=home.path, state=home.backups, lock=home.version, chunks=home.chunks)

    def shares_disk(self, store: ObjectStore) -> bool:
        """Return whether a destination is on the disk of the data directory or of its recordings."""
        return isinstance(store, DirectoryObjectStore) and any(
            disks.is_same_disk(store.root, path) for path in (self.root, self.chunks)
        )
