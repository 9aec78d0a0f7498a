"""The redo log: a second copy of the irreplaceable rows, from which an outdated, emptied or lost store is restored.

    file                       entries of changes (node/store/redofile)
    ("redo", ())               in the store: the file's ID ‖ its length including the entry of the same commit
    ("redo", ("live",))        in the store: u64, roughly how many bytes of the file are rows that are still current
    ("redo", ("handovers",))   in the store: empty; the handovers that an earlier release stored are in the file

The file is outside the store's directory, because users copy that directory and put it back.

An entry is durable before its commit is. The store is therefore behind exactly when its row has another ID or length,
which costs one lookup. If the ID matches, only the entries after that length are replayed, so a crash costs one entry
however long the file is. The entry of a failed commit is truncated away. If a crash prevents that, a record is stored
that was never acknowledged.

A file that has grown to several times the size of its current rows is rewritten. Removed rows stay listed in it, or an
older store would bring them back. Replay and rewrite work in batches, so their memory use does not depend on the size
of the store.
"""

import os
import zlib
from collections import Counter
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import BinaryIO, Final, Self

import trio

from node.store import ABSENT, Delete, Key, Put, Store, redofile
from node.store.integrity import REDO, REDO_ID_BYTES, REDO_MAGIC, redo_position
from node.store.rows import decode as read_key
from node.store.rows import row_key
from pipeline.durable import sync
from pipeline.stores import NoSpaceError, translate_disk_full

_HAND_OVERS: Final = "handovers"
LOGGED: Final = frozenset(
    {
        *("sessions", "chunks", "files", "heads", "manifests", "written", "placements", "dossiers"),
        *("deletions", "deleting", "leaving"),
        *("received", "foreign"),  # the secrets and anchors of other nodes' sessions
        *("index", "owed", "holds", "catalog"),
        *("evidence", "earned"),  # data derived from blocks that have been pruned
        *("replicas", "holdings"),  # the replicas this node has signed for, and their owners
        *("former", "parked"),  # rows of the networks that this node has left
        "tron",  # sent payments: with stale rows the node could pay twice
        "journal",  # cast votes: with stale rows the node could equivocate
        "pool",  # the terms that the operator accepted, and the last slot signed for the pool
        _HAND_OVERS,  # every proof of finality needs them, and the blocks that they came from are pruned
    }
)
"""The tables whose changes are logged. Blocks, logs and the peer directory can be fetched from peers again."""
LOGGED_PREFIXES: Final[Mapping[str, Key]] = {"outbox": ("coins",)}
"""The logged rows of other tables. A forgotten transfer would be made again if its request were repeated."""
GROWN_BYTES: Final = 16 << 20
GROWN_TIMES: Final = 4
_LIVE: Final = ("live",)
_ENTRY_ROWS: Final = 1000
"""The number of rows per entry in a rewritten file. All of them are lost if that entry is damaged."""
_HAND_OVER_ROWS: Final = 64
"""The handovers per entry when they are added. With 512 voters, each has 100 kB."""
_EXACT_ROWS: Final = 128
_EXACT_BYTES: Final = 4096
_SAMPLED_SHARE: Final = 8
"""In a commit of more rows than `_EXACT_ROWS`, one in this many of the smaller values stands for the others."""


