"""Local replicas of other owners' chunks, named by their Merkle roots: downloaded in pieces and proved by segment.

    ab/ab….part       a partial download; an interrupted fetch resumes at its end
    ab/ab….replica    a complete replica, whose root was recomputed from the disk before it got this name
    ab/ab….leaves     32 bytes per segment, from which proofs are built, so that a challenge reads 512 KiB, not 16 MB
    ab/ab….deposit    what is needed to rebuild the replica's record (node/overlay/replicas/custody)
    lucid-replicas    the marker, without which a daemon neither writes here nor takes a file for missing

A leaf is trusted only together with its segment, so bit rot is detected when a segment is requested, and reported as
missing. The methods block, and are meant for worker threads. See docs/internals/protocol.md §4.
"""

import errno
import os
import re
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import BinaryIO, Final

from blake3 import blake3

from consensus.ids import Digest
from consensus.merkle import SEGMENT, prove_all, root
from consensus.replicas.deposits import Segment, segment_count
from pipeline.durable import sync
from pipeline.stores import NoSpaceError, free_bytes

RESERVE_BYTES: Final = 256 << 20
"""The disk space left free regardless of the configured capacity. With a full disk a node cannot record or publish."""

STALL_S: Final = 120.0
"""A disk that takes longer for one operation on a replica is hanging."""

_READ_BYTES: Final = 64 * SEGMENT

MARKER: Final = "lucid-replicas"
MOVED_FILE: Final = "move.tmp"
"""The file that a move is writing. After a crash it may hold any replica."""
KINDS: Final = ("replica", "leaves", "part", "deposit")
FILE_NAME: Final = re.compile(rf"([0-9a-f]{{64}})\.({'|'.join(KINDS)})")
_NOT_FAULTS: Final = (errno.ENOENT, errno.ENOSPC, errno.EDQUOT, errno.EMFILE, errno.ENFILE, errno.ENOMEM)
"""The errors that say nothing about the health of a disk."""
_LOST_DATA: Final = (errno.EIO, errno.EBADMSG, errno.EUCLEAN)
"""The errors of a bad sector or a failed filesystem checksum."""


class UnmarkedDirectoryError(OSError):
    """A directory is absent or lacks this node's marker, as an empty mount point does."""


@contextmanager
def marked_directory(folder: Path, marker: bytes) -> Iterator[Path]:
    """Yield a path to a marked directory that stays on its disk even if that is unmounted. Raises OSError."""
    unmarked = UnmarkedDirectoryError(errno.ENOMEDIUM, f"the disk of {folder} is missing")
    try:
        descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    except FileNotFoundError:
        raise unmarked from None
    try:
        pinned = Path(f"/proc/self/fd/{descriptor}")
        if read_optional(pinned / MARKER) != marker:
            raise unmarked
        yield pinned
    finally:
        os.close(descriptor)


def read_optional(file: Path) -> bytes | None:
    """Return a file's content, or None if it does not exist. Raises OSError."""
    try:
        return file.read_bytes()
    except FileNotFoundError:
        return None


def is_present(file: Path) -> bool:
    """Return whether a file exists. Raises OSError, which `Path.exists` takes for absence from Python 3.14."""
    try:
        file.stat()
    except FileNotFoundError:
        return False
    return True


def replica_path(folder: Path, name: Digest, kind: str = "replica") -> Path:
    """Return the path of one of a replica's files."""
    text = name.hex()
    return folder / text[:2] / f"{text}.{kind}"


