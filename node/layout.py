"""The parts of a data directory that `Home` hands to features, so that a feature reaches only the files it uses."""

from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path

from consensus.ids import SessionId


@dataclass(frozen=True, slots=True)
class RecordPaths:
    """The location of a node's records, for reading them."""

    root: Path
    """The data directory, which error messages name."""
    store: Path
    """The directory of the record store."""
    redo: Path
    """The redo log, from which an outdated or lost store is rebuilt."""
    check_directory: Callable[[], None] = field(compare=False, repr=False)
    """Raises UnavailableError or UsageError if the data directory is missing, inaccessible or from a newer version."""


@dataclass(frozen=True, slots=True)
class Journals:
    """The journal directories of a node, one for each session that is being recorded or was interrupted."""

    path: Path

    def of(self, session: SessionId) -> Path:
        """Return a session's journal directory, which may not exist."""
        return self.path / session.hex()

    def ensure(self, session: SessionId) -> Path:
        """Return a session's journal directory, creating it if necessary."""
        directory = self.of(session)
        for path in (self.path, directory):  # never create the data directory itself: its disk may be gone
            path.mkdir(mode=0o700, exist_ok=True)
        return directory

    def directories(self) -> list[Path]:
        """Return the existing journal directories, sorted by session ID."""
        return sorted(path for path in self.path.glob("?" * 64) if path.is_dir()) if self.path.exists() else []
