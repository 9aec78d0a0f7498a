"""Sealed chunks of which some are offloaded, for example to an S3 bucket, because the local disk is too small.

    HOME/moved/ab/ab…           a note for each offloaded chunk: its size, and the name of its object
    HOME/moved/ab/ab….sending   the same for an upload that has not been verified
    HOME/moved/ab/ab….gone      the same for a deleted chunk whose object is still to be removed
    HOME/moved/ab/ab….expiring  the same for a removed object of which a bucket may keep noncurrent versions

Metadata queries, such as whether chunks exist, use the notes; only reading a chunk contacts the destination. A chunk is
read back from the destination before its note is written, and the note is written before the local file is deleted.
After a crash in between, the chunk exists in both locations and the local copy is used.
"""

import errno
import heapq
import io
import os
import threading
from collections import OrderedDict
from collections.abc import Callable, Iterator
from contextlib import suppress
from itertools import groupby
from pathlib import Path
from typing import BinaryIO, Final, NamedTuple, Protocol

from blake3 import blake3

from consensus.ids import Digest
from node.exits import UnavailableError
from node.store.chunks import fanout
from node.store.chunks.files import ChunkFiles, Damage, file_size
from node.text.console import shell_word
from pipeline import durable

RECENT: Final = 2
"""The number of fetched chunks that are cached, because the parts of one chunk are requested in sequence."""
FETCH_ATTEMPTS: Final = 3
_GONE: Final = ".gone"
_EXPIRING: Final = ".expiring"
_SENDING: Final = ".sending"


class ChunksUnavailableError(UnavailableError):
    """An offloaded chunk's destination is unreachable at the moment. The recording itself is not damaged."""


class RemovalRefusedError(ChunksUnavailableError):
    """The destination works but does not allow removing an object."""


class DamagedNoteError(ChunksUnavailableError):
    """The local file that records where an offloaded chunk is stored cannot be parsed."""


class OffloadStore(Protocol):
    """The object store that holds offloaded chunks. Its methods raise ChunksUnavailableError."""

    def names(self, prefix: str) -> dict[str, int]:
        """List the objects below a prefix, with their sizes."""

    def get(self, name: str) -> bytes:
        """Return an object's contents. Raises KeyError."""

    def put(self, name: str, data: bytes) -> None:
        """Store an object durably."""

    def remove(self, name: str) -> None:
        """Remove an object if it exists. Raises RemovalRefusedError."""


class MovedChunk(NamedTuple):
    """The local record ("note") of an offloaded chunk: its size and object name."""

    size: int
    name: str