class ReplicaFiles:
    """The replicas in a directory. In a daemon, node/sessions/storage/replica_disk maintains the attributes.

    `own_needs` returns the bytes that the node needs for itself on a directory's disk. `ask` makes a call to that
    disk with a timeout, for the figures that the daemon's loop reads.
    """

    def __init__(
        self,
        folder: Path,
        own_needs: Callable[[Path], int] = lambda _folder: 0,
        ask: Callable[[Path, Callable[[], int]], int] = lambda _folder, call: call(),
    ) -> None:
        self._ask = ask
        self.folder = folder
        self._own_needs = own_needs
        self.marker: bytes | None = None
        """The content that the marker must have. Without one, the directory is created with the first replica."""
        self.other_folder: Path | None = None
        """The other end of an unfinished move, which deletions must reach too."""
        self.is_usable = True
        self.is_moving = False
        self.fault: tuple[Digest, OSError] | None = None
        """The last error of the disk, with the replica that it concerned."""
        self.lock = threading.RLock()
        """Keeps a move from copying a replica that is being finished or deleted."""
        self._under_way: dict[object, float] = {}
        """When each unfinished operation began, on the monotonic clock."""

    @contextmanager
    def timed(self) -> Iterator[None]:
        """Watch an operation on the disk. It cannot be interrupted, but `is_stalled` shows that it takes too long."""
        self._under_way[operation := object()] = time.monotonic()
        try:
            yield
        finally:
            del self._under_way[operation]

    @property
    def is_stalled(self) -> bool:
        """Whether an operation has been waiting for the disk for STALL_S."""
        return any(time.monotonic() - began > STALL_S for began in self._under_way.copy().values())

    def _free_bytes(self) -> int:
        return self._ask(self.folder, partial(free_bytes, self.folder))

    def spare(self) -> int:
        """Return the free bytes beyond the reserve and the node's own needs; a negative number is the shortfall."""
        try:
            return 0 if self.is_paused else self._free_bytes() - RESERVE_BYTES - self._own_needs(self.folder)
        except OSError:  # the next check of the disk reports it
            return 0

    def is_nearly_full(self) -> bool:
        """Return whether half of the reserve is used, so that there is no time left to hand replicas over."""
        try:
            return not self.is_paused and self._free_bytes() < RESERVE_BYTES // 2
        except OSError:  # the next check of the disk reports it
            return False

    def available_space(self) -> int:
        """Return the number of bytes available for further replicas."""
        return max(0, self.spare())

    def disk(self, data_directory: Path) -> dict[str, int]:
        """Return the free space of both disks, and the part that is available for replicas, for `status`."""
        try:
            free = self._free_bytes()
        except OSError:  # the next check of the disk reports it
            free = 0
        return {"disk_free": free, "home_disk_free": free_bytes(data_directory), "replica_room": self.available_space()}

    @property
    def is_paused(self) -> bool:
        """Whether no replica may be accepted, nor given up as damaged."""
        return not self.is_usable or self.is_moving or self.fault is not None or self.is_stalled

    @contextmanager
    def _noting_fault(self, name: Digest) -> Iterator[None]:
        try:
            with self.timed():
                yield
        except UnmarkedDirectoryError:
            self.is_usable = False
            raise
        except OSError as error:
            if error.errno not in _NOT_FAULTS:
                self.fault = name, error
            raise

    @contextmanager
    def _on_disk(self, name: Digest) -> Iterator[Path]:
        """Yield the directory for work on a replica, once it is known to be the right one. Raises OSError."""
        with self._noting_fault(name):
            if self.marker is None:
                self.folder.mkdir(mode=0o700, exist_ok=True)
                yield self.folder
            else:
                with marked_directory(self.folder, self.marker) as folder:
                    yield folder

    def has_space(self, size: int) -> bool:
        """Return whether there is space for `size` more bytes."""
        return size < self.available_space()

    def _path(self, name: Digest, kind: str) -> Path:
        return replica_path(self.folder, name, kind)

    def has(self, name: Digest) -> bool:
        """Return whether a replica is stored. It was verified when it arrived."""
        return self._path(name, "replica").exists()

    def size(self, name: Digest) -> int:
        """Return the size of a stored replica. Raises KeyError, or OSError if the disk fails or hangs."""
        try:
            return self._ask(self.folder, partial(os.path.getsize, self._path(name, "replica")))
        except FileNotFoundError:
            raise KeyError(name) from None

    def read(self, name: Digest, offset: int, most: int) -> bytes:
        """Read up to `most` bytes from an offset. Raises KeyError for an absent replica, OSError if the disk fails."""
        with self._noting_fault(name):
            try:
                fd = os.open(self._path(name, "replica"), os.O_RDONLY | os.O_CLOEXEC)
            except FileNotFoundError:
                raise KeyError(name) from None
            try:
                return os.pread(fd, most, offset)
            finally:
                os.close(fd)

    def segments(self, name: Digest, indexes: Sequence[int]) -> tuple[Segment, ...] | None:
        """Return segments with their proofs, in ascending order, or None if any is damaged or unreadable.

        This costs one read per segment and a tree over the leaves: about 5 ms for 32 segments of a 16 MB replica.
        """
        try:
            leaves = self._path(name, "leaves").read_bytes()
            parts = [self.read(name, index * SEGMENT, SEGMENT) for index in indexes]
        except (OSError, KeyError):
            return None
        hashes = [leaves[at : at + 32] for at in range(0, len(leaves), 32)]
        if root(hashes) != name or any(not 0 <= index < len(hashes) for index in indexes):
            return None
        if any(blake3(part).digest() != hashes[index] for index, part in zip(indexes, parts, strict=True)):
            return None
        proofs = prove_all(hashes)
        return tuple(Segment(index, part, proofs[index]) for index, part in zip(indexes, parts, strict=True))

    def verify(self, name: Digest) -> bool:
        """Return whether a replica exists and is intact, and if so repair its leaves. Raises OSError if in doubt."""
        with self.lock, self._on_disk(name) as folder:
            try:
                with replica_path(folder, name).open("rb") as file:
                    actual, _, leaves = _hash(file)
            except FileNotFoundError:
                actual, leaves = None, b""
            if actual == name and read_optional(replica_path(folder, name, "leaves")) != leaves:
                _write_synced(replica_path(folder, name, "leaves"), leaves)
            if actual == name or self.other_folder is None:
                return actual == name
        raise OSError(errno.EBUSY, "the other end of the unfinished move may have an intact copy")

    def probe(self, name: Digest) -> None:
        """Read a replica's files and write one beside them, to see whether a fault lasts. Raises OSError."""
        with self.lock, self._on_disk(name) as folder:
            for kind in KINDS:
                read_optional(replica_path(folder, name, kind))
            _try_writing(folder, name)

    def remove_unreadable(self, name: Digest) -> None:
        """Delete those of a replica's files whose content is lost, if the disk can be written. Raises OSError."""
        with self.lock, self._on_disk(name) as folder:
            _try_writing(folder, name)
            for kind in KINDS:
                try:
                    read_optional(replica_path(folder, name, kind))
                except OSError as error:
                    if error.errno not in _LOST_DATA:
                        raise
                    replica_path(folder, name, kind).unlink()

    # Deposit files

    def read_deposit(self, name: Digest) -> bytes | None:
        """Return the content of a replica's deposit file, or None. Raises OSError."""
        with self._on_disk(name) as folder:
            return read_optional(replica_path(folder, name, "deposit"))

    def write_deposit(self, name: Digest, data: bytes) -> None:
        """Update the deposit file of an existing replica. No sync is needed, as each start compares it again."""
        with self.lock, self._on_disk(name) as folder:
            file = replica_path(folder, name, "deposit")
            if not self.is_paused and replica_path(folder, name).exists() and read_optional(file) != data:
                temporary = file.with_name("deposit.tmp")
                temporary.touch(0o600)
                temporary.write_bytes(data)
                temporary.replace(file)

    def listing(self, first_byte: int) -> dict[Digest, set[str]]:
        """Return the kinds of files that exist for each root with this first byte. Raises OSError."""
        kinds: dict[Digest, set[str]] = {}
        prefix = f"{first_byte:02x}"
        with self._on_disk(Digest(bytes([first_byte]) * 32)) as folder, suppress(FileNotFoundError):
            for name in os.listdir(folder / prefix):
                if name.startswith(prefix) and (match := FILE_NAME.fullmatch(name)):
                    kinds.setdefault(Digest(bytes.fromhex(match[1])), set()).add(match[2])
        return kinds

    # Downloads

    def partial_size(self, name: Digest) -> int:
        """Return the number of bytes of a partial download."""
        try:
            return self._path(name, "part").stat().st_size
        except FileNotFoundError:
            return 0

    def append(self, name: Digest, offset: int, data: bytes) -> None:
        """Write received data at its offset. Raises NoSpaceError if the disk is nearly full, and OSError."""
        if not self.has_space(len(data)):
            raise NoSpaceError(f"the disk that holds {self.folder} is nearly full, so no replicas are accepted")
        with self._on_disk(name) as folder:
            path = replica_path(folder, name, "part")
            path.parent.mkdir(mode=0o700, exist_ok=True)
            fd = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC, 0o600)
            try:
                view = memoryview(data)
                while view:
                    count = os.pwrite(fd, view, offset)
                    offset = offset + count
                    view = view[count:]
            finally:
                os.close(fd)

    def finish(self, name: Digest) -> tuple[Digest, int]:
        """Turn a download into a replica if it matches its name, and otherwise delete it. Return its actual root and
        size.

        The replica is durable on return, because the node signs a receipt for it next.
        """
        with self.lock, self._on_disk(name) as folder:
            if self.is_paused:
                raise NoSpaceError(f"{self.folder} accepts no replicas at present")
            part = replica_path(folder, name, "part")
            with part.open("rb") as file:
                actual, size, leaves = _hash(file)
                os.fsync(file.fileno())
            if actual != name or len(leaves) != 32 * segment_count(size):
                part.unlink()
                return actual, size
            _write_synced(replica_path(folder, name, "leaves"), leaves)
            part.rename(replica_path(folder, name))
            sync(part.parent)
            return actual, size

    def discard(self, name: Digest) -> None:
        """Delete all files of a replica durably, if there are any. Raises OSError unless they are known to be gone."""
        with self.lock:
            with self._on_disk(name) as folder:
                _unlink(folder, name)
            if self.other_folder is not None and self.marker is not None:
                with marked_directory(self.other_folder, self.marker) as folder:
                    _unlink(folder, name)

    def discard_remains(self, name: Digest) -> None:
        """Delete the files of a replica unless it is complete. Raises OSError."""
        with self.lock, self._on_disk(name) as folder:
            if not is_present(replica_path(folder, name)):
                _unlink(folder, name)

    def names(self) -> list[Digest]:
        """Return the Merkle roots, which serve as names, of the complete and partial replicas."""
        if not self.folder.exists():
            return []
        files = [path for path in sorted(self.folder.glob("??/*")) if path.suffix in {".replica", ".part"}]
        return [Digest(bytes.fromhex(path.stem)) for path in files if len(path.stem) == 64]

    def unfinished(self) -> list[Digest]:
        """Return the Merkle roots of the partial downloads, without holding the names of all replicas in memory."""
        parts = [name for _, _, names in os.walk(self.folder) for name in names if name.endswith(".part")]
        return [Digest(bytes.fromhex(name[:64])) for name in parts if re.fullmatch("[0-9a-f]{64}.part", name)]

    def usage(self) -> int:
        """Return the total size of the files in the directory."""
        return sum(path.stat().st_size for path in self.folder.glob("??/*")) if self.folder.exists() else 0


def _hash(file: BinaryIO) -> tuple[Digest, int, bytes]:
    """Return a file's Merkle root, size and leaves."""
    leaves = list[bytes]()
    size = 0
    while block := file.read(_READ_BYTES):
        size += len(block)
        leaves += (blake3(block[at : at + SEGMENT]).digest() for at in range(0, len(block), SEGMENT))
    return root(leaves), size, b"".join(leaves)


def _try_writing(folder: Path, name: Digest) -> None:
    trial = replica_path(folder, name).with_name("probe.tmp")
    trial.parent.mkdir(mode=0o700, exist_ok=True)
    _write_synced(trial, name)
    trial.unlink()


def _write_synced(file: Path, data: bytes) -> None:
    with file.open("wb") as out:
        out.write(data)
        out.flush()
        os.fsync(out.fileno())


def _unlink(folder: Path, name: Digest) -> None:
    if is_present(folder / MOVED_FILE):
        (folder / MOVED_FILE).unlink()
        sync(folder)
    for kind in KINDS:
        if is_present(file := replica_path(folder, name, kind)):  # a read-only disk also refuses an absent file
            file.unlink()
    with suppress(FileNotFoundError):
        sync(replica_path(folder, name).parent)
