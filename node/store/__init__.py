"""A node's persistent storage: small records in a `Store`, and sealed chunks in a `Chunks`.

A record is opaque bytes under a table and a key. A key is a tuple, whose order `node.store.rows` defines. There are no
queries: a secondary index is a second table, written in the same commit. Preconditions on the changes of a commit take
the place of transactions, so that the engine can be replaced without affecting its users
(docs/internals/architecture.md).
`node.testbed.doubles.memory_store` is an in-memory `Store` that passes the same tests.
"""

from collections.abc import AsyncIterator, Collection, Iterator, Sequence
from dataclasses import dataclass
from enum import Enum
from pathlib import Path
from typing import Final, Literal, Protocol

from consensus.errors import LucidError
from consensus.ids import Digest
from pipeline.stores import ChunkSink, ChunkSource

Key = tuple[int | str | bytes, ...]
"""A key: a tuple of integers from 0 to 2⁶⁴−1, text and bytes. Table and key are limited to 511 encoded bytes."""


class Expect(Enum):
    """A precondition on a row, other than an exact value."""

    ANY = "any"
    ABSENT = "absent"


ANY: Final[Literal[Expect.ANY]] = Expect.ANY
ABSENT: Final[Literal[Expect.ABSENT]] = Expect.ABSENT


@dataclass(frozen=True, slots=True)
class Put:
    """A change that sets a row if `expect` holds: ANY value, no row (ABSENT), or exactly these bytes."""

    table: str
    key: Key
    value: bytes
    expect: Expect | bytes = ANY


@dataclass(frozen=True, slots=True)
class Delete:
    """A change that removes a row if it exists. With `expect` ABSENT it only asserts that there is no such row."""

    table: str
    key: Key
    expect: Expect | bytes = ANY


class CommitConflictError(LucidError):
    """A precondition of a commit failed, and none of its changes were made. Read the rows again and retry."""

    def __init__(self, table: str, key: Key) -> None:
        super().__init__(f"{table} {key} did not hold what the commit expected")
        self.table = table
        self.key = key


class StoreBusyError(LucidError):
    """Another process, or another part of this one, has the store open. Stop it, or use its control socket."""

    def __init__(self, path: Path, pid: int | None) -> None:
        owner = "another process" if pid is None else f"process {pid}"
        super().__init__(
            f"the store in {path} is open in {owner}; stop it or wait for it (`lucid-node quit` stops a running node)"
        )
        self.path = path
        self.pid = pid


class LegalHoldError(LucidError):
    """A chunk cannot be removed, because its session is on legal hold."""

    def __init__(self, digest: Digest) -> None:
        super().__init__(f"chunk {digest.hex()[:12]} belongs to a session on legal hold: release the hold first")


class Store(Protocol):
    """A node's records, in tables ordered by key. One process has the store open, and any of its tasks may use it.

    After `aclose` every call raises trio.ClosedResourceError.
    """

    async def get(self, table: str, key: Key) -> bytes | None:
        """Return the value of a row, or None. Every commit that has returned is visible. Does not yield to trio."""

    def peek(self, table: str, key: Key) -> bytes | None:
        """Return the same as `get`, for synchronous callers."""

    def peek_rows(self, table: str, prefix: Key, after: Key | None, limit: int) -> list[tuple[Key, bytes]]:
        """Return the next rows under a prefix without awaiting: at most `limit`, and none only at the end.

        `after` is a whole key, present or not; the rows follow it in key order.
        """

    def scan(
        self, table: str, prefix: Key = (), start: Key | None = None, reverse: bool = False, limit: int | None = None
    ) -> AsyncIterator[tuple[Key, bytes]]:
        """Iterate over the rows of a table whose keys start with `prefix`, in ascending or reverse key order.

        `start` is a whole key that need not exist: the scan begins there, or at the next key in its direction. Each
        page of rows is a snapshot, but the whole scan is not, so concurrent commits may or may not be visible. No
        resource is held between rows, so a scan may be abandoned at any point.
        """

    def count(self, table: str) -> int:
        """Return the number of rows in a table, in constant time and without yielding to trio."""

    def commits(self) -> int:
        """Return the number of the last commit. While it stays the same, so does every row."""

    async def commit(self, ops: Sequence[Put | Delete]) -> int:
        """Apply changes atomically and durably, and return the commit number, which is one more than the previous one.

        A key may occur only once in a commit, and preconditions refer to the rows before the commit. If the caller is
        cancelled, either all changes are made or none. Raises CommitConflictError, `pipeline.stores.NoSpaceError` (the
        store is unchanged), OSError, and ValueError for a key that is repeated, too long or has an integer out of
        range.
        """

    async def backup(self, dest: Path) -> None:
        """Write a consistent copy that the same engine can open, while commits continue. `dest` must not exist yet.

        The copy appears atomically and durably. Raises FileExistsError, `pipeline.stores.NoSpaceError`, OSError.
        """

    async def aclose(self) -> None:
        """Finish the pending commits and close the files. It is safe to call this twice."""


class Chunks(ChunkSink, ChunkSource, Protocol):
    """A store of sealed chunks, keyed by the BLAKE3 of their bytes. Its methods block and are thread-safe."""

    def has(self, digest: Digest) -> bool:
        """Return whether the chunk is stored. Its content is not checked; scrubbing does that."""

    def size(self, digest: Digest) -> int:
        """Return the stored size of a chunk. Raises KeyError if it is absent."""

    def delete(self, digest: Digest) -> None:
        """Delete a chunk if it exists. A power failure may undo this. Raises LegalHoldError."""

    def hold(self, digests: Collection[Digest]) -> None:
        """Protect these chunks, present or not, from removal. This replaces the previous set of protected chunks."""

    def digests(self) -> Iterator[Digest]:
        """Iterate over stored chunks in ascending order. Concurrent additions and removals may or may not appear."""

    def usage(self) -> int:
        """Return the total size of the stored chunks, as counted for the quota."""
