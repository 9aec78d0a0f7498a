"""Sealed chunks as files named by the BLAKE3 of their bytes: `ab/ab…` under a directory, in 64 hex digits.

Invariant: a chunk is visible only when it is complete and durable. It is written to a temporary file, which is synced
and renamed, and then the directory is synced. Under SIGKILL, writing in place left 12 of 531 visible files corrupt, and
this method none. The code blocks, is thread-safe and does not use trio, because the sealing workers and `verify` call
it.

Chunks bypass the page cache (O_DIRECT) where the file system and the buffer's alignment allow it. That is about twice
as fast on a fast disk, and evicts no other data. Only whole blocks can be written directly, so the flag is cleared for
the tail, and for everything once the kernel returns EINVAL. The same loop then writes through the cache.
"""

import contextlib
import errno
import os
import re
import threading
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import islice
from pathlib import Path
from typing import BinaryIO, Final, NamedTuple

from blake3 import blake3

from consensus.ids import Digest
from node.store import LegalHoldError
from node.store.chunks import fanout
from pipeline.durable import sync
from pipeline.stores import NoSpaceError, free_bytes, translate_disk_full

RESERVE_BYTES: Final = 64 << 20
"""The disk space left free for closing a recording, for the store's records, and for other programs."""

_BLOCK: Final = 4096
"""The alignment of the offset and length of a direct write. No disk in use requires more."""

_SCRUB_BYTES: Final = 256 << 10
"""A read size that stays in the CPU cache between reading and hashing: 2.4 GB/s, against 1.9 with 1 MiB."""

_GROUP: Final = 32
"""The chunks of a batch that are synced together. Each has a file descriptor open until then."""

_NAME: Final = re.compile(r"[0-9a-f]{64}")
_FOLDER: Final = re.compile(r"[0-9a-f]{2}")


@dataclass(frozen=True, slots=True)
class Damage:
    """A faulty file in the chunk directory. `digest` is None if its name is not a chunk's name."""

    path: Path
    digest: Digest | None
    reason: str


class _PartialFile(NamedTuple):
    """A chunk that has been written to a temporary file, but not yet synced and renamed."""

    descriptor: int
    temporary: str
    target: str
    size: int


