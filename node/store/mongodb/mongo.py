"""A Store in MongoDB: a commit counts once the cluster has it, and is also written to a local LMDB copy.

The whole program reads rows inline, a few hundred per block or page. A read takes a microsecond in LMDB and a few
hundred in MongoDB (`./lucid bench store`). All reads therefore use the copy, and commands that run beside a daemon need
no cluster.

The copy is never ahead, because LMDB commits a transaction after MongoDB has. After a crash it is at most one
transaction behind, and the head in MongoDB lists the missing keys.

A row is removed from the copy only when MongoDB has later commits and as many rows as its head states. A database that
was restored from an older dump, or that has lost rows, is refused instead.
"""

import contextlib
from collections.abc import AsyncIterator, Mapping, Sequence
from pathlib import Path
from typing import Final, Self

import trio

from consensus.errors import LucidError
from node.store import Delete, Put, migrate
from node.store.counts import SEQUENCE
from node.store.integrity import REDO
from node.store.lmdb import MAP_BYTES, OPEN_TIMEOUT_S, LmdbStore
from node.store.mongodb.mongorows import ADOPT, MongoHead, MongoRows, OtherWriterError, check_size
from node.store.rows import row_key
from pipeline.stores import NoSpaceError, free_bytes

FROM_COPY: Final = "`lucid-node store move --back --from-copy` continues with this machine's copy"
_LEAF: Final = 4096
_LEAST: Final = 1 << 20


class ClusterMismatchError(LucidError, OSError):
    """The database and its local copy disagree in a way that later commits do not explain."""


def mismatch(title: str, head: MongoHead | None, store: bytes | None, commits: int) -> OSError | None:
    """Return why a copy with this id and commit number cannot follow the database, or None if it can."""
    if head is None:
        return OtherWriterError(0, f"{title} has no records: `lucid-node store move` moves them there")
    if head.store != store:
        if not head.commits:
            return OtherWriterError(
                0, f"a move to {title} is not finished: run `lucid-node store move` where it started"
            )
        return OtherWriterError(0, f"{title} has the records of another node or machine: {ADOPT}")
    if head.commits < commits != migrate.UNKNOWN_COMMITS:
        return ClusterMismatchError(
            0,
            f"{title} is older than this machine's copy ({head.commits:,} commits against {commits:,}), "
            "as after a restore: "
            "`lucid-node store move` updates it from the copy",
        )
    return None


def incomplete(title: str, missing: int, remedy: str) -> OSError:
    """Return the error for a database that has fewer rows than its head states."""
    return ClusterMismatchError(0, f"{title} has lost {missing:,} of its records: {remedy}")


class MongoStore(LmdbStore):
    """A Store in MongoDB with a local LMDB copy, opened by `MongoStore.over`."""

    _rows: MongoRows
    _id = b""
    _sent = 0
    """The last commit number sent to MongoDB, which may have failed. A lower one in the copy means a cut-off write."""
    repaired = 0
    """Rows that only one side had, and that were copied to the other."""

    @classmethod
    @contextlib.asynccontextmanager
    async def over(
        cls,
        rows: MongoRows,
        path: Path,
        *,
        map_bytes: int = MAP_BYTES,
        stays: bool = False,
        patience_s: float = OPEN_TIMEOUT_S,
        whole: bool = False,
        progress: migrate.RowProgress = migrate.ignore_progress,
    ) -> AsyncIterator[Self]:
        """Open the rows with their local copy in a directory. With `whole`, every row is compared first.

        Raises the errors of `LmdbStore.open`, OtherWriterError and ClusterMismatchError.
        """
        async with cls.open(path, map_bytes=map_bytes, stays=stays, patience_s=patience_s) as store:
            store._rows = rows
            await store._catch_up(whole=whole, progress=progress)
            yield store

    async def commit(self, ops: Sequence[Put | Delete]) -> int:
        """Commit like `Store.commit`. A value too large for MongoDB fails only its own commit, not the transaction."""
        for op in ops:
            if isinstance(op, Put):
                check_size(op.table, op.value)
        return await super().commit(ops)

    async def _catch_up(self, *, whole: bool = False, progress: migrate.RowProgress = migrate.ignore_progress) -> None:
        """Bring the local copy up to date with MongoDB."""
        rows = self._rows
        have = self.commits()
        self._id = self.raw(migrate.STORE_ID) or b""
        head = await trio.to_thread.run_sync(rows.take, self._id) or await trio.to_thread.run_sync(rows.head)
        if (error := mismatch(rows.title, head, self._id, have)) is not None:
            raise error
        assert head is not None
        reached = {SEQUENCE: head.commits.to_bytes(8, "big")}
        if have != head.commits:
            if have == head.before and head.keys is not None:
                await self.write_raw({**await trio.to_thread.run_sync(rows.values, head.keys), **reached})
            else:
                await self._download(progress)
                await self.write_raw({**reached, migrate.COMPARED: b""})
                whole = False
        if whole or self.raw(migrate.COMPARED) is None:
            await self._merge(progress)
        self._sent = head.commits

    async def _download(self, progress: migrate.RowProgress) -> None:
        """Make a copy that is behind equal to MongoDB."""
        if missing := await trio.to_thread.run_sync(self._rows.missing, abandon_on_cancel=True):
            raise incomplete(self._rows.title, missing, f"restore the database, or {FROM_COPY}")

        async def take(differences: migrate.Differences) -> None:
            await self.write_raw({key: theirs for key, (_, theirs) in differences.items()})

        await migrate.compare(self, self._rows, take, progress)

    async def _merge(self, progress: migrate.RowProgress) -> None:
        """Compare two sides with the same commits. A row missing on one side was lost there, and is copied back."""
        has_downloaded = False

        async def restore(differences: migrate.Differences) -> None:
            nonlocal has_downloaded
            if any(None not in values for values in differences.values()):
                raise ClusterMismatchError(
                    0, f"{self._rows.title} and this machine's copy have different records: {ADOPT}, or {FROM_COPY}"
                )
            await migrate.upload(self._rows, {key: values for key, values in differences.items() if values[1] is None})
            if lost := {key: theirs for key, (ours, theirs) in differences.items() if ours is None}:
                has_downloaded = True
                await self.write_raw(lost)

        self.repaired += await migrate.compare(self, self._rows, restore, progress)
        # The redo log may have been written from the incomplete copy. Without its position it is rewritten at the next
        # opening.
        await self.write_raw({migrate.COMPARED: b"", **({row_key(REDO, ()): None} if has_downloaded else {})})

    async def _prepare(self) -> None:
        if self._sent != self.commits():
            await self._catch_up()

    def _before_commit(self, last: int, sequence: int, rows: Mapping[bytes, bytes | None], total: int) -> None:
        needed = sum(_LEAF + len(value or b"") for value in rows.values())
        if free_bytes(self._path) < _LEAST + needed:  # check first: once MongoDB has committed, it is too late
            raise NoSpaceError(f"the disk that holds {self._path} is full: free some space on it")
        self._sent = sequence
        self._rows.commit(self._id, last, sequence, rows, total)
