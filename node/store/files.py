"""Sealed chunks as files named by the BLAKE3 of their bytes: `ab/ab…` under a folder, 64 hex digits.

Rule: a chunk is visible only when it is whole and durable. Its bytes go to a temporary file, which is synced, then
renamed, then the folder is synced; measured under SIGKILL, writing in place left 12 of 531 visible files corrupt and
this none. Blocking, safe in many threads, no trio: the workers that seal call it, and so does `verify`.

Chunks are written past the page cache (O_DIRECT) where the filesystem and the buffer's alignment allow it, about twice
as fast where the disk is, and without evicting what others read. Only whole blocks can go that way, so the flag is
cleared for the tail, as it is for everything once the kernel answers EINVAL: the same loop then writes through the cache.
"""

import contextlib
import errno
import fcntl
import os
import re
import tempfile
import threading
from collections.abc import Callable, Collection, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import BinaryIO, Final

from blake3 import blake3

from consensus.ids import Digest
from node.store import LegalHoldError, fanout
from pipeline.durable import sync
from pipeline.stores import NoSpaceError, free_bytes, said_full

RESERVE_BYTES: Final = 64 << 20
"""Left free on the disk: what it takes to wind up a recording, the store's own records, and others' needs."""

_BLOCK: Final = 4096
"""What offset and length of a direct write are multiples of; no disk in use asks for more."""

_SCRUB_BYTES: Final = 256 << 10
"""A piece that stays in the processor's cache between reading and hashing: 2.4 GB/s, against 1.9 with 1 MiB."""

_NAME: Final = re.compile(r"[0-9a-f]{64}")
_FOLDER: Final = re.compile(r"[0-9a-f]{2}")


@dataclass(frozen=True, slots=True)
class Damage:
    """A file among the chunks that is not what it should be; no digest when its name is none."""

    path: Path
    digest: Digest | None
    reason: str