class ChunkFiles:
    """An implementation of `Chunks` in a directory, which is created with the first chunk.

    `quota_bytes` limits the total size of the chunks (0: no limit). `reserve_bytes` stay free on the disk, except for
    chunks written with `reserve`. The total is counted once and then updated, so only one instance at a time may write
    to the directory.
    """

    def __init__(self, root: Path, *, quota_bytes: int = 0, reserve_bytes: int = RESERVE_BYTES) -> None:
        self._root = root
        self._quota_bytes = quota_bytes
        self._reserve_bytes = reserve_bytes
        self._lock = threading.Lock()  # guards the fields below, and every rename and removal
        self._used: int | None = None
        self._pending = 0
        self._held: frozenset[Digest] = frozenset()
        self._folders: set[Path] = set()
        self.changes = 0
        """A number that changes whenever this object has stored or removed a chunk."""

    def put(self, digest: Digest, sealed: memoryview, *, reserve: bool = False) -> None:
        """Store a chunk as `ChunkSink.put` specifies. It is fastest from a page-aligned buffer.

        An existing file is rewritten only if its length differs, which means that it is damaged. `scrub` checks the
        content of the others.
        """
        self.put_all([(digest, sealed)], reserve=reserve)

    def repair(self, digest: Digest, sealed: memoryview) -> None:
        """Store a verified chunk in the place of a damaged copy, if there is one, which stays until then."""
        if file_size(self.path(digest)) != sealed.nbytes:
            self.put(digest, sealed)
            return
        with translate_disk_full(self._root):
            self._publish([self._write_temporary(str(self.path(digest)), sealed.cast("B"))])
            sync(self.path(digest).parent)

    def put_all(self, chunks: Iterable[tuple[Digest, memoryview]], *, reserve: bool = False) -> None:
        """Store chunks like `put`, syncing each directory once. If one fails, those before it are still durable."""
        folders = set[str]()
        remaining = iter(chunks)
        with translate_disk_full(self._root):
            try:
                while group := [*islice(remaining, _GROUP)]:
                    self._write_absent(group, folders, reserve)
            finally:
                # Sync even if a file was present: the writer that renamed it may have died or not have synced yet.
                for name in folders:
                    sync(folder := self._root / name)
                    self._sync_directory_entry(folder)

    def _write_absent(self, chunks: Iterable[tuple[Digest, memoryview]], folders: set[str], reserve: bool) -> None:
        """Write the chunks that are not stored yet, and add their subdirectories to `folders`."""
        written = list[_PartialFile]()
        with contextlib.ExitStack() as stack:
            try:
                for digest, sealed in chunks:
                    name = digest.hex()
                    data = sealed.cast("B")
                    if name[:2] not in folders:
                        self._create_folder(name[:2])
                    target = f"{self._root}/{name[:2]}/{name}"  # a Path costs as much as writing a small chunk
                    if file_size(target) != len(data):
                        stack.enter_context(self._reserve_space(len(data), reserve))
                        written.append(self._write_temporary(target, data))
                    folders.add(name[:2])
            finally:
                self._publish(written)

    def _create_folder(self, name: str) -> None:
        folder = self._root / name
        with self._lock:
            if not folder.exists():
                self._root.mkdir(mode=0o700, exist_ok=True)
                folder.mkdir(mode=0o700)
                self._folders.discard(folder)

    def read(self, digest: Digest) -> bytes:
        """Return a chunk's bytes. Raises KeyError if it is absent, and OSError if the disk fails."""
        try:
            return self.path(digest).read_bytes()
        except FileNotFoundError:
            raise KeyError(digest) from None

    def open_chunk_file(self, digest: Digest) -> BinaryIO:
        """Open a chunk for reading. Raises FileNotFoundError if it is absent."""
        return self.path(digest).open("rb", buffering=0)

    def write_time(self, digest: Digest) -> float:
        """Return the time in seconds when a chunk was written. Raises FileNotFoundError if it is absent."""
        return self.path(digest).stat().st_mtime

    def path(self, digest: Digest) -> Path:
        """Return the path of a chunk's file, whether or not it exists."""
        name = digest.hex()
        return self._root / name[:2] / name

    def has(self, digest: Digest) -> bool:
        """Return whether the chunk is stored, without checking its content."""
        name = digest.hex()
        return os.path.exists(f"{self._root}/{name[:2]}/{name}")  # avoids Path: a listing calls this for every chunk

    def size(self, digest: Digest) -> int:
        """Return the stored size of a chunk. Raises KeyError if it is absent."""
        length = file_size(self.path(digest))
        if length is None:
            raise KeyError(digest)
        return length

    def delete(self, digest: Digest) -> None:
        """Delete a chunk if it exists. Raises LegalHoldError."""
        with self._lock:
            self._remove(digest)

    def hold(self, digests: Collection[Digest]) -> None:
        """Protect these chunks from removal, replacing the previous set."""
        with self._lock:
            self._held = frozenset(digests)

    def digests(self) -> Iterator[Digest]:
        """Iterate over the stored chunks in ascending order."""
        return (digest for folder in fanout.folders(self._root) for digest in fanout.digests_in(folder))

    def usage(self) -> int:
        """Return the total size of the stored chunks, as counted for the quota."""
        with self._lock:
            return self._usage()

    def available_space(self) -> tuple[int, str]:
        """Return the bytes available without the reserve (negative if over), and the limit: "disk" or "quota"."""
        free = free_bytes(self._root) - self._reserve_bytes
        left = self._quota_bytes - self.usage() if self._quota_bytes else free
        return (left, "quota") if left < free else (free, "disk")

    def sweep(self) -> int:
        """Remove the partial files of writers that have died, and return their number.

        Call this at startup, in the process that holds the store's lock: it would also remove a running writer's file.
        """
        orphans = [
            path for path in _list_directory(self._root) if path.name.startswith(".") and path.name.endswith(".tmp")
        ]
        for path in orphans:
            path.unlink(missing_ok=True)
        return len(orphans)

    def scrub(self, progress: Callable[[int, int], None] | None = None) -> Iterator[Damage]:
        """Read every chunk, and yield the files that have wrong content or a wrong name, or cannot be read.

        `progress` is called after each file with the bytes read and the total. Memory stays under 1 MB. Files are read
        instead of mapped, because a bad sector under a memory map kills the process instead of failing the read.
        """
        with self._lock:
            total = self._used = fanout.total_bytes(self._root, recount=True)
        done = 0
        buffer = memoryview(bytearray(_SCRUB_BYTES))
        for path, digest in self._files():
            if digest is None:
                yield Damage(path, None, "its name is not that of a chunk")
                continue
            hasher = blake3()
            try:
                with path.open("rb", buffering=0) as file:
                    while count := file.readinto(buffer):
                        hasher.update(buffer[:count])
                        done += count
            except FileNotFoundError:
                continue  # deleted meanwhile
            except OSError as error:
                yield Damage(path, digest, f"unreadable: {error.strerror}")
                continue
            if progress is not None:
                progress(done, total)
            if hasher.digest() != digest:
                yield Damage(path, digest, f"its content hashes to {hasher.hexdigest()}, which does not match its name")

    def _files(self) -> Iterator[tuple[Path, Digest | None]]:
        """Yield every file in order, with its digest, or with None if its path is not a valid chunk path."""
        for folder in _list_directory(self._root):
            if folder.name.endswith(".tmp"):
                continue
            if not (_FOLDER.fullmatch(folder.name) and folder.is_dir()):
                yield folder, None
                continue
            for path in _list_directory(folder):
                named = _NAME.fullmatch(path.name) and path.name.startswith(folder.name)
                yield path, Digest(bytes.fromhex(path.name)) if named else None

    def _usage(self) -> int:
        if self._used is None:
            self._used = fanout.total_bytes(self._root)
        return self._used

    def _sync_directory_entry(self, folder: Path) -> None:
        """Make a subdirectory's entry durable, once per process even if it existed, since its creator may have died
        first.

        This runs after the chunk's own syncs, which leave it little to do, and outside the lock that other writers
        need.
        """
        if folder not in self._folders:
            sync(self._root)
            if not self._folders:
                sync(self._root.parent)
            self._folders.add(folder)

    @contextlib.contextmanager
    def _reserve_space(self, size: int, reserve: bool) -> Iterator[None]:
        """Reserve space for a write in progress. Raises NoSpaceError if the quota or the disk has too little."""
        with self._lock:
            taken = self._usage() + self._pending if self._quota_bytes else 0
            if self._quota_bytes and taken + size > self._quota_bytes and not reserve:
                raise NoSpaceError(
                    f"chunks use {taken} of {self._quota_bytes} bytes: raise the quota or free some space"
                )
            disk = os.statvfs(self._root)
            free = disk.f_bavail * disk.f_frsize - self._pending
            if free - size < (0 if reserve else self._reserve_bytes):
                raise NoSpaceError(
                    f"the disk that holds {self._root} has {free} bytes free, of which {self._reserve_bytes} are "
                    "reserved: free some space on it"
                )
            self._pending += size
        try:
            yield
        finally:
            with self._lock:
                self._pending -= size

    def _write_temporary(self, target: str, data: memoryview) -> _PartialFile:
        temporary = f"{self._root}/.{os.urandom(8).hex()}.tmp"
        descriptor = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
        try:
            _write_all(descriptor, data)
        except BaseException:
            os.close(descriptor)
            _discard(temporary)
            raise
        return _PartialFile(descriptor, temporary, target, len(data))

    def _publish(self, files: Sequence[_PartialFile]) -> None:
        """Sync and close temporary files, and give them their names. After a failure, those without one are removed."""
        try:
            try:
                for file in files[1:]:  # starts the write to disk, so that the syncs do not each wait for their own
                    os.posix_fadvise(file.descriptor, 0, 0, os.POSIX_FADV_DONTNEED)
                for file in files:
                    os.fdatasync(file.descriptor)
            finally:
                with contextlib.ExitStack() as closing:  # one failure must not leave the others open
                    for file in files:
                        closing.callback(os.close, file.descriptor)
            with self._lock:
                for file in files:
                    growth = 0 if self._used is None else file.size - (file_size(file.target) or 0)
                    os.rename(file.temporary, file.target)
                    self._used = None if self._used is None else self._used + growth
                    self.changes += 1
        except BaseException:
            for file in files:
                _discard(file.temporary)
            raise

    def _remove(self, digest: Digest) -> None:
        if digest in self._held:
            raise LegalHoldError(digest)
        self._free(digest)

    def _free(self, digest: Digest) -> None:
        path = self.path(digest)
        length = file_size(path)
        if length is not None:
            path.unlink()
            self.changes += 1
            self._used = None if self._used is None else self._used - length


