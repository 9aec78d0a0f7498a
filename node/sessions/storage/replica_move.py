"""Moving the replicas to the directory that `store.replicas_at` names, while the node serves them.

    mark the target ──→ copy and read back each file ──→ switch the stored location ──→ empty the source

The location names both directories throughout, so a move resumes after a crash and a deletion reaches both.
"""

import errno
import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from consensus.merkle import segment_root
from node.exits import UnavailableError
from node.home.replica_location import ReplicaLocation, directory_of, load_location
from node.sessions.storage.replica_disk import ReplicaDisk
from node.store.chunks.replicas import (
    FILE_NAME,
    MARKER,
    MOVED_FILE,
    RESERVE_BYTES,
    is_present,
    marked_directory,
    read_optional,
)
from pipeline import durable
from pipeline.stores import free_bytes


def move_replicas(disk: ReplicaDisk, configured: str) -> Iterator[Path]:
    """Move the replicas, yielding each file so that the caller can stop. Raises OSError, UnavailableError."""
    if load_location(disk.home).other not in {None, configured}:
        yield from _empty_other(disk)
    location = load_location(disk.home)
    if location.current == configured:
        return
    source, target = directory_of(disk.home, location.current), directory_of(disk.home, configured)
    if location.other is None:
        if disk.is_marked(target) and (source.samefile(target) if disk.is_marked(source) else disk.has_sample(target)):
            disk.relocate(ReplicaLocation(configured))  # the same disk under another name
            return
        _require_space(disk, source, target)
        disk.mark(target)
        disk.relocate(ReplicaLocation(location.current, configured))
    try:
        with disk.files.lock:
            disk.files.is_moving = True
        yield from _copy_all(disk, source, target)
        disk.relocate(ReplicaLocation(configured, location.current))
    finally:
        disk.files.is_moving = False
    yield from _empty_other(disk)


def _require_space(disk: ReplicaDisk, source: Path, target: Path) -> None:
    needed = RESERVE_BYTES
    for file in _files(disk, source):
        with suppress(FileNotFoundError):
            needed += 0 if (target / file).exists() else (source / file).stat().st_size
    if free_bytes(target) < needed:
        raise UnavailableError(f"its disk needs {needed // 10**6 + 1} MB free: mount it, or free some space")


def _copy_all(disk: ReplicaDisk, source: Path, target: Path) -> Iterator[Path]:
    """Copy the files. One that is unreadable fails the move only at the end, so that all others are rescued."""
    read_error = None
    for file in _files(disk, source):
        with _both(disk, source, target) as (old, new):
            is_copied = file.suffix == ".replica" and is_present(new / file)  # verified before its source is removed
            is_needed = file.suffix != ".part" and not is_copied
            try:
                data = read_optional(old / file) if is_needed else None
            except OSError as error:
                data, read_error = None, error
            if data is not None and read_optional(new / file) != data:
                _write_verified(new, file, data)
        yield file
    if read_error is not None:
        raise read_error


def _empty_other(disk: ReplicaDisk) -> Iterator[Path]:
    """Remove the copies in the source of a finished move, or in the target of an abandoned one."""
    location = load_location(disk.home)
    if location.other is None:
        return
    other, current = directory_of(disk.home, location.other), directory_of(disk.home, location.current)
    for file in _files(disk, other):
        with _both(disk, other, current) as (old, new):
            if _is_only_copy(old / file, new / file) and (data := read_optional(old / file)) is not None:
                _write_verified(new, file, data)
            (old / file).unlink(missing_ok=True)
            durable.sync(old / file.parent)
            with suppress(OSError):  # it has more files
                (old / file.parent).rmdir()
        yield file
    with _both(disk, other, current) as (old, _):
        disk.relocate(ReplicaLocation(location.current))
        (old / MOVED_FILE).unlink(missing_ok=True)
        (old / MARKER).unlink()


def _is_only_copy(file: Path, counterpart: Path) -> bool:
    if not is_present(counterpart):
        return file.suffix != ".part"
    return not _is_intact_replica(counterpart) and _is_intact_replica(file)


def _is_intact_replica(file: Path) -> bool:
    """Return whether a file matches the root in its name. Either disk can decay during a move. Raises OSError."""
    return file.suffix == ".replica" and is_present(file) and segment_root(file.read_bytes()).hex() == file.stem


@contextmanager
def _both(disk: ReplicaDisk, source: Path, target: Path) -> Iterator[tuple[Path, Path]]:
    with disk.files.lock, marked_directory(source, disk.marker) as old, marked_directory(target, disk.marker) as new:
        if old.samefile(new):
            raise UnavailableError(f"{source} and {target} have become the same directory: mount them as before")
        yield old, new


def _files(disk: ReplicaDisk, folder: Path, below: Path = Path()) -> Iterator[Path]:
    """Yield the relative paths of the replicas' files, including those set aside under a former network's ID."""
    with marked_directory(folder, disk.marker) as pinned:
        names = sorted(os.listdir(pinned / below))
    for name in names:
        if len(below.name) == 2:
            if FILE_NAME.fullmatch(name):
                yield below / name
        elif len(name) in {2, 64} and not name.strip("0123456789abcdef"):
            with suppress(NotADirectoryError):
                yield from _files(disk, folder, below / name)


def _write_verified(folder: Path, file: Path, data: bytes) -> None:
    for parent in reversed(file.parents):
        if not (folder / parent).exists():
            (folder / parent).mkdir(mode=0o700)
            durable.sync(folder / parent.parent)
    temporary = folder / MOVED_FILE
    try:
        temporary.touch(0o600)
        with temporary.open("w+b") as out:
            out.write(data)
            out.flush()
            os.fsync(out.fileno())
            os.posix_fadvise(out.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)  # so that the disk itself is read
        if temporary.read_bytes() != data:
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        temporary.replace(folder / file)
    finally:
        temporary.unlink(missing_ok=True)
    durable.sync(folder / file.parent)
