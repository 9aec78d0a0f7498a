"""How a node recognises its replica disk, and whether the disk can be used.

The directory (node/home/replica_location) has a marker that names the node, so a node that has lost its data directory
still recognises it. The functions block.
"""

import errno
import os
from collections import deque
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from blake3 import blake3

from consensus.ids import Digest, NodeId
from node.exits import UnavailableError, UsageError, reason
from node.files.failures import clear_failure, load_failures
from node.home.hanging import ask_disk
from node.home.mounts import absent_automount, missing_mount, unmounted_message
from node.home.replica_location import (
    REPLICA_LOCATION,
    ReplicaHome,
    ReplicaLocation,
    directory_of,
    load_location,
    replica_directories,
    save_location,
)
from node.runtime.ownership import as_owner
from node.store.chunks.replicas import MARKER, ReplicaFiles, read_optional, replica_path
from pipeline import durable

DISK_FAILURE: Final = "replica-disk"
MOVE_FAILURE: Final = "replica-move"
"""The activities under which problems are reported (node/files/failures)."""
GLITCHES: Final = 3
GLITCH_WINDOW_S: Final = 3600
"""A disk is failing if it has had GLITCHES errors in this time, even though none of them lasted."""
CLAIM: Final = "`lucid-node store claim-replicas`"


def _marker_of(node: bytes) -> bytes:
    return f"{node.hex()} {blake3(node).hexdigest(4)}\n".encode()


def _is_intact(marker: bytes) -> bool:
    try:
        return marker == _marker_of(bytes.fromhex(marker[:64].decode()))
    except ValueError:
        return False


class ReplicaDisk:
    """The replica disk of one node. It keeps `files` on the right directory, and paused while that is unusable."""

    def __init__(self, home: ReplicaHome, node: NodeId, files: ReplicaFiles) -> None:
        self.home = home
        self.files = files
        self.marker = files.marker = _marker_of(node)
        self._glitches = deque[float](maxlen=GLITCHES)
        self._failing_since: dict[Digest, float] = {}
        self._sample: Sequence[Digest] = ()

    def check(self, expected: Sequence[Digest], now_s: float) -> str | None:
        """Look at the disk, and return its problem. `expected` is a sample of the replicas that have records."""
        with self.files.timed(), self.files.lock:
            self._sample = expected
            try:
                self._recognise()
                self._give_up_unreadable(now_s)
                problem = self._health_problem(now_s)
            except (UnavailableError, UsageError) as error:
                self._failing_since.clear()
                problem = str(error)
            except OSError as error:
                self._failing_since.clear()
                problem = self.describe(error)
            self.files.is_usable = problem is None
            return problem

    def relocate(self, location: ReplicaLocation) -> None:
        """Store a location and use it. Raises OSError."""
        with self.files.lock:
            save_location(self.home, location)
            self._use(location)

    def _use(self, location: ReplicaLocation) -> None:
        self.files.folder = directory_of(self.home, location.current)
        self.files.other_folder = None if location.other is None else directory_of(self.home, location.other)

    def is_marked(self, folder: Path) -> bool:
        """Return whether a directory has this node's marker. Raises OSError."""
        return read_optional(folder / MARKER) == self.marker

    def has_sample(self, folder: Path) -> bool:
        """Return whether a directory has most of the last check's sample. A marker alone may be left from earlier."""
        return not self._sample or 2 * self._count_sample(folder) > len(self._sample)

    def _count_sample(self, folder: Path) -> int:
        return sum(replica_path(folder, name).exists() for name in self._sample)

    def _empty_mount_point(self, folder: Path) -> Path | None:
        mount = missing_mount(folder)
        if mount is None or mount == missing_mount(self.home.path) or any(folder.glob("??/*.replica")):
            return None
        return mount

    def mark(self, folder: Path) -> None:
        """Write this node's marker. Raises UnavailableError if the directory is unsuitable, and OSError."""
        self._refuse_foreign(folder)
        if (mount := self._empty_mount_point(folder)) is not None:
            raise UnavailableError(unmounted_message(folder, mount))
        is_default = folder.resolve() == self.home.replicas.resolve()
        if not is_default and folder.resolve().is_relative_to(self.home.path.resolve()):
            raise UnavailableError(f"{folder} is inside the data directory: change store.replicas_at")
        if is_default and not os.path.lexists(self.home.replicas):
            folder.mkdir(mode=0o700)
        if not folder.is_dir():
            raise UnavailableError(f"the replica directory {folder} does not exist: mount its disk, or create it")
        durable.replace(folder / MARKER, self.marker)

    def _refuse_foreign(self, folder: Path) -> None:
        marker = read_optional(folder / MARKER)
        if marker is not None and marker != self.marker and _is_intact(marker):
            raise UnavailableError(
                f"{folder} holds the replicas of another node: mount the right disk, change store.replicas_at, "
                "or empty the directory if that node is gone"
            )

    def _recognise(self) -> None:
        stored = REPLICA_LOCATION.read(self.home.replica_location)
        self._use(location := stored or load_location(self.home))
        folder = self.files.folder
        if absent_automount(folder) is not None:
            raise UnavailableError(_describe_missing(folder))
        if self.is_marked(folder) and self._empty_mount_point(folder) is not None:
            (folder / MARKER).unlink()  # it dates from before a disk was mounted here
        if not self.is_marked(folder):
            self._refuse_foreign(folder)
            if not self._may_adopt(folder, is_first=stored is None):
                raise UnavailableError(_describe_missing(folder))
            self.mark(folder)
        if stored is None:
            with suppress(OSError):  # the data directory's disk has its own checks, and the next check tries again
                save_location(self.home, location)

    def _may_adopt(self, folder: Path, *, is_first: bool) -> bool:
        """Return whether a directory without a valid marker is the replica directory, and not its mount point."""
        if is_first:  # a restored data directory has records, but no directory that could be a mount point
            return self._count_sample(folder) > 0 or not self._sample or not os.path.lexists(folder)
        if not self._sample:
            return (folder / MARKER).exists() or not os.path.lexists(folder)
        return self.has_sample(folder)  # an earlier release may have downloaded some onto the mount point

    def _give_up_unreadable(self, now_s: float) -> None:
        """Treat a file as damaged once it has been unreadable for GLITCH_WINDOW_S on a disk that otherwise works."""
        files = self.files
        if (fault := files.fault) is None or files.other_folder is not None:  # a move may have rescued it
            self._failing_since.clear()
            return
        name, _ = fault
        if now_s - self._failing_since.setdefault(name, now_s) < GLITCH_WINDOW_S:
            return
        self._failing_since.clear()
        others = [other for other in self._sample if other != name]
        readable = sum(files.segments(other, [0]) is not None for other in others)
        if 2 * readable >= len(others):
            with suppress(OSError):  # the fault stays
                files.remove_unreadable(name)

    def _health_problem(self, now_s: float) -> str | None:
        files = self.files
        if not os.access(files.folder, os.W_OK):
            code = errno.EROFS if os.statvfs(files.folder).f_flag & os.ST_RDONLY else errno.EACCES
            raise OSError(code, os.strerror(code))
        if (fault := files.fault) is not None:
            name, cause = fault
            files.fault = None
            with suppress(OSError):  # an error of the disk sets the fault again
                files.probe(name)
            if files.is_usable and cause.errno == errno.EIO and not files.is_paused:
                self._glitches.append(now_s)
        if len(self._glitches) == GLITCHES and now_s - self._glitches[0] < GLITCH_WINDOW_S:
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        return self.describe_fault()

    def describe_fault(self) -> str | None:
        """Describe the disk's last error, unless a check has found that it has ended."""
        if (fault := self.files.fault) is None:
            return None
        name, error = fault
        if error.errno == errno.EROFS:
            return self.describe(error)
        return f"{self.describe(error)}. The error concerns {replica_path(self.files.folder, name, '*')}"

    def describe(self, error: OSError) -> str:
        """Describe an error of the replica disk, with its remedy."""
        match error.errno:
            case errno.EROFS:
                state = "is read-only"
                remedy = "check `dmesg` and mount it writable. For a service, run `lucid-node service install` again"
            case errno.EACCES | errno.EPERM:
                state, remedy = "denies access", "give the directory and its files to the node's user"
            case errno.ETIMEDOUT:
                state, remedy = "does not respond", "check its cable and `dmesg`, and reconnect it"
            case errno.ENOSPC | errno.EDQUOT:
                state, remedy = "has no space for its marker", "free some space"
            case _:
                state = f"is failing ({error.strerror or reason(error)})"
                remedy = "check its cable and `dmesg`, or move the replicas to another disk with store.replicas_at"
        return f"the replica disk at {self.files.folder} {state}, so storing for other members is paused: {remedy}"