class LoggedStore:
    """A Store that also writes the changes of LOGGED tables to the redo log, opened by `LoggedStore.open`."""

    def __init__(self, store: Store, file: Path, tables: frozenset[str] = LOGGED) -> None:
        self._store = store
        self._file = file
        self._prefixes: dict[str, Key] = {**LOGGED_PREFIXES, **dict.fromkeys(tables, ())}
        self._lock = trio.Lock()  # one entry at a time, so that the file's length is that of the last commit
        self._head = b""
        self._live = 0
        self.restored = Counter[str]()
        """Changes to each table that were replayed when the store was opened."""
        self.torn_bytes = 0
        """The length of an unreadable end that was removed then."""

    @classmethod
    async def open(cls, store: Store, file: Path, tables: frozenset[str] = LOGGED) -> Self:
        """Wrap a store, first bringing it up to date if it is behind. Raises NoSpaceError, OSError."""
        logged = cls(store, file, tables)
        await logged._catch_up(tables)
        if _HAND_OVERS in tables and store.peek(REDO, (_HAND_OVERS,)) is None and store.count(_HAND_OVERS):
            with suppress(NoSpaceError):  # a store on a full disk must still open
                await logged._log_earlier_hand_overs()
        return logged

    async def _catch_up(self, tables: frozenset[str]) -> None:
        """Bring the store and the file into agreement."""
        store = self._store
        self._head, size = redofile.header_and_size(self._file)
        if not self._head.startswith(REDO_MAGIC) or size < redofile.HEADER_BYTES:
            await self._rewrite()
            return
        self._live = int.from_bytes(store.peek(REDO, _LIVE) or b"", "big") or size
        position = store.peek(REDO, ()) or b""
        is_same_file = position[:REDO_ID_BYTES] == self._head[len(REDO_MAGIC) :]
        applied = int.from_bytes(position[REDO_ID_BYTES:], "big") if is_same_file else redofile.HEADER_BYTES
        if is_same_file and applied == size:
            return
        if applied <= size and (is_same_file or not any(map(store.count, tables))):
            end = await self._replay(applied, resumable=True)
            if is_same_file and end < size:  # a torn entry would look like damage once others follow it
                os.truncate(self._file, end)
                self.torn_bytes, size = size - end, end
            await store.commit(self._bookmark(size))
            return
        # The store may have rows that are not in the file. An older copy of the same file has nothing new, and would
        # undo later commits.
        if not is_same_file:
            await self._replay(redofile.HEADER_BYTES, resumable=False)
        await self._rewrite()

    async def _log_earlier_hand_overs(self) -> None:
        """Append the stored handovers to the file, because releases up to 0.5.0 did not log them."""
        after: Key | None = None
        while rows := self._store.peek_rows(_HAND_OVERS, (), after, _HAND_OVER_ROWS):
            await self.commit([Put(_HAND_OVERS, key, value) for key, value in rows])
            after = rows[-1][0]
        await self._store.commit([Put(REDO, (_HAND_OVERS,), b"")])

    def _bookmark(self, length: int, growth: int = 0) -> list[Put]:
        """Return the rows that record how much of the file the store contains."""
        live = max(redofile.HEADER_BYTES, self._live + growth)
        return [Put(REDO, (), redo_position(self._head, length)), Put(REDO, _LIVE, live.to_bytes(8, "big"))]

    async def _replay(self, start: int, *, resumable: bool) -> int:
        """Apply the entries from an offset, and return the offset after the last.

        An interrupted replay resumes after its last batch if it is `resumable`.
        """
        while True:
            changes, start = await trio.to_thread.run_sync(redofile.read_batch, self._file, start)
            if not changes:
                return start
            ops: list[Put | Delete] = []
            for encoded, value in changes.items():
                table, key = _table_and_key(encoded)
                if self._store.peek(table, key) != value:
                    ops.append(Delete(table, key) if value is None else Put(table, key, value))
                    self.restored[table] += 1
            if ops:
                await self._store.commit([*ops, *(self._bookmark(start) if resumable else ())])

    async def drop_history(self) -> None:
        """Remove the former values of all rows from the file. Raises NoSpaceError, OSError."""
        async with self._lock:
            await self._rewrite()

    async def _rewrite(self) -> None:
        """Replace the file by one with the current rows and all removals; the old one stays until that is complete."""
        head = REDO_MAGIC + os.urandom(REDO_ID_BYTES)
        beside = self._file.with_name(f".{self._file.name}.tmp")
        try:
            with translate_disk_full(self._file), _create(beside) as out:
                out.write(head)
                await self._copy_removals(out, head)
                await self._copy_rows(out, head)
                out.flush()
                await trio.to_thread.run_sync(os.fsync, out.fileno())
                size = out.tell()
            beside.rename(self._file)
        except BaseException:
            beside.unlink(missing_ok=True)
            raise
        self._head = head
        self._live = size
        with trio.CancelScope(shield=True):
            await trio.to_thread.run_sync(sync, self._file.parent)
            await self._store.commit(self._bookmark(size))

    async def _copy_removals(self, out: BinaryIO, head: bytes) -> None:
        start = redofile.HEADER_BYTES
        removed = dict[bytes, None]()
        while self._file.exists():
            changes, start = await trio.to_thread.run_sync(redofile.read_batch, self._file, start)
            for key, value in changes.items():
                if value is None and self._store.peek(*_table_and_key(key)) is None:
                    removed[key] = None
            if removed and (not changes or len(removed) >= redofile.BATCH_ROWS):
                await _write_entry(out, head, removed)
                removed = {}
            if not changes:
                return

    async def _copy_rows(self, out: BinaryIO, head: bytes) -> None:
        rows = dict[bytes, bytes]()
        size = 0
        for table, prefix in sorted(self._prefixes.items()):
            async for key, value in self._store.scan(table, prefix):
                rows[row_key(table, key)] = value
                size += len(value)
                if len(rows) >= _ENTRY_ROWS or size >= redofile.BATCH_BYTES:
                    await _write_entry(out, head, rows)
                    rows = {}
                    size = 0
        if rows:
            await _write_entry(out, head, rows)

    async def get(self, table: str, key: Key) -> bytes | None:
        """Return the value of a row; see `Store.get`."""
        return await self._store.get(table, key)

    def peek(self, table: str, key: Key) -> bytes | None:
        """Return the value of a row without awaiting; see `Store.peek`."""
        return self._store.peek(table, key)

    def peek_rows(self, table: str, prefix: Key, after: Key | None, limit: int) -> list[tuple[Key, bytes]]:
        """Return the next rows without awaiting; see `Store.peek_rows`."""
        return self._store.peek_rows(table, prefix, after, limit)

    def scan(
        self, table: str, prefix: Key = (), start: Key | None = None, reverse: bool = False, limit: int | None = None
    ) -> AsyncIterator[tuple[Key, bytes]]:
        """Iterate over rows; see `Store.scan`."""
        return self._store.scan(table, prefix, start, reverse, limit)

    def count(self, table: str) -> int:
        """Return the number of rows in a table; see `Store.count`."""
        return self._store.count(table)

    def commits(self) -> int:
        """Return the number of the last commit; see `Store.commits`."""
        return self._store.commits()

    async def commit(self, ops: Sequence[Put | Delete]) -> int:
        """Commit like `Store.commit`. Commits that change LOGGED tables cost an extra flush and are serialised."""
        logged = {row_key(op.table, op.key): op for op in ops if self._is_logged(op)}
        if not logged:
            return await self._store.commit(ops)
        async with self._lock:
            with trio.CancelScope(shield=True):  # the file and the store must agree on the outcome
                if not self._file.exists():  # it was removed while the store was open
                    await self._rewrite()
                growth = self._estimate_growth(logged)
                rows = {key: _value(op) for key, op in logged.items()}
                before, after = await trio.to_thread.run_sync(redofile.append, self._file, self._head, rows)
                try:
                    done = await self._store.commit([*ops, *self._bookmark(after, growth)])
                except BaseException:
                    with suppress(OSError):
                        await trio.to_thread.run_sync(os.truncate, self._file, before)
                    raise
                self._live += growth
                if after > GROWN_BYTES and after > GROWN_TIMES * self._live:
                    try:
                        await self._rewrite()
                    except (NoSpaceError, OSError):
                        # The commit is durable and must not be reported as failed. Try again when the file has doubled.
                        self._live = after // 2
        return done

    def _is_logged(self, op: Put | Delete) -> bool:
        prefix = self._prefixes.get(op.table)
        return prefix is not None and op.key[: len(prefix)] == prefix

    def _estimate_growth(self, changes: Mapping[bytes, Put | Delete]) -> int:
        """Return by roughly how many bytes a commit makes the current rows larger.

        This only decides when the file is rewritten, and in a large store each lookup of an old value is a page fault.
        """
        growth = 0
        for key, op in changes.items():
            if len(changes) <= _EXACT_ROWS or isinstance(op, Delete) or len(op.value) >= _EXACT_BYTES:
                growth += self._growth(key, op)
            elif zlib.crc32(key) % _SAMPLED_SHARE == 0:
                growth += _SAMPLED_SHARE * self._growth(key, op)
        return growth

    def _growth(self, key: bytes, op: Put | Delete) -> int:
        """Return by how many bytes a change makes the current rows larger."""
        old = None if op.expect is ABSENT else self._store.peek(op.table, op.key)
        new = _value(op)
        return (0 if new is None else len(key) + len(new)) - (0 if old is None else len(key) + len(old))

    async def backup(self, dest: Path) -> None:
        """Write a copy of the store; see `Store.backup`."""
        await self._store.backup(dest)

    async def aclose(self) -> None:
        """Close the store; see `Store.aclose`."""
        await self._store.aclose()


def _value(op: Put | Delete) -> bytes | None:
    return op.value if isinstance(op, Put) else None


def _table_and_key(encoded: bytes) -> tuple[str, Key]:
    table, *key = read_key(encoded)
    assert isinstance(table, str)
    return table, tuple(key)


def _create(file: Path) -> BinaryIO:
    return open(os.open(file, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o600), "wb")


async def _write_entry(out: BinaryIO, head: bytes, rows: redofile.RowChanges) -> None:
    await trio.to_thread.run_sync(lambda: out.write(redofile.encode_entry(head, rows.items())))
