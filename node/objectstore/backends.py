"""The object store interface, and its implementation in a directory. node/objectstore/s3 implements it for S3."""

import errno
import os
import re
import shutil
import stat
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final, Protocol, TypeVar

from node.exits import ErrorId, UnavailableError, UsageError, reason
from node.home import mounts
from node.home.hanging import TRANSFER_S, call_disk, read_file
from node.net.endpoints import Endpoint
from node.objectstore.errors import DeleteRefusedError, DestinationFullError, ObjectNotFoundError, ObjectUnreadableError
from node.text.console import shell_word
from pipeline import durable

_OUR_DIRECTORY: Final = re.compile(r"[0-9a-z]+")
"""Other directories, such as lost+found or a file server's @eaDir, hold no objects and may be unreadable."""
LEFTOVER: Final = re.compile(r"\.(?:[0-9a-f]{16,64}\.\d+|[0-9a-f]{16})\.tmp")
"""The temporary files of pipeline/durable."""
OTHER_URL: Final = re.compile(r"([A-Za-z][A-Za-z0-9+]+)://")
_PROTECTED: Final = (errno.EPERM, errno.EACCES, errno.EROFS)
_NO_MODES: Final = (errno.EPERM, errno.EACCES, errno.EINVAL, errno.ENOTSUP, errno.ENOSYS)
"""How FAT and network shares without modes refuse chmod."""
_FULL: Final = (errno.ENOSPC, errno.EDQUOT)
_CORRUPT: Final = (errno.EIO, errno.EBADMSG, errno.EUCLEAN)
_MISPLACED: Final = (errno.EISDIR, errno.ENOTDIR, errno.ELOOP, errno.ENXIO)
"""Another kind of entry is where a file or a directory belongs."""
_REPAIR: Final = "repair its file system with your disk utility or fsck"
_Result = TypeVar("_Result")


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

    def __init__(self, root: Path, *, is_shared: bool = False) -> None:
        """With `is_shared`, whoever may enter the directory can read the objects, and removals are durable."""
        self._is_shared = is_shared
        self.root = root
        self.title = str(root)

    def names(self, prefix: str) -> dict[str, int]:
        self._check()
        path = self.root / prefix
        try:
            if self._call(path.is_file):
                return {prefix: self._call(path.stat).st_size}
            return dict(self._files(prefix, lambda name: not name.startswith(".")))
        except OSError as error:  # a partial listing must never pass for a complete one
            raise UnavailableError(f"{error.filename or self.root} cannot be listed: {self._reason(error)}") from error

    def remove_leftovers(self, prefix: str) -> None:
        """Remove the temporary files of interrupted writes. The caller holds the destination's lock."""
        with suppress(OSError):
            for name, _ in self._files(prefix, LEFTOVER.fullmatch):
                self._call(partial(self._unlink, name))

    def _files(self, prefix: str, is_wanted: Callable[[str], object]) -> Iterator[tuple[str, int]]:
        folder = f"{prefix.rstrip('/')}/" if prefix else ""
        sizes, subfolders = self._call(partial(_read_folder, self.root / prefix, is_wanted))
        yield from ((folder + name, size) for name, size in sizes.items())
        for name in subfolders:
            yield from self._files(folder + name, is_wanted)

    def get(self, name: str) -> bytes:
        try:
            return self._call(partial(read_file, self.root / name))
        except FileNotFoundError:
            self._check()
            raise ObjectNotFoundError(name) from None
        except OSError as error:
            if error.errno == errno.ENOTDIR:
                self._check()
            kind = ObjectUnreadableError if error.errno in _CORRUPT + _MISPLACED else UnavailableError
            raise kind(f"{self.root / name} cannot be read: {self._reason(error)}") from error

    def put(self, name: str, data: bytes) -> None:
        self._check()
        try:
            self._call(partial(self._write, name, data))
        except OSError as error:
            raise self.write_error(error) from error

    def _write(self, name: str, data: bytes) -> None:
        path = self.root / name
        if not path.parent.is_dir():  # `parents=True` would leave the mode of the upper ones to the umask
            for folder in (self.root / parent for parent in reversed(Path(name).parents[:-1])):
                folder.mkdir(mode=0o700, exist_ok=True)
                if self._is_shared:
                    _share(folder)
                durable.sync_name(folder)
        durable.put(path, data, _share if self._is_shared else None)

    def share_again(self, prefix: str) -> None:
        """Let others read what an interrupted write has left private below a prefix. Raises UnavailableError."""

        def share_all() -> None:
            for folder, _, files in os.walk(self.root / prefix):
                for path in (Path(folder), *(Path(folder, name) for name in files)):
                    with suppress(FileNotFoundError):
                        if not path.is_symlink():
                            _share(path)

        try:
            self._call(share_all)
        except OSError as error:
            raise self.write_error(error) from error

    def write_error(self, error: OSError) -> UnavailableError:
        """Return the error, with its remedy, for a failure to write to the directory or to create it."""
        message = f"cannot write to {self.root}: {self._reason(error)}"
        if error.errno == errno.EACCES:
            return UnavailableError(message, ErrorId.DIRECTORY_UNWRITABLE, command=self._access_command())
        if error.errno == errno.EROFS:
            return UnavailableError(message, ErrorId.DISK_READ_ONLY)
        return (DestinationFullError if error.errno in _FULL else UnavailableError)(message)

    def remove(self, name: str) -> None:
        try:
            self._call(partial(self._unlink, name))
        except OSError as error:
            kind = DeleteRefusedError if error.errno in _PROTECTED else UnavailableError
            raise kind(f"{self.root / name} cannot be removed: {self._reason(error)}") from error

    def _unlink(self, name: str) -> None:
        if self._is_shared:
            durable.remove(self.root / name)
        else:
            (self.root / name).unlink(missing_ok=True)

    def close(self) -> None:
        pass

    def _check(self) -> None:
        """Raise UnavailableError if the directory is missing or unmounted, which would look like an empty store."""
        point, exists = mounts.absent_automount(self.root), False
        try:
            if point is None:
                point, exists = self._call(lambda: (mounts.missing_mount(self.root), self.root.is_dir()))
        except OSError as error:
            raise UnavailableError(f"{self.root} cannot be used: {reason(error)}") from error
        if point is not None:
            raise UnavailableError(mounts.unmounted_message(self.root, point), ErrorId.DIRECTORY_MISSING)
        if not exists:
            raise UnavailableError(
                f"there is no directory {self.root}: connect its disk, or create the directory",
                ErrorId.DIRECTORY_MISSING,
            )

    def _call(self, call: Callable[[], _Result]) -> _Result:
        return call_disk(self.root, call, TRANSFER_S)

    def _access_command(self) -> str:
        return sharing_command(self.root) if self._is_shared else access_command(self.root)

    def _shared_advice(self, error: OSError) -> str:
        """Return the remedy for a refusal. Each side of a shared directory owns one subdirectory."""
        path = Path(os.fsdecode(error.filename or self.root))
        if not os.access(self.root, os.R_OK | os.W_OK | os.X_OK) or self.root not in path.parents:
            return f"run `{sharing_command(self.root)}`, or give both users a common group and the directory mode 2770"
        folder = self.root / path.relative_to(self.root).parts[0]
        return (
            "the machine that wrote it corrects that in its next round; if that was this one, under another user, "
            f"run `sudo chown -R {os.getuid()} {shell_word(folder)}`"
        )

    def _reason(self, error: OSError) -> str:
        if error.errno == errno.EACCES and self._is_shared:
            return f"permission denied: {self._shared_advice(error)}"
        if error.errno == errno.EACCES:
            return f"permission denied: if the directory is meant for you, run `{access_command(self.root)}`"
        if error.errno == errno.EROFS:
            return f"its disk is read-only: reconnect it, and if that does not help, {_REPAIR}"
        return reason(error) + (f"; if that persists, {_REPAIR}" if error.errno in _CORRUPT else "")


