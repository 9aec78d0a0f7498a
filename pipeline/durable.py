"""Atomic, durable creation, replacement, renaming and removal of files.

    new file:  unnamed or hidden in the target directory → written, synced → linked to a free name → directory synced

USB sticks, network shares and FUSE filesystems may not support hard links, unnamed files or syncing a directory, so
each step uses the best method available. On a filesystem that supports neither hard links nor a rename without
replacement, a kill between reserving the name and renaming to it leaves an empty file.
"""

import errno
import os
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import BinaryIO, Final

_UNSYNCED: Final = (errno.EINVAL, errno.ENOTSUP, errno.ENOSYS)
"""Errors returned by filesystems that cannot sync a directory."""
_IS_WINDOWS: Final = bool(sys.platform == "win32")
_CREATE: Final = os.O_CREAT | os.O_EXCL | os.O_WRONLY | getattr(os, "O_BINARY", 0)
"""Without O_BINARY, Windows translates line ends. Python itself keeps child processes from inheriting a descriptor."""
_PRIVATE: Final = 0o600
_AT_FDCWD: Final = -100
_NOREPLACE: Final = 1

Prepare = Callable[[int], None]
"""A function that gets the descriptor of a new file before that is synced and named, to set its permissions."""


def sync(path: Path) -> None:
    """Flush a directory's entries or a file's content to disk. Raises OSError."""
    if _IS_WINDOWS and path.is_dir():
        return  # Windows cannot open a directory as a file
    descriptor = os.open(path, os.O_RDWR if _IS_WINDOWS else os.O_RDONLY)  # Windows flushes only writable files
    try:
        os.fsync(descriptor)
    except OSError as error:
        if error.errno not in _UNSYNCED:
            raise
    finally:
        os.close(descriptor)


def make_directory(path: Path) -> None:
    """Create a private directory and its parents durably, unless it exists. Raises OSError."""
    missing = [directory for directory in (path, *path.parents) if not directory.exists()]
    path.mkdir(mode=0o700, parents=True, exist_ok=True)
    for directory in missing:
        sync_name(directory)


@contextmanager
def new(file: Path, mode: int = 0o600, size: int = 0, instead: Callable[[], Path] | None = None) -> Iterator[BinaryIO]:
    """Open a new file for writing. It gets its name if the block succeeds, and is removed otherwise.

    If the name has been taken in the meantime, `instead` is called for another one until a free name is found.

    Predictable failures are raised before the block runs: FileExistsError if the name is taken, and OSError if no file
    of `size` bytes can be created.
    """
    if os.path.lexists(file):
        raise FileExistsError(errno.EEXIST, os.strerror(errno.EEXIST), str(file))
    fd, hidden = _open_unnamed(file.parent, mode)
    try:
        with os.fdopen(fd, "wb") as out:
            _check_space(fd, file.parent, size)
            yield out
            out.flush()
            os.fsync(fd)
            if hidden is not None:
                out.close()  # Windows cannot rename an open file
            while True:
                try:
                    if hidden is None:
                        # Passing a dir_fd makes Python call linkat, the only way to name an unnamed file.
                        os.link(f"/proc/self/fd/{fd}", file, src_dir_fd=fd, follow_symlinks=True)
                    else:
                        _link_into_place(hidden, file)
                    break
                except FileExistsError:
                    if instead is None:
                        raise
                    file = instead()
    finally:
        if hidden is not None:
            hidden.unlink(missing_ok=True)
    sync_name(file)


def create(file: Path, data: bytes, mode: int = 0o600, prepare: Prepare | None = None) -> None:
    """Create a file atomically and durably. Raises FileExistsError if it exists, or another OSError."""
    with new(file, mode, len(data)) as out:
        out.write(data)
        if prepare is not None:
            prepare(out.fileno())


def replace(file: Path, data: bytes, mode: int = 0o600, prepare: Prepare | None = None) -> None:
    """Replace a file's content atomically: even after a kill or a power cut, it is either the old or the new content.

    Only one writer may run at a time, because temporary files left by a killed writer are removed. If `file` is a
    symbolic link, its target is replaced. Raises OSError.
    """
    file = Path(os.path.realpath(file))
    for left in leftovers(file):
        left.unlink()
    temporary = file.with_name(f".{file.name}.{os.getpid()}.tmp")
    fd = os.open(temporary, _CREATE, mode)
    try:
        with os.fdopen(fd, "wb") as out:
            out.write(data)
            if prepare is not None:
                prepare(fd)
            out.flush()
            os.fsync(out.fileno())
    except BaseException:
        os.unlink(temporary)
        raise
    os.replace(temporary, file)
    sync(file.parent)


