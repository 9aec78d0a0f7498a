"""What must not be lost with the store, written once more beside it: an older, emptied or lost store is brought up to date from here.

    file                  entries of changes (node/store/redofile), outside the store's directory, which people copy and put back
    ("redo", ())          in the store: the file's id ‖ its length with the entry of the same commit
    ("redo", ("live",))   in the store: u64, about how many bytes of the file are rows that are still current

An entry is durable before its commit is. So the store is behind exactly where its row names another id or length, which
costs one lookup. If the id matches, only the entries after that length are replayed: a crash costs one entry, however long the
file is. What a commit refused is cut off again; where a crash left it in, a record was kept that its author did not know to be kept.

A file that has grown to several times its current rows is rewritten. Rows that were removed stay named in it, or an older store
would bring them back. Replay and rewrite work in batches, so their memory does not depend on the size of the store.
"""

import os
from collections import Counter
from collections.abc import AsyncIterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import BinaryIO, Final, Self

import trio

from node.store import Delete, Key, Put, Store, redofile
from node.store.integrity import REDO, REDO_ID_BYTES, REDO_MAGIC, redo_position
from node.store.redofile import HEADER_BYTES, RowChanges
from node.store.rows import decode as read_key
from node.store.rows import row_key
from pipeline.durable import sync
from pipeline.stores import NoSpaceError, said_full

LOGGED: Final = frozenset(
    {
        *("sessions", "chunks", "files", "heads", "manifests", "placements", "dossiers"),
        *("deletions", "deleting", "leaving"),
        *("index", "owed", "holds", "catalog"),
        *("evidence", "earned"),  # what blocks showed that are gone
        *("replicas", "holdings"),  # what this node has signed for: without it, it would not know whose they are
        "tron",  # what it has sent: with an older one it could pay twice
        "journal",  # what it has voted for: with an older one it would contradict itself
    }
)
"""The tables of which every change is kept; blocks, logs and directories are had from peers."""
GROWN_BYTES: Final = 16 << 20
GROWN_TIMES: Final = 4
_LIVE: Final = ("live",)
_ENTRY_ROWS: Final = 1000
"""In one entry of a rewritten file: all of them are lost if that entry is damaged."""


