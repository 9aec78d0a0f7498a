"""A subdirectory of the shared directory as a ZIP archive, which is generated while it is downloaded.

The files are stored without compression and in a fixed order. The archive's size is therefore known in advance, and an
interrupted download resumes by generating the same bytes again.
"""

import os
import stat
import time
from collections.abc import Callable, Generator, Iterator
from contextlib import closing, suppress
from pathlib import Path
from typing import Final, NamedTuple

from blake3 import blake3

from node.files.zip_stream import ZipEntry, zip_parts, zip_size
from node.sharing.files.file_transfer import FileRefusedError
from node.sharing.files.filenames import clean, free_names
from node.sharing.files.folder_uploads import DEPTH_MAX, open_directory

ENTRIES_MAX: Final = 20_000
"""The maximum number of files and directories that are examined for one archive."""
ARCHIVE_BYTES_MAX: Final = 2 * 10**9
"""Up to this size, an archive needs no ZIP64 records."""
_READ_BYTES: Final = 1 << 20
_DATES: Final = (315_532_800, 4_354_819_198)
"""The first and last time that ZIP can represent: the years 1980 to 2107."""
_CHANGED: Final = "the folder has changed: download it again"


class _Identity(NamedTuple):
    """The properties that change when a file is replaced or modified."""

    inode: int
    modified_ns: int
    size: int

    @classmethod
    def of(cls, status: os.stat_result) -> "_Identity":
        return cls(status.st_ino, status.st_mtime_ns, status.st_size)


class _ArchivedFile(NamedTuple):
    """A file of the archive."""

    path: tuple[str, ...]
    """Its path on disk, relative to the shared directory."""
    name: str
    """Its path in the archive, which is safe to extract on any system."""
    identity: _Identity


class FolderChanges(NamedTuple):
    """The number of a folder's entries that its archive lacks, or has under another name.

    A directory counts as one, whatever it contains.
    """

    omitted: int = 0
    renamed: int = 0


class FolderArchive:
    """The archive of one subdirectory, without links, special files, dotfiles, forbidden files and empty directories.

    All methods block.
    """

    def __init__(self, root: Path, name: str, refusal: Callable[[str, int], str]) -> None:
        """List the files. `refusal` returns why a file of a name and size is forbidden, or an empty string.

        Raises FileRefusedError if the folder exceeds a limit, or OSError.
        """
        self._root = root
        self._refusal = refusal
        self._examined = 0
        self._omitted = 0
        self._renamed = int(clean(name) != name)
        self._members = list(self._walk((name,), clean(name)))
        self.changes = FolderChanges(self._omitted, self._renamed)
        self.files = len(self._members)
        self.size = zip_size((member.name, member.identity.size) for member in self._members)
        if self.size > ARCHIVE_BYTES_MAX:
            raise FileRefusedError(
                f"a folder is limited to {ARCHIVE_BYTES_MAX // 10**9} GB: ask the owner to pack it into a file"
            )
        self._pending = bytearray()
        self._unread = self._entries()
        self._parts = zip_parts(self._unread)

    @property
    def version(self) -> str:
        """A value that changes whenever the archive's content does."""
        return blake3(ascii(self._members).encode()).hexdigest()

    def read(self, count: int, /) -> bytes:
        """Return the next bytes, at most `count`. Raises FileRefusedError if a file has changed or cannot be read."""
        pending = self._pending
        try:
            for part in self._parts if len(pending) < count else ():
                pending += part
                if len(pending) >= count:
                    break
        except PermissionError as error:
            raise FileRefusedError("a file in the folder cannot be read: ask the owner to check it") from error
        except OSError as error:
            raise FileRefusedError(_CHANGED) from error
        data = bytes(pending[:count])
        del pending[:count]
        return data

    def close(self) -> None:
        """Close the file that is being read."""
        self._parts.close()
        self._unread.close()

    def _walk(self, path: tuple[str, ...], prefix: str) -> Iterator[_ArchivedFile]:
        if len(path) > DEPTH_MAX:
            raise FileRefusedError(f"a folder is limited to {DEPTH_MAX} levels: ask the owner to pack it into a file")
        taken = set[str]()
        entries = self._list(path)
        self._omitted += not entries
        for name, status in entries:
            is_directory = stat.S_ISDIR(status.st_mode)
            if name.startswith(".") or not (is_directory or self._may_include(name, status)):
                self._omitted += 1
                continue
            candidates = free_names(clean(name), has_extension=not is_directory)
            portable = next(candidate for candidate in candidates if candidate not in taken)
            taken.add(portable)
            self._renamed += portable != name
            if is_directory:
                yield from self._walk((*path, name), f"{prefix}/{portable}")
            else:
                yield _ArchivedFile((*path, name), f"{prefix}/{portable}", _Identity.of(status))

    def _may_include(self, name: str, status: os.stat_result) -> bool:
        spellings = {name, clean(name)}
        return stat.S_ISREG(status.st_mode) and not any(self._refusal(text, status.st_size) for text in spellings)

    def _list(self, path: tuple[str, ...]) -> list[tuple[str, os.stat_result]]:
        """Return the entries of a directory, sorted by name."""
        stats = dict[str, os.stat_result]()
        with closing(open_directory(self._root, path)) as directory, os.scandir(directory.descriptor) as entries:
            for entry in entries:
                self._examined += 1
                if self._examined > ENTRIES_MAX:
                    raise FileRefusedError(
                        f"a folder is limited to {ENTRIES_MAX:,} entries: ask the owner to pack it into a file"
                    )
                with suppress(FileNotFoundError):  # a program has just removed its temporary file
                    stats[entry.name] = entry.stat(follow_symlinks=False)
        return sorted(stats.items())

    def _entries(self) -> Generator[ZipEntry, None, None]:
        for member in self._members:
            seconds = min(max(member.identity.modified_ns // 10**9, _DATES[0]), _DATES[1])
            with closing(self._blocks(member)) as blocks:
                yield ZipEntry(member.name, time.gmtime(seconds), blocks)

    def _blocks(self, member: _ArchivedFile) -> Generator[bytes, None, None]:
        """Yield a file's content, provided that it is still the file that was listed."""
        flags = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC
        with closing(open_directory(self._root, member.path[:-1])) as directory:
            descriptor = os.open(member.path[-1], flags, dir_fd=directory.descriptor)
        try:
            while True:
                block = os.read(descriptor, _READ_BYTES)
                if _Identity.of(os.fstat(descriptor)) != member.identity:
                    raise FileRefusedError(_CHANGED)
                if not block:
                    return
                yield block
        finally:
            os.close(descriptor)
