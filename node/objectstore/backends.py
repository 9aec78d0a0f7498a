"""Where copies lie: whole objects by name, in a folder or in a bucket of S3 (node/backup/s3)."""

import errno
import os
import re
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final, Protocol

from consensus.errors import LucidError
from node import mounts
from node.exits import UnavailableError, UsageError, reason
from node.net.endpoints import Endpoint
from pipeline import durable

_OUR_DIRECTORY: Final = re.compile(r"[0-9a-z]+")
"""Other directories, such as lost+found or a file server's @eaDir, hold no objects and may be unreadable."""
_LEFTOVER: Final = re.compile(r"\.(?:[0-9a-f]{16,64}\.\d+|[0-9a-f]{16})\.tmp")
"""The temporary files of pipeline/durable."""
_PROTECTED: Final = (errno.EPERM, errno.EACCES, errno.EROFS)


class ObjectNotFoundError(LucidError):
    """There is no object of that name."""


class DeleteRefusedError(UsageError):
    """The destination works but may not delete this object: the credentials forbid it, or Object Lock protects it."""


class BackupPlace(Protocol):
    """Objects by name, for many threads at once. All of it raises Unavailable, and Usage where trying again changes nothing."""

    title: str
    """What people know it by."""

    def names(self, prefix: str) -> dict[str, int]:
        """The objects in a folder's name, or the one of that name, each with its size; a half-written one is none."""

    def get(self, name: str) -> bytes:
        """An object's bytes; raises Absent."""

    def put(self, name: str, data: bytes) -> None:
        """Have an object there, whole and durable, whatever was there before."""

    def remove(self, name: str) -> None:
        """Have none there; raises DeleteRefusedError."""

    def close(self) -> None:
        """Let go of what is open."""


class FolderPlace:
    """A folder, as on a disk that is plugged in or a share that is mounted."""

    def __init__(self, root: Path) -> None:
        self.root, self.title = root, str(root)

    def names(self, prefix: str) -> dict[str, int]:
        self._check()
        found = dict[str, int]()
        try:
            if (path := self.root / prefix).is_file():
                return {prefix: path.stat().st_size}
            for name, entry in self._files(prefix):
                if not entry.name.startswith("."):
                    with suppress(FileNotFoundError):  # removed meanwhile
                        found[name] = entry.stat().st_size
        except OSError as error:  # a partial listing must never pass for a complete one
            raise UnavailableError(f"{error.filename or self.root} cannot be listed: {reason(error)}") from error
        return found

    def remove_leftovers(self, prefix: str) -> None:
        """Remove the temporary files of interrupted writes. The caller holds the destination's lock."""
        with suppress(OSError):
            for _, entry in self._files(prefix):
                if _LEFTOVER.fullmatch(entry.name):
                    os.unlink(entry.path)

    def _files(self, prefix: str) -> Iterator[tuple[str, os.DirEntry[str]]]:
        folder = f"{prefix.rstrip('/')}/" if prefix else ""
        try:
            entries = list(os.scandir(self.root / prefix))
        except (FileNotFoundError, NotADirectoryError):
            return
        for entry in entries:
            if entry.is_file():
                yield folder + entry.name, entry
            elif entry.is_dir() and _OUR_DIRECTORY.fullmatch(entry.name):
                yield from self._files(folder + entry.name)

    def get(self, name: str) -> bytes:
        try:
            return (self.root / name).read_bytes()
        except FileNotFoundError:
            self._check()
            raise ObjectNotFoundError(name) from None
        except OSError as error:
            raise UnavailableError(f"{self.root / name} cannot be read: {reason(error)}") from error

    def put(self, name: str, data: bytes) -> None:
        self._check()
        path = self.root / name
        try:
            path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            try:
                durable.create(path, data)  # unlike `replace`, this does not read the whole directory
            except FileExistsError:
                durable.replace(path, data)
        except OSError as error:
            raise UnavailableError(f"{self.root} takes no backup: {reason(error)}") from error

    def remove(self, name: str) -> None:
        try:
            (self.root / name).unlink(missing_ok=True)
        except OSError as error:
            kind = DeleteRefusedError if error.errno in _PROTECTED else UnavailableError
            raise kind(f"{self.root / name} cannot be removed: {reason(error)}") from error

    def close(self) -> None:
        pass

    def _check(self) -> None:
        """A disk that is not mounted would look like an empty folder."""
        if (point := mounts.unmounted(self.root)) is not None:
            raise UnavailableError(mounts.mend(self.root, point))
        if not self.root.is_dir():
            raise UnavailableError(f"there is no folder {self.root}: plug its disk in, or make the folder")


def warnings_of(place: BackupPlace) -> list[str]:
    """Return warnings about a destination's configuration, such as a bucket's versioning."""
    warnings: Callable[[], list[str]] = getattr(place, "warnings", list)
    return warnings()


def place_at(
    named: str, keys_file: str, socks: Callable[[], Endpoint], *, region: str = "", addressing: str = "auto"
) -> BackupPlace:
    """The place of a name: a folder's path, or the URL of a bucket, whose keys lie in a file. Raises Usage, Unavailable."""
    if re.match(r"(?i)https?://", named):
        from node.objectstore.s3 import bucket_at  # folders do without

        return bucket_at(named, keys_file, socks, region=region, addressing=addressing)
    if re.match(r"(?i)s3:", named):
        raise UsageError(f"{named} names no server: write https://HOST/BUCKET, such as https://s3.amazonaws.com/BUCKET")
    if not named:
        raise UsageError(
            "no place for backups is known: name a folder or a bucket with --to, or backup.to in config.toml"
        )
    return FolderPlace(Path(named).absolute())
