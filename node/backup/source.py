"""The parts of a data directory that a backup copies."""

from dataclasses import dataclass, field
from pathlib import Path

from node.backup_destinations.paths import BackupPaths
from node.files.state_file import FileChecks
from node.home.data_directory import Home
from node.sessions.local import LocalSessions
from node.sessions.parts import NOT_IN_SNAPSHOTS


@dataclass(frozen=True, slots=True)
class BackupSource:
    """The data that a backup copies, and with which a restore test compares its snapshot."""

    paths: BackupPaths
    sessions: LocalSessions
    vault: Path
    """The key vault, which is stored apart from the snapshot."""
    excluded: frozenset[Path]
    """The paths that are not copied as small files.

    These are the store, machine-specific files, data that peers hold, and the destination of offloaded chunks, which
    may be inside the data directory.
    """
    needs_recordings: bool = False
    """Whether a backup without the recordings is a fault: no network has them, and the owner has not opted out."""
    checks: FileChecks = field(default_factory=FileChecks)

    @classmethod
    def of(cls, home: Home, checks: FileChecks | None = None) -> "BackupSource":
        """Return the data of a data directory. Raises the errors of `Home.config`."""
        config = home.config()
        needs_recordings = config.backup_chunks and not home.network.exists()
        excluded = {Path(config.store_chunks_to), *(home.path / name for name in NOT_IN_SNAPSHOTS)}
        paths, sessions = BackupPaths.of(home), LocalSessions.of(home)
        return cls(paths, sessions, home.vault, frozenset(excluded), needs_recordings, checks or FileChecks())