class ChunkFiles:
    """A Chunks in a folder, which is made with the first chunk.

    `quota_bytes` bounds the sum of all chunks, 0 for no bound; `reserve_bytes` stay free on the disk, except for what is
    put with `reserve`. The sum is counted once and then kept up, so one object at a time may put chunks there.
    """

    def __init__(self, root: Path, *, quota_bytes: int = 0, reserve_bytes: int = RESERVE_BYTES) -> None:
        self._root = root
        self._quota_bytes = quota_bytes
        self._reserve_bytes = reserve_bytes
        self._lock = threading.Lock()  # guards all below, and every rename and removal
        self._used: int | None = None
        self._pending = 0
        self._held: frozenset[Digest] = frozenset()
        self._folders: set[Path] = set()

    def put(self, digest: Digest, sealed: memoryview, *, reserve: bool = False) -> None:
        """As `ChunkSink.put` says; fastest from a buffer that begins at a page. A chunk that is there is not rewritten.

        One of another length than ours is: the file was damaged. The content of others is left to `scrub`.
        """
        data = sealed.cast("B")
        path = self.path(digest)
        with said_full(self._root):
            with self._lock:
                self._root.mkdir(mode=0o700, exist_ok=True)
                present = file_size(path) == len(data)
                if not path.parent.exists():
                    path.parent.mkdir(mode=0o700)
                    self._folders.discard(path.parent)
            if not present:
                with self._admitted(len(data), reserve):
                    self._write(path, data)
            # Also when it is present: whoever renamed it may have died, or be waiting, before this line.
            sync(path.parent)
            self._keep_folder(path.parent)

    def read(self, digest: Digest) -> bytes:
        """As `ChunkSource.read` says. Raises OSError when the disk fails."""
        try:
            return self.path(digest).read_bytes()
        except FileNotFoundError:
            raise KeyError(digest) from None

    def opened(self, digest: Digest) -> BinaryIO:
        """The chunk as a file; raises FileNotFoundError when absent."""
        return self.path(digest).open("rb", buffering=0)

    def written(self, digest: Digest) -> float:
        """When it was written, in seconds; raises FileNotFoundError when absent."""
        return self.path(digest).stat().st_mtime

    def path(self, digest: Digest) -> Path:
        """The file that holds the chunk, or would."""
        name = digest.hex()
        return self._root / name[:2] / name

    def has(self, digest: Digest) -> bool:
        """Whether the chunk is kept, whatever its content has become."""
        name = digest.hex()
        return os.path.exists(f"{self._root}/{name[:2]}/{name}")  # a list asks it of everything ever sealed

    def size(self, digest: Digest) -> int:
        """Bytes kept under the digest. Raises KeyError when absent."""
        length = file_size(self.path(digest))
        if length is None:
            raise KeyError(digest)
        return length

    def delete(self, digest: Digest) -> None:
        """Frees the chunk's room; one that is not there is no error. Raises Held."""
        with self._lock:
            self._remove(digest)

    def hold(self, digests: Collection[Digest]) -> None:
        """As `Chunks.hold` says."""
        with self._lock:
            self._held = frozenset(digests)

    def digests(self) -> Iterator[Digest]:
        """The chunks kept, in ascending order."""
        return (digest for folder in fanout.folders(self._root) for digest in fanout.digests_in(folder))

    def usage(self) -> int:
        """Bytes of all chunks kept, as the quota counts them."""
        with self._lock:
            return self._usage()

    def room(self) -> tuple[int, str]:
        """How many bytes can be put without the reserve, below 0 for none; and whether "disk" or "quota" has the least."""
        free = free_bytes(self._root) - self._reserve_bytes
        left = self._quota_bytes - self.usage() if self._quota_bytes else free
        return (left, "quota") if left < free else (free, "disk")

    def sweep(self) -> int:
        """Removes what writers that died have left half-written; returns how many files.

        To be called at the start, by the process that holds the store's lock: a live writer's file would go as well.
        """
        orphans = [path for path in _listed(self._root) if path.name.startswith(".") and path.name.endswith(".tmp")]
        for path in orphans:
            path.unlink(missing_ok=True)
        return len(orphans)

    def scrub(self, progress: Callable[[int, int], None] | None = None) -> Iterator[Damage]:
        """Reads every chunk and gives those whose content, name or readability is at fault, as it finds them.

        `progress` is called after each file with the bytes read and the bytes of all. Memory stays under 1 MB: pieces
        are read, not mapped, because a bad sector under a map kills the process instead of failing the read.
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
                yield Damage(path, digest, f"content is {hasher.hexdigest()}, not its name")

    def _files(self) -> Iterator[tuple[Path, Digest | None]]:
        """Every file in order, without digest if it does not lie where a chunk of its name would."""
        for folder in _listed(self._root):
            if folder.name.endswith(".tmp"):
                continue
            if not (_FOLDER.fullmatch(folder.name) and folder.is_dir()):
                yield folder, None
                continue
            for path in _listed(folder):
                named = _NAME.fullmatch(path.name) and path.name.startswith(folder.name)
                yield path, Digest(bytes.fromhex(path.name)) if named else None

    def _usage(self) -> int:
        if self._used is None:
            self._used = fanout.total_bytes(self._root)
        return self._used

    def _keep_folder(self, folder: Path) -> None:
        """Make the folder's own name durable: once in our life also if it was there, since its maker may have died before.

        After the chunk's own syncs, which leave it little to do, and outside the lock, on which other writers wait.
        """
        if folder not in self._folders:
            sync(self._root)
            if not self._folders:
                sync(self._root.parent)
            self._folders.add(folder)

    @contextlib.contextmanager
    def _admitted(self, size: int, reserve: bool) -> Iterator[None]:
        """Sets the bytes aside while they are written. Raises NoRoom when quota or disk have no room for them."""
        with self._lock:
            taken = self._usage() + self._pending if self._quota_bytes else 0
            if self._quota_bytes and taken + size > self._quota_bytes and not reserve:
                raise NoSpaceError(f"chunks take {taken} of {self._quota_bytes} bytes: raise the quota or free some")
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
            self._used = None if self._used is None else self._used - length


def _write_all(descriptor: int, data: memoryview) -> None:
    """Writes everything, directly as far as that works; the kernel may take fewer bytes than it is given."""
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
    """Whether writes go past the page cache from now on; a filesystem that cannot do that says EINVAL."""
    try:
        fcntl.fcntl(descriptor, fcntl.F_SETFL, os.O_DIRECT if wanted else 0)
    except OSError as error:
        if error.errno != errno.EINVAL:
            raise
        return False
    return wanted


def file_size(path: Path) -> int | None:
    """The bytes of a file, None for none."""
    try:
        return path.stat().st_size
    except FileNotFoundError:
        return None


def _listed(folder: Path) -> list[Path]:
    try:
        return sorted(folder.iterdir())
    except FileNotFoundError:
        return []