class LoggedStore:
    """A Store that writes the changes of LOGGED tables into a file as well; get it from `LoggedStore.open`."""

    def __init__(self, store: Store, file: Path, tables: frozenset[str] = LOGGED) -> None:
        self._store, self._file, self._tables = store, file, tables
        self._lock = trio.Lock()  # one entry at a time, so that the file's length is that of the last commit
        self._head = b""
        self._live = 0
        self.restored = Counter[str]()
        """Changes to each table that were replayed when the store was opened."""

    @classmethod
    async def open(cls, store: Store, file: Path, tables: frozenset[str] = LOGGED) -> Self:
        """The store, brought up to date if it is behind; raises NoRoom, OSError."""
        logged = cls(store, file, tables)
        logged._head, size = redofile.header_and_size(file)
        if not logged._head.startswith(REDO_MAGIC) or size < HEADER_BYTES:
            await logged._rewrite()
            return logged
        logged._live = int.from_bytes(store.peek(REDO, _LIVE) or b"", "big") or size
        position = store.peek(REDO, ()) or b""
        is_same_file = position[:REDO_ID_BYTES] == logged._head[len(REDO_MAGIC) :]
        applied = int.from_bytes(position[REDO_ID_BYTES:], "big") if is_same_file else HEADER_BYTES
        if is_same_file and applied == size:
            return logged
        if applied <= size and (is_same_file or not any(map(store.count, tables))):
            await logged._replay(applied, resumable=True)
            await store.commit(logged._bookmark(size))
            return logged
        # The store may have rows that the file lacks. An older copy of the same file has nothing new, and would undo later commits.
        if not is_same_file:
            await logged._replay(HEADER_BYTES, resumable=False)
        await logged._rewrite()
        return logged

    def _bookmark(self, length: int, growth: int = 0) -> list[Put]:
        """Return the rows that record how much of the file the store contains."""
        live = max(HEADER_BYTES, self._live + growth)
        return [Put(REDO, (), redo_position(self._head, length)), Put(REDO, _LIVE, live.to_bytes(8, "big"))]

    async def _replay(self, start: int, *, resumable: bool) -> None:
        """Apply the entries from an offset on. An interrupted replay continues after its last batch if it is `resumable`."""
        while True:
            changes, start = await trio.to_thread.run_sync(redofile.read_batch, self._file, start)
            if not changes:
                return
            ops: list[Put | Delete] = []
            for encoded, value in changes.items():
                table, key = _table_and_key(encoded)
                if self._store.peek(table, key) != value:
                    ops.append(Delete(table, key) if value is None else Put(table, key, value))
                    self.restored[table] += 1
            if ops:
                await self._store.commit([*ops, *(self._bookmark(start) if resumable else ())])

    async def _rewrite(self) -> None:
        """Replace the file by one with the current rows and all removals; the old file stays until the new one is complete."""
        head, beside = REDO_MAGIC + os.urandom(REDO_ID_BYTES), self._file.with_name(f".{self._file.name}.tmp")
        try:
            with said_full(self._file), _create(beside) as out:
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
        self._head, self._live = head, size
        with trio.CancelScope(shield=True):
            await trio.to_thread.run_sync(sync, self._file.parent)
            await self._store.commit(self._bookmark(size))

    async def _copy_removals(self, out: BinaryIO, head: bytes) -> None:
        start, removed = HEADER_BYTES, dict[bytes, None]()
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
        rows, size = dict[bytes, bytes](), 0
        for table in sorted(self._tables):
            async for key, value in self._store.scan(table):
                rows[row_key(table, key)] = value
                size += len(value)
                if len(rows) >= _ENTRY_ROWS or size >= redofile.BATCH_BYTES:
                    await _write_entry(out, head, rows)
                    rows, size = {}, 0
        if rows:
            await _write_entry(out, head, rows)

    async def get(self, table: str, key: Key) -> bytes | None:
        """As `Store.get`."""
        return await self._store.get(table, key)

    def peek(self, table: str, key: Key) -> bytes | None:
        """As `Store.peek`."""
        return self._store.peek(table, key)

    def peek_rows(self, table: str, prefix: Key, after: Key | None, limit: int) -> list[tuple[Key, bytes]]:
        """As `Store.peek_rows`."""
        return self._store.peek_rows(table, prefix, after, limit)

    def scan(
        self, table: str, prefix: Key = (), start: Key | None = None, reverse: bool = False, limit: int | None = None
    ) -> AsyncIterator[tuple[Key, bytes]]:
        """As `Store.scan`."""
        return self._store.scan(table, prefix, start, reverse, limit)

    def count(self, table: str) -> int:
        """As `Store.count`."""
        return self._store.count(table)

    async def commit(self, ops: Sequence[Put | Delete]) -> int:
        """As `Store.commit`; changes of LOGGED tables cost another flush, and are committed one after the other."""
        logged = {row_key(op.table, op.key): _value(op) for op in ops if op.table in self._tables}
        if not logged:
            return await self._store.commit(ops)
        async with self._lock:
            with trio.CancelScope(shield=True):  # the file and the store have to agree on what became of it
                if not self._file.exists():  # somebody removed it under us
                    await self._rewrite()
                growth = sum(self._growth(op) for op in ops if op.table in self._tables)
                before, after = await trio.to_thread.run_sync(redofile.append, self._file, self._head, logged)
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

    def _growth(self, op: Put | Delete) -> int:
        """Return by how many bytes a change makes the current rows larger."""
        old, new, key = self._store.peek(op.table, op.key), _value(op), row_key(op.table, op.key)
        return (0 if new is None else len(key) + len(new)) - (0 if old is None else len(key) + len(old))

    async def backup(self, dest: Path) -> None:
        """As `Store.backup`."""
        await self._store.backup(dest)

    async def aclose(self) -> None:
        """As `Store.aclose`."""
        await self._store.aclose()


def _value(op: Put | Delete) -> bytes | None:
    return op.value if isinstance(op, Put) else None


def _table_and_key(encoded: bytes) -> tuple[str, Key]:
    table, *key = read_key(encoded)
    assert isinstance(table, str)
    return table, tuple(key)


def _create(file: Path) -> BinaryIO:
    return open(os.open(file, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o600), "wb")


async def _write_entry(out: BinaryIO, head: bytes, rows: RowChanges) -> None:
    await trio.to_thread.run_sync(lambda: out.write(redofile.encode_entry(head, rows.items())))