def _share(target: Path | int) -> None:
    """Let whoever reaches a file or a directory read it, if its file system has modes. Raises OSError."""
    mode = os.stat(target).st_mode
    if (shared := mode | (0o055 if stat.S_ISDIR(mode) else 0o044)) != mode:
        try:
            os.chmod(target, stat.S_IMODE(shared))
        except OSError as error:
            if error.errno not in _NO_MODES:
                raise


def bare_mount_point(store: ObjectStore, disk: str, remedy: str) -> UnavailableError:
    """Return the refusal to fill an empty directory where a separate disk was. The disk would hide what is written."""
    return UnavailableError(
        f"no {disk} is mounted at {store.title}, so nothing was written: {remedy}", ErrorId.DIRECTORY_MISSING
    )


def sharing_command(folder: Path) -> str:
    """Return the command that lets this user write to a shared directory, and takes access from nobody."""
    if shutil.which("setfacl"):
        return f"sudo setfacl -m u:{os.getuid()}:rwx {shell_word(folder)}"
    return f"sudo chmod a+rwx,+t {shell_word(folder)}"


def access_command(folder: Path) -> str:
    """Return the command that lets this user write to a directory, which it creates if necessary."""
    word = shell_word(folder)
    if not os.path.isdir(folder):
        return f"sudo install -d -m 700 -o {os.getuid()} -g {os.getgid()} {word}"
    return f"sudo chown -R {os.getuid()}:{os.getgid()} {word} && chmod -R u+rwX {word}"