def _discard(temporary: str) -> None:
    with contextlib.suppress(FileNotFoundError):
        os.unlink(temporary)


def _write_all(descriptor: int, data: memoryview) -> None:
    """Write all data, with direct I/O as far as possible. The kernel may accept fewer bytes than it is given."""
    blocks = len(data) - len(data) % _BLOCK
    direct = blocks > 0 and _set_direct(descriptor, True)
    done = 0
    while done < len(data):
        if direct and (done == blocks or done % _BLOCK):
            direct = _set_direct(descriptor, False)
        try:
            done += os.write(descriptor, data[done:blocks] if direct else data[done:])
        except OSError as error:
            if not (direct and error.errno == errno.EINVAL):
                raise
            direct = _set_direct(descriptor, False)


def _set_direct(descriptor: int, wanted: bool) -> bool:
    """Switch direct I/O on or off, and return whether it is on. A file system without it returns EINVAL."""
    import fcntl  # Unix only, and `verify` imports this module everywhere

    try:
        fcntl.fcntl(descriptor, fcntl.F_SETFL, os.O_DIRECT if wanted else 0)
    except OSError as error:
        if error.errno != errno.EINVAL:
            raise
        return False
    return wanted


def file_size(path: Path | str) -> int | None:
    """Return the size of a file, or None if it does not exist."""
    try:
        return os.stat(path).st_size
    except FileNotFoundError:
        return None


def _list_directory(folder: Path) -> list[Path]:
    try:
        return sorted(folder.iterdir())
    except FileNotFoundError:
        return []
