"""The object store interface, and its implementation in a directory. node/objectstore/s3 implements it for S3."""

import errno
import os
import re
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final, Protocol

from node.exits import ErrorId, UnavailableError, UsageError, reason
from node.home import mounts
from node.net.endpoints import Endpoint
from node.objectstore.errors import DeleteRefusedError, DestinationFullError, ObjectNotFoundError, ObjectUnreadableError
from pipeline import durable

_OUR_DIRECTORY: Final = re.compile(r"[0-9a-z]+")
"""Other directories, such as lost+found or a file server's @eaDir, hold no objects and may be unreadable."""
_LEFTOVER: Final = re.compile(r"\.(?:[0-9a-f]{16,64}\.\d+|[0-9a-f]{16})\.tmp")
"""The temporary files of pipeline/durable."""
_PROTECTED: Final = (errno.EPERM, errno.EACCES, errno.EROFS)
_FULL: Final = (errno.ENOSPC, errno.EDQUOT)
_CORRUPT: Final = (errno.EIO, errno.EBADMSG, errno.EUCLEAN)


class ObjectStore(Protocol):
    """A thread-safe store of named objects.

    All methods raise UnavailableError, or UsageError if a retry cannot succeed.
    """

    title: str
    """The path or URL that is shown to the user."""

    def names(self, prefix: str) -> dict[str, int]:
        """Return the sizes of the objects below a directory prefix, or of the object with that name.

        Partially written objects are not listed.
        """

    def get(self, name: str) -> bytes:
        """Return an object's contents. Raises ObjectNotFoundError."""

    def put(self, name: str, data: bytes) -> None:
        """Store an object atomically and durably, replacing any existing one."""

    def remove(self, name: str) -> None:
        """Remove an object if it exists. Raises DeleteRefusedError."""

    def close(self) -> None:
        """Release open connections and files."""


class DirectoryObjectStore:
    """An object store in a directory, for example on an external disk or a network share."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.title = str(root)

    def names(self, prefix: str) -> dict[str, int]:
        self._check()
        sizes = dict[str, int]()
        try:
            if (path := self.root / prefix).is_file():
                return {prefix: path.stat().st_size}
            for name, entry in self._files(prefix):
                if not entry.name.startswith("."):
                    with suppress(FileNotFoundError):  # removed meanwhile
                        sizes[name] = entry.stat().st_size
        except OSError as error:  # a partial listing must never pass for a complete one
            raise UnavailableError(f"{error.filename or self.root} cannot be listed: {reason(error)}") from error
        return sizes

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
            with (self.root / name).open("rb") as file:
                # The page cache would hide damage on the medium from every check.
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
                return file.read()
        except FileNotFoundError:
            self._check()
            raise ObjectNotFoundError(name) from None
        except OSError as error:
            kind = ObjectUnreadableError if error.errno in _CORRUPT else UnavailableError
            raise kind(f"{self.root / name} cannot be read: {reason(error)}") from error

    def put(self, name: str, data: bytes) -> None:
        self._check()
        path = self.root / name
        try:
            if not path.parent.is_dir():  # `parents=True` would leave the mode of the upper ones to the umask
                for folder in reversed(Path(name).parents):
                    (self.root / folder).mkdir(mode=0o700, exist_ok=True)
            try:
                durable.create(path, data)  # unlike `replace`, this does not read the whole directory
            except FileExistsError:
                durable.replace(path, data)
        except OSError as error:
            kind = DestinationFullError if error.errno in _FULL else UnavailableError
            raise kind(f"cannot write to {self.root}: {reason(error)}") from error

    def remove(self, name: str) -> None:
        try:
            (self.root / name).unlink(missing_ok=True)
        except OSError as error:
            kind = DeleteRefusedError if error.errno in _PROTECTED else UnavailableError
            raise kind(f"{self.root / name} cannot be removed: {reason(error)}") from error

    def close(self) -> None:
        pass

    def _check(self) -> None:
        """Raise UnavailableError if the directory is missing or unmounted, which would look like an empty store."""
        if (point := mounts.missing_mount(self.root)) is not None:
            raise UnavailableError(mounts.unmounted_message(self.root, point), ErrorId.DIRECTORY_MISSING)
        if not self.root.is_dir():
            raise UnavailableError(
                f"there is no directory {self.root}: connect its disk, or create the directory",
                ErrorId.DIRECTORY_MISSING,
            )


def warnings_of(store: ObjectStore) -> list[str]:
    """Return warnings about a destination's configuration, such as a bucket's versioning."""
    warnings: Callable[[], list[str]] = getattr(store, "warnings", list)
    return warnings()


def store_at(
    named: str,
    keys_file: str,
    socks: Callable[[], Endpoint],
    *,
    region: str = "",
    addressing: str = "auto",
    option: str = "--to",
) -> ObjectStore:
    """Open the object store at a directory path, or at a bucket URL with the credentials in `keys_file`.

    `option` is the command-line option to suggest if `named` is empty. Raises UsageError, UnavailableError.
    """
    if re.match(r"(?i)https?://", named):
        from node.objectstore.s3 import open_bucket  # not needed for a directory

        return open_bucket(named, keys_file, socks, region=region, addressing=addressing)
    if re.match(r"(?i)s3:", named):
        raise UsageError(f"{named} names no server: write https://HOST/BUCKET, such as https://s3.amazonaws.com/BUCKET")
    if not named:
        raise UsageError(
            f"no backup destination is set: name a directory or a bucket with {option}, or backup.to in config.toml"
        )
    return DirectoryObjectStore(Path(named).absolute())