def is_folder(path: Path) -> bool:
    """Return whether a path is a directory, or a link to one that does not contain the link."""
    try:
        return path.is_dir() and not (path.is_symlink() and path.parent.resolve().is_relative_to(path.resolve()))
    except PermissionError:
        return True  # using it reports why it cannot be used


def _read_folder(folder: Path, is_wanted: Callable[[str], object]) -> tuple[dict[str, int], list[str]]:
    """Return the sizes of the wanted files in a directory, and the subdirectories that may have objects."""
    sizes, subfolders = dict[str, int](), list[str]()
    with suppress(FileNotFoundError):
        for entry in list(os.scandir(folder)) if is_folder(folder) else ():
            if entry.is_symlink() and not Path(entry).exists():  # it is dangling, or a loop
                continue
            if entry.is_file() and is_wanted(entry.name):
                with suppress(FileNotFoundError):  # removed meanwhile
                    sizes[entry.name] = entry.stat().st_size
            elif entry.is_dir() and _OUR_DIRECTORY.fullmatch(entry.name):
                subfolders.append(entry.name)
    return sizes, subfolders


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
    object_bytes_max: int = 0,
) -> ObjectStore:
    """Open the object store at a directory path, or at a bucket URL with the credentials in `keys_file`.

    `option` is the command-line option to suggest if `named` is empty. `object_bytes_max` raises the limit of what is
    read from a bucket. Raises UsageError, UnavailableError.
    """
    if re.match(r"(?i)https?://", named):
        from node.objectstore.s3 import open_bucket  # not needed for a directory

        bucket = open_bucket(named, keys_file, socks, region=region, addressing=addressing)
        bucket.response_bytes_max = max(bucket.response_bytes_max, object_bytes_max)
        return bucket
    if re.match(r"(?i)s3:", named):
        raise UsageError(f"{named} names no server: write https://HOST/BUCKET, such as https://s3.amazonaws.com/BUCKET")
    if scheme := OTHER_URL.match(named):
        raise UsageError(f"Lucid does not speak {scheme[1]}: mount the share, and name the directory")
    if not named:
        raise UsageError(
            f"no backup destination is set: name a directory or a bucket with {option}, or backup.to in config.toml"
        )
    return DirectoryObjectStore(Path(named).absolute())
