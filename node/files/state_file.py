"""The reader of the small files in a data directory. Each kind of file declares what its damage means.

A file that does not exist is an ordinary answer (None). A file that cannot be read or parsed is damaged, and `doctor`
names it, because node/health/state_catalog.py lists every declaration.
"""

import os
from collections.abc import Callable, Collection, Iterable, Iterator
from dataclasses import dataclass, field
from enum import StrEnum
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Final, Generic, TypeVar

from consensus.errors import LucidError
from node.exits import USAGE, UnavailableError, UsageError, reason
from node.text.console import shell_word

Content_co = TypeVar("Content_co", covariant=True)

_MALFORMED: Final = (LucidError, ValueError, TypeError, LookupError, AttributeError, OverflowError, RecursionError)
"""The exceptions with which a parser may reject a file."""


class OnDamage(StrEnum):
    """What a reader does with a damaged file."""

    REBUILD = "rebuild"
    """Treat it as absent. It is derived from other data, and the next write replaces it."""
    IGNORE = "ignore"
    """Leave out this entry. Only for files whose absence permits nothing and deletes nothing."""
    REFUSE = "refuse"
    """Fail whatever needs the file."""


class DamagedFileError(UnavailableError):
    """A state file, or its directory, exists but cannot be used."""


class DamagedConfigurationError(DamagedFileError, UsageError):
    """Damage that has the exit code of a configuration error, because starting again cannot help."""

    code = USAGE


@dataclass(frozen=True, slots=True)
class DamageScan:
    """One search for damage, which may leave out the files that an earlier one found intact."""

    changed_since_ms: int = 0
    damaged_before: Collection[Path] = ()
    damaged: set[Path] = field(default_factory=set)
    """Collects the damaged files and directories."""

    def includes(self, file: Path) -> bool:
        """Return whether a file has to be read."""
        if self.damaged_before and any(path in self.damaged_before for path in (file, *file.parents)):
            return True
        try:
            return file.stat().st_ctime * 1000 >= self.changed_since_ms
        except OSError:
            return True


@dataclass(frozen=True, slots=True)
class PermanentFile:
    """The declaration of a file that Lucid never removes but creates when it is absent, which would hide its loss."""

    name: str
    effect: str
    """The consequence for the user, which follows "FILE is missing or was replaced, so"."""
    identify: Callable[[Path], bytes | None] = lambda path: b"" if path.exists() else None
    """Returns what never changes about the file, or None if it is absent. Raises OSError."""
    caution: str = ""
    """The end of the advice, if an earlier copy of the file could undo something."""


@dataclass(frozen=True, slots=True)
class StateFile(Generic[Content_co]):
    """The declaration of one kind of state file."""

    pattern: str
    """The path below the data directory. Wildcards match no hidden names, which are files still being written."""
    parse: Callable[[bytes], Content_co]
    on_damage: OnDamage
    effect: str
    """The consequence for the user, which follows "FILE is damaged, so"."""
    remedy: str = "run `rm {file}`"
    error_type: type[DamagedFileError] = DamagedFileError
    """The error for content that the parser rejects."""
    bytes_max: int | None = None
    """How much is read at most. For files that root reads, and that their owner could make endless."""
    is_transient: bool = False
    """Whether it expires or is written again, so that nobody needs an earlier copy."""

    def read(self, file: Path) -> Content_co | None:
        """Return a file's content, or None if it is absent. Damage raises DamagedFileError only with REFUSE."""
        try:
            return self.read_strictly(file)
        except DamagedFileError:
            if self.on_damage is OnDamage.REFUSE:
                raise
            return None

    def read_strictly(self, file: Path) -> Content_co | None:
        """Return a file's content, or None if it is absent. Raise DamagedFileError for any damage."""
        try:
            if self.bytes_max is None:
                data = file.read_bytes()
            else:
                with file.open("rb") as opened:
                    data = opened.read(self.bytes_max)
        except FileNotFoundError:
            return None
        except OSError as error:
            raise self._unreadable(file, error) from error
        try:
            return self.parse(data)
        except _MALFORMED as error:
            raise self.error_type(f"{file} is damaged, so {self.effect}: {self._remedy(file)}") from error

    def read_all(self, directory: Path) -> Iterator[tuple[Path, Content_co]]:
        """Yield each file of this kind in a directory with its content, by name.

        Raise DamagedFileError as `read` does, and if the directory cannot be listed, which does not make it empty.
        """
        for file in self._matches(directory, self.pattern.rpartition("/")[2]):
            if (content := self.read(file)) is not None:
                yield file, content

    def find_damage(self, root: Path, scan: DamageScan | None = None) -> Iterator[DamagedFileError]:
        """Yield an error for each damaged file of this kind in a data directory."""
        return self._find_damage(root, self.pattern.split("/"), scan or DamageScan())

    def _find_damage(self, path: Path, names: list[str], scan: DamageScan) -> Iterator[DamagedFileError]:
        try:
            if not names:
                if scan.includes(path):
                    self.read_strictly(path)
                return
            for match in self._matches(path, names[0]):
                if len(names) == 1 or match.name == names[0] or os.path.isdir(match):
                    yield from self._find_damage(match, names[1:], scan)
        except DamagedFileError as error:
            scan.damaged.add(path)
            yield error

    def _matches(self, directory: Path, pattern: str) -> list[Path]:
        try:
            names = sorted(os.listdir(directory))
        except FileNotFoundError:
            return []
        except OSError as error:
            raise self._unreadable(directory, error) from error
        return [
            directory / name
            for name in names
            if name == pattern or (not name.startswith(".") and fnmatchcase(name, pattern))
        ]

    def _unreadable(self, path: Path, error: OSError) -> DamagedFileError:
        """Describe a failed read. The content may be intact, so removing the file is never the first advice."""
        if isinstance(error, PermissionError):
            path = next((part for part in (path, *path.parents) if os.path.lexists(part)), path)
            remedy = f"check its owner, and run `chmod u+rwX {shell_word(path)}`"
        elif isinstance(error, IsADirectoryError | NotADirectoryError):
            remedy = "move what is in its way out of the data directory"
        else:
            remedy = f"if the disk cannot return it, {self._remedy(path)}"
        return DamagedFileError(f"{path} cannot be read ({reason(error)}), so {self.effect}: {remedy}")

    def _remedy(self, file: Path) -> str:
        return self.remedy.format(file=shell_word(file))


@dataclass(frozen=True, slots=True)
class FileChecks:
    """Checks of the small files in a data directory. The caller supplies them, because they know every feature."""

    damaged: Callable[[Path], Iterable[Path]] = lambda _root: ()
    lost: Callable[[Path], Iterable[str]] = lambda _root: ()
    """Describes the files that are gone although Lucid has not removed them."""
