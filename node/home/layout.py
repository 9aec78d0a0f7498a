"""The parts of a data directory that `Home` hands to features, so that a feature reaches only the files it uses."""

import os
import re
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from consensus.ids import SessionId

JOB_RECORD: Final = "record"
"""The file in a job's directory that names its session (node/jobs/directory)."""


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
        """Return the existing journal directories, sorted by session ID. Raise OSError if they cannot be listed."""
        try:
            return sorted(path for path in self.path.iterdir() if len(path.name) == 64 and path.is_dir())
        except FileNotFoundError:
            return []


@dataclass(frozen=True, slots=True)
class SearchDirectory:
    """The directory of the search index (node/search), which may not exist. Its methods block and raise OSError."""

    path: Path

    @property
    def revision(self) -> Path:
        """The file that changes whenever the index does."""
        return self.path / "revision"

    def of(self, session: SessionId) -> Path:
        """Return a session's directory, which may not exist."""
        return self.path / session.hex()

    def ensure(self, session: SessionId) -> None:
        """Create a session's directory if necessary."""
        for path in (self.path, self.of(session)):
            path.mkdir(mode=0o700, exist_ok=True)

    def sessions(self) -> set[SessionId]:
        """Return the sessions that have a directory."""
        try:
            names = os.listdir(self.path)
        except FileNotFoundError:
            return set()
        return {SessionId(bytes.fromhex(name)) for name in filter(re.compile("[0-9a-f]{64}").fullmatch, names)}

    def touch(self) -> None:
        """Change the revision."""
        with suppress(FileNotFoundError):
            self.revision.write_bytes(os.urandom(16))

    def remove(self, session: SessionId) -> None:
        """Remove a session's part of the index."""
        if self.of(session).exists():
            remove_tree(self.of(session))
            self.touch()

    def remove_all(self) -> None:
        """Remove the whole index."""
        remove_tree(self.path)


def remove_tree(path: Path) -> None:
    """Remove a directory, even if another process is adding a file to it or is removing it too."""
    import shutil  # slow to import, and every command imports this module

    for _ in range(2):
        shutil.rmtree(path, ignore_errors=True)
    if path.exists():
        shutil.rmtree(path)
