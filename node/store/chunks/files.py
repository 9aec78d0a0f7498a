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
import tempfile
import threading
from collections.abc import Callable, Collection, Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import BinaryIO, Final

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

_NAME: Final = re.compile(r"[0-9a-f]{64}")
_FOLDER: Final = re.compile(r"[0-9a-f]{2}")


@dataclass(frozen=True, slots=True)
class Damage:
    """A faulty file in the chunk directory. `digest` is None if its name is not a chunk's name."""

    path: Path
    digest: Digest | None
    reason: str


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

    def put_all(self, chunks: Iterable[tuple[Digest, memoryview]], *, reserve: bool = False) -> None:
        """Store chunks like `put`, syncing each directory once. If one fails, those before it are still durable."""
        folders = set[Path]()
        with translate_disk_full(self._root):
            try:
                for digest, sealed in chunks:
                    path = self.path(digest)
                    self._write_if_absent(path, sealed.cast("B"), reserve)
                    folders.add(path.parent)
            finally:
                # Sync even if a file was present: the writer that renamed it may have died or not have synced yet.
                for folder in folders:
                    sync(folder)
                    self._sync_directory_entry(folder)

    def _write_if_absent(self, path: Path, data: memoryview, reserve: bool) -> None:
        with self._lock:
            if not path.parent.exists():
                self._root.mkdir(mode=0o700, exist_ok=True)
                path.parent.mkdir(mode=0o700)
                self._folders.discard(path.parent)
            present = file_size(path) == len(data)
        if not present:
            with self._reserve_space(len(data), reserve):
                self._write(path, data)
            self.changes += 1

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

    def _write(self, path: Path, data: memoryview) -> None:
        descriptor, temporary = tempfile.mkstemp(dir=self._root, prefix=".", suffix=".tmp")
        try:
            try:
                _write_all(descriptor, data)
                os.fdatasync(descriptor)
            finally:
                os.close(descriptor)
            with self._lock:
                replaced = file_size(path) or 0
                os.rename(temporary, path)
                self._used = None if self._used is None else self._used + len(data) - replaced
        except BaseException:
            with contextlib.suppress(FileNotFoundError):
                os.unlink(temporary)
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


def file_size(path: Path) -> int | None:
    """Return the size of a file, or None if it does not exist."""
    try:
        return path.stat().st_size
    except FileNotFoundError:
        return None


def _list_directory(folder: Path) -> list[Path]:
    try:
        return sorted(folder.iterdir())
    except FileNotFoundError:
        return []