def put(file: Path, data: bytes, prepare: Prepare | None = None) -> None:
    """Create or replace a file. Unlike `replace`, this does not read the whole directory for a new one."""
    try:
        create(file, data, _PRIVATE, prepare)
    except FileExistsError:
        replace(file, data, _PRIVATE, prepare)


def rename(source: Path, target: Path) -> None:
    """Move a directory or a file whose content is on disk already, replacing any file at `target`. Raises OSError."""
    source.replace(target)
    for directory in dict.fromkeys((target.parent, source.parent)):
        sync(directory)


def remove(file: Path) -> None:
    """Remove a file, if it exists, so that a power cut cannot bring it back. Raises OSError."""
    with suppress(FileNotFoundError):
        file.unlink()
        sync_name(file)


def touch(file: Path, mode: int = 0o600) -> None:
    """Create an empty file, unless it exists. That needs no free block. Raises OSError."""
    file.touch(mode)
    sync_name(file)


def write(file: Path, data: bytes) -> None:
    """Write a result that is no secret, as `replace` does, with the permissions that the umask allows."""
    replace(file, data, 0o666)


def leftovers(file: Path) -> list[Path]:
    """Return the temporary files of interrupted calls of `replace`."""
    return list(file.parent.glob(f".{file.name}.*.tmp"))


def sync_name(path: Path) -> None:
    """Flush the directory entry of a file that was created or removed. Raises OSError."""
    with suppress(PermissionError):  # a directory that is writable but not readable
        sync(path.parent)


def _open_unnamed(folder: Path, mode: int) -> tuple[int, Path | None]:
    """Open an unnamed file, so that a killed writer leaves nothing behind. Fall back to a hidden name."""
    if hasattr(os, "O_TMPFILE") and os.path.exists("/proc/self/fd"):
        with suppress(OSError):
            return os.open(folder, os.O_TMPFILE | os.O_WRONLY | os.O_CLOEXEC, mode), None
    name = folder / f".{os.urandom(8).hex()}.tmp"
    return os.open(name, _CREATE, mode), name


def _check_space(fd: int, folder: Path, size: int) -> None:
    """Raise OSError if the file cannot grow to `size` bytes. FAT32, for example, limits files to less than 4 GiB."""
    try:
        os.lseek(fd, size, os.SEEK_SET)
        os.lseek(fd, 0, os.SEEK_SET)
    except OSError as error:
        raise OSError(errno.EFBIG, os.strerror(errno.EFBIG)) from error
    if _IS_WINDOWS:
        import shutil  # slow to import

        total, _, free = shutil.disk_usage(folder)
    else:
        disk = os.fstatvfs(fd)
        total, free = disk.f_blocks, disk.f_bavail * disk.f_frsize
    if total and free < size:  # some network shares report no size
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))


def _link_into_place(hidden: Path, file: Path) -> None:
    """Give a temporary file its final name, never overwriting as a rename would. Raises FileExistsError, OSError."""
    if _IS_WINDOWS:
        os.rename(hidden, file)  # on Windows a rename never overwrites
        return
    try:
        os.link(hidden, file)
    except FileExistsError:
        raise
    except OSError:  # no hard links: exFAT, FAT, many shares
        if not _rename_no_replace(hidden, file):
            os.close(os.open(file, os.O_CREAT | os.O_EXCL | os.O_CLOEXEC))
            try:
                os.rename(hidden, file)
            except BaseException:
                os.unlink(file)
                raise


def _rename_no_replace(hidden: Path, file: Path) -> bool:
    """Try renameat2 with RENAME_NOREPLACE and return whether it worked. Raises FileExistsError if the name is taken."""
    import ctypes  # imported late: it takes longer than the rename and is rarely needed

    libc = ctypes.CDLL(None, use_errno=True)
    if not hasattr(libc, "renameat2"):
        return False
    if libc.renameat2(_AT_FDCWD, os.fsencode(hidden), _AT_FDCWD, os.fsencode(file), _NOREPLACE) == 0:
        return True
    if ctypes.get_errno() == errno.EEXIST:
        raise FileExistsError(errno.EEXIST, os.strerror(errno.EEXIST), str(file))
    return False