def _describe_missing(folder: Path) -> str:
    return (
        f"the replica disk is missing from {folder}, so storing for other members is paused: "
        f"plug it in and mount it, or run {CLAIM} if it is lost"
    )


def find_missing_disk(home: ReplicaHome) -> str | None:
    """Return the problem if the directory in use has neither a marker nor replicas. It needs no daemon."""
    if (location := REPLICA_LOCATION.read(home.replica_location)) is None:
        return None
    folder = directory_of(home, location.current)
    if not location.current and not os.path.lexists(folder):  # the daemon may create the default directory
        return None
    if absent_automount(folder) is not None:
        return _describe_missing(folder)
    # The daemon diagnoses a disk that cannot be read.
    has_files = ask_disk(folder, lambda: (folder / MARKER).exists() or any(folder.glob("??/*.replica")), default=True)
    return None if has_files else _describe_missing(folder)


def claim_replica_directory(home: ReplicaHome, node: NodeId) -> Path:
    """Use the configured directory as it is, and give up the replicas elsewhere. Raises CommandError, OSError."""
    configured = home.config().replicas_at
    folder = directory_of(home, configured)
    disk = ReplicaDisk(home, node, ReplicaFiles(folder))
    if MOVE_FAILURE not in load_failures(home.path):
        for source in replica_directories(home) - {folder}:
            if os.path.exists(source / MARKER):
                raise UsageError(f"the replicas in {source} are not lost: let the running node move them")
    with as_owner(home.path):
        disk.mark(folder)
        disk.relocate(ReplicaLocation(configured))
    for activity in (DISK_FAILURE, MOVE_FAILURE):
        clear_failure(home.path, activity)
    return folder
