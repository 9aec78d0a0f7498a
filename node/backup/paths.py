"""The few paths of a data directory that the inner parts of a backup use."""

from dataclasses import dataclass
from pathlib import Path

from node.config import Home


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
