"""The storage interfaces that a recording needs. node.store implements them."""

import errno
import os
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Final, Protocol

from consensus.errors import LucidError
from consensus.ids import Digest
from pipeline.proofs.manifest import Chunk, GapNote, Opening, Signed


class NoSpaceError(LucidError):
    """The disk is full, or the quota for sealed chunks is exhausted. Free some space or raise the quota."""

    errno: Final = errno.ENOSPC
    """Gives it the same error identifier as the operating system's error."""


FULL: Final = (errno.ENOSPC, errno.EDQUOT)


@contextmanager
def translate_disk_full(path: Path) -> Iterator[None]:
    """Convert a disk-full error in the block to a NoSpaceError that names `path`."""
    try:
        yield
    except OSError as error:
        if error.errno not in FULL:
            raise
        raise NoSpaceError(f"the disk that holds {path} is full: free some space on it") from error


def free_bytes(folder: Path) -> int:
    """Return the free space on the disk that holds a directory, which need not exist yet."""
    while not folder.exists():
        folder = folder.parent
    disk = os.statvfs(folder)
    return disk.f_bavail * disk.f_frsize


class ChunkSink(Protocol):
    """Stores sealed chunks. Its methods block and are called from worker threads."""

    def put(self, digest: Digest, sealed: memoryview, *, reserve: bool = False) -> None:
        """Store a chunk durably under its BLAKE3 digest. Raises NoSpaceError or OSError.

        With `reserve`, the space reserved for closing a session may be used, and the quota is ignored.
        """


class Ledger(Protocol):
    """Stores a session's records. Each call is durable when it returns, and may raise NoSpaceError or OSError."""

    async def opened(self, opening: Signed) -> None:
        """Store the session's signed opening record. Called once, before the first frame."""

    async def sealed(self, chunk: Chunk, gaps: Sequence[GapNote]) -> None:
        """Store the metadata and the gaps of a chunk whose file is durable. Called in order for each stream."""

    async def headed(self, head: Signed) -> None:
        """Store a head, the signed record of the session's progress so far."""

    async def closed(self, manifest: Signed) -> None:
        """Store the manifest, which closes the session."""


@dataclass(frozen=True, slots=True)
class Interrupted:
    """The stored records of a session that was interrupted before its manifest was written."""

    opening: Opening
    chunks: Sequence[Chunk]
    gaps: Sequence[GapNote]
    heads: Sequence[Signed]


class ChunkSource(Protocol):
    """Reads sealed chunks. Its methods block."""

    def read(self, digest: Digest) -> bytes:
        """Return the bytes stored under a digest, which the caller must verify. Raises KeyError if there are none."""


class ChunkKeeper(ChunkSink, ChunkSource, Protocol):
    """Stores and reads chunks. Recovery needs both, because it checks the chunks that no head covers before signing."""


# Aliases from earlier releases.
NoRoom = NoSpaceError