class TieredChunks(ChunkFiles):
    """ChunkFiles whose chunks may be offloaded. `elsewhere` opens the destination when it is first needed.

    `identify` raises ChunksUnavailableError unless the destination is the one that holds these chunks. It is called
    before an object is reported as lost or damaged.
    """

    def __init__(
        self,
        root: Path,
        moved: Path,
        elsewhere: Callable[[], OffloadStore],
        *,
        quota_bytes: int = 0,
        identify: Callable[["TieredChunks"], None] = lambda _chunks: None,
    ) -> None:
        super().__init__(root, quota_bytes=quota_bytes)
        self._moved = moved
        self.elsewhere = elsewhere
        self._identify = identify
        self._recent = OrderedDict[Digest, bytes]()
        self._fetching = threading.Lock()
        self._tidied: dict[Path, tuple[str | None, int]] = {}
        """For each directory of notes: its stamp at the last `tidy`, and the number of deferred removals."""
        self.unreached = 0
        """Chunks that the last scrub could not fetch."""
        self.removal_problem = ""
        """The error for a damaged note that the last `tidy` met."""

    @property
    def directories(self) -> tuple[Path, Path]:
        """The directories whose file names determine which chunks exist."""
        return self._root, self._moved

    def _note(self, digest: Digest, suffix: str = "") -> Path:
        text = digest.hex()
        return self._moved / text[:2] / (text + suffix)

    def offload_note(self, digest: Digest) -> MovedChunk | None:
        """Return the size and object name of an offloaded chunk, or None for any other. Raises DamagedNoteError."""
        return _read_note(self._note(digest))

    def object_name(self, digest: Digest) -> str | None:
        """Return the name under which a chunk is or may be stored elsewhere, even if it is deleted or unverified."""
        for suffix in ("", _SENDING, _GONE):
            with suppress(DamagedNoteError):
                if (noted := _read_note(self._note(digest, suffix))) is not None:
                    return noted.name
        return None

    def read(self, digest: Digest) -> bytes:
        """Return a chunk's bytes. Raises KeyError, OSError if the disk fails, and ChunksUnavailableError."""
        try:
            return super().read(digest)
        except KeyError:
            if (noted := self.offload_note(digest)) is None:
                raise
        with self._fetching:
            if digest in self._recent:
                return self._recent[digest]
        return self._fetch(digest, noted.name)

    def _fetch(self, digest: Digest, name: str) -> bytes:
        """Return an object. It counts as damaged or lost only if the right destination gives the same answer twice."""
        answers = list[bytes | None]()
        for _ in range(FETCH_ATTEMPTS):
            try:
                data = self.elsewhere().get(name)
            except KeyError:
                data = None
            actual = None if data is None else blake3(data).digest()
            if data is not None and actual == digest:
                with self._fetching:
                    self._recent[digest] = data
                    while len(self._recent) > RECENT:
                        self._recent.popitem(last=False)
                return data
            if actual in answers:
                self._identify(self)
                if data is None:
                    raise KeyError(digest)
                return data
            answers.append(actual)
        raise ChunksUnavailableError(
            f"store.chunks_to returns different bytes for {name} each time: check its disk or connection"
        )

    def is_stored_as(self, digest: Digest, name: str) -> bool:
        """Fetch an object and return whether it is this chunk. Raises ChunksUnavailableError."""
        try:
            return blake3(self.elsewhere().get(name)).digest() == digest
        except KeyError:
            return False

    def open_chunk_file(self, digest: Digest) -> BinaryIO:
        """Open a local or offloaded chunk for reading. Raises FileNotFoundError, ChunksUnavailableError."""
        try:
            return super().open_chunk_file(digest)
        except FileNotFoundError:
            with suppress(KeyError):
                return io.BytesIO(self.read(digest))
            raise

    def has(self, digest: Digest) -> bool:
        """Return whether the chunk is stored, locally or at the destination."""
        name = digest.hex()
        return self.is_local(digest) or os.path.exists(f"{self._moved}/{name[:2]}/{name}")

    def is_local(self, digest: Digest) -> bool:
        """Return whether the chunk is on this disk."""
        return super().has(digest)

    def size(self, digest: Digest) -> int:
        """Return the stored size of a chunk. Raises KeyError if it is absent."""
        if (here := file_size(self.path(digest))) is not None:
            return here
        if (noted := self.offload_note(digest)) is None:
            raise KeyError(digest)
        return noted.size

    def write_time(self, digest: Digest) -> float:
        """Return the time in seconds when a local or offloaded chunk was written."""
        here = self.path(digest)
        return (here if here.exists() else self._note(digest)).stat().st_mtime

    def repair(self, digest: Digest, sealed: memoryview) -> None:
        """Store a verified chunk on this disk, and then forget its offloaded copy, which is therefore made again."""
        super().repair(digest, sealed)
        with self._lock:
            self._mark_gone(digest)

    def delete(self, digest: Digest) -> None:
        """Delete a chunk locally, and mark its offloaded object for removal by `tidy`."""
        with self._lock:
            self._remove(digest)
            self._mark_gone(digest)

    def digests(self) -> Iterator[Digest]:
        """Iterate over the local and offloaded chunks in ascending order."""
        return (digest for digest, _ in groupby(heapq.merge(super().digests(), self.offloaded_digests())))

    def offloaded_digests(self) -> Iterator[Digest]:
        """Iterate over the offloaded chunks in ascending order."""
        return (digest for folder in fanout.folders(self._moved) for digest in fanout.digests_in(folder))

    def awaiting_removal(self) -> Iterator[Digest]:
        """Yield the deleted chunks whose objects are still at the destination."""
        return (digest for folder in fanout.folders(self._moved) for digest in fanout.digests_in(folder, _GONE))

    def awaiting_expiry(self) -> Iterator[Digest]:
        """Yield the deleted chunks of which the destination may keep noncurrent versions."""
        return (digest for folder in fanout.folders(self._moved) for digest in fanout.digests_in(folder, _EXPIRING))

    def mark_expiring(self, digest: Digest) -> None:
        """Record that a deleted chunk's object was removed from a bucket that may keep versions of it."""
        self._note(digest, _GONE).rename(self._note(digest, _EXPIRING))

    def forget_expired(self, remaining: Callable[[set[str]], set[str]]) -> None:
        """Remove the notes of expired objects. `remaining` selects the others. Raises ChunksUnavailableError."""
        notes = (self._note(digest, _EXPIRING) for digest in self.awaiting_expiry())
        by_name = {noted.name: note for note in notes if (noted := _read_note(note))}
        for name in by_name.keys() - remaining(set(by_name)) if by_name else ():
            by_name[name].unlink(missing_ok=True)

    def scrub(self, progress: Callable[[int, int], None] | None = None) -> Iterator[Damage]:
        """Scrub the local chunks, then fetch and check the offloaded ones. Count unreachable ones in `unreached`."""
        yield from super().scrub(progress)
        self.unreached = 0
        for digest in self.offloaded_digests():
            if self.is_local(digest):
                continue
            try:
                hasher = blake3(self.read(digest))
            except KeyError:
                if self.has(digest):  # otherwise it was deleted meanwhile
                    yield Damage(self._note(digest), digest, "its object is gone")
            except DamagedNoteError:
                yield Damage(self._note(digest), digest, "the note of its object is damaged")
            except ChunksUnavailableError:
                self.unreached += 1
            else:
                if hasher.digest() != digest:
                    yield Damage(
                        self._note(digest),
                        digest,
                        f"its content hashes to {hasher.hexdigest()}, which does not match its name",
                    )

    def move(self, digest: Digest, name: str, confirm: Callable[[], None] = lambda: None) -> int:
        """Store a chunk elsewhere, read it back, and only then delete it here; return the bytes freed.

        `confirm` runs after the read-back and raises to keep the local copy. A chunk that is missing, unreadable or
        damaged here frees nothing: `scrub` reports it. Raises ChunksUnavailableError, OSError.
        """
        try:
            since = self.path(digest).stat()
            data = super().read(digest)
        except (KeyError, FileNotFoundError):
            return 0
        except OSError as error:
            if error.errno not in {errno.EIO, errno.EACCES, errno.EBADMSG, errno.EUCLEAN}:
                raise
            return 0
        if blake3(data).digest() != digest:
            return 0
        sending = self._begin_upload(digest, MovedChunk(len(data), name))
        try:
            self._upload(digest, name, data)  # even if it has a note: it may be local again because the object was lost
            confirm()
        except BaseException:
            with self._lock:
                if not self.is_local(digest):  # it was deleted before the upload was recorded
                    self._mark_gone(digest)
            raise
        with self._lock:
            if not self.is_local(digest):  # it was deleted during the upload
                self._mark_gone(digest)
                return 0
            if not sending.exists():  # it was deleted and restored during the upload
                return 0
            os.utime(sending, ns=(since.st_atime_ns, since.st_mtime_ns))
            sending.rename(self._note(digest))
        durable.sync(sending.parent)
        with self._lock:
            if self._note(digest).exists():
                self._free(digest)
        return len(data)

    def restore_note(self, digest: Digest, noted: MovedChunk) -> None:
        """Replace a lost or damaged note. The caller has verified the object."""
        sending = self._begin_upload(digest, noted)
        sending.rename(self._note(digest))
        durable.sync(sending.parent)

    def _upload(self, digest: Digest, name: str, data: bytes) -> None:
        self.elsewhere().put(name, data)
        if not self.is_stored_as(digest, name):
            raise ChunksUnavailableError(
                f"store.chunks_to accepted {name} but does not return it intact: check that server or disk"
            )

    def _begin_upload(self, digest: Digest, noted: MovedChunk) -> Path:
        """Record an upload before it starts, so that deleting the chunk also removes an unverified object."""
        sending = self._note(digest, _SENDING)
        if not sending.parent.exists():
            sending.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            durable.sync(self._moved)
            durable.sync(self._moved.parent)
        sending.unlink(missing_ok=True)
        durable.create(sending, f"{noted.size} {noted.name}\n".encode())
        return sending

    def _mark_gone(self, digest: Digest) -> None:
        for suffix in (_SENDING, ""):
            with suppress(FileNotFoundError):
                self._note(digest, suffix).rename(self._note(digest, _GONE))
                durable.sync(self._note(digest, _GONE).parent)  # nothing else remembers the object of a deleted chunk

    def tidy(self, remove: Callable[[Digest, str], bool] | None = None) -> int:
        """Remove the objects of deleted chunks, and return their number. Raises ChunksUnavailableError.

        `remove` performs a removal, and returns False to defer it. Only directories of notes that have changed since
        the last call are read, so a deferred removal may wait until `retry_removals`.
        """
        count = 0
        self.removal_problem = ""
        for folder in fanout.folders(self._moved):
            stamp = fanout.stamp(folder)
            deferred = 0
            if stamp is not None and stamp == self._tidied.get(folder, (None, 0))[0]:
                continue
            for digest in fanout.digests_in(folder, _GONE):
                note = self._note(digest, _GONE)
                try:
                    gone = _read_note(note)
                    live = self.offload_note(digest)
                except DamagedNoteError as error:
                    self.removal_problem = str(error)
                    deferred += 1
                    continue
                # A chunk that was restored and moved again has the same object, which is now its only copy.
                if gone is not None and (live is None or live.name != gone.name):
                    if remove is None:
                        self.elsewhere().remove(gone.name)
                    elif not remove(digest, gone.name):
                        deferred += 1
                        continue
                    count += 1
                note.unlink(missing_ok=True)
            self._tidied[folder] = stamp, deferred
        return count

    def deferred_removals(self) -> int:
        """Return the number of removals that `tidy` has deferred."""
        return sum(deferred for _, deferred in self._tidied.values())

    def retry_removals(self) -> None:
        """Make the next `tidy` retry the deferred removals."""
        self._tidied = {folder: seen for folder, seen in self._tidied.items() if not seen[1]}


def _read_note(note: Path) -> MovedChunk | None:
    try:
        size, name = note.read_text(encoding="utf-8").split()
        return MovedChunk(int(size), name)
    except FileNotFoundError:
        return None
    except ValueError:
        is_deleted = note.suffix in {_GONE, _EXPIRING}
        remedy = (
            f"run `rm {shell_word(note)}`, which leaves its object there" if is_deleted else "run `lucid-node scrub`"
        )
        raise DamagedNoteError(f"{note} is damaged: {remedy}") from None
