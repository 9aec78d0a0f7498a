"""Read-only access to an LMDB store without trio or ownership, for commands that must start quickly beside a writer.

LMDB's readers need no additional lock: each sees the last durable commit, and a writer never waits for them. Each page
of a scan is one short read transaction, because an open one pins every page that the writer frees in the meantime.
"""

import contextlib
import errno
import os
import threading
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import islice, takewhile
from pathlib import Path
from typing import Final

import lmdb

from consensus.errors import LucidError
from node.store import Key
from node.store.counts import count_rows, total_rows
from node.store.integrity import DATA, is_consistent, is_truncated
from node.store.residency import Residency
from node.store.rows import KEY_BYTES_MAX, Interval, decode, interval, row_key, split_id_rows

PAGE_ROWS: Final = 512
PAGE_BYTES: Final = 1 << 20
"""A page ends with the row that reaches one of these limits. It takes about a millisecond if the data is in memory."""
_BATCH_ROWS: Final = 32
"""Few, because a row can be a whole block."""


def page(txn: "lmdb.Transaction[bytes]", span: Interval, most: int | None) -> list[tuple[bytes, bytes]]:
    """Return up to `most` rows from the start of an interval, in its direction; an empty list at its end."""
    cursor = txn.cursor()
    if span.reverse:
        has_row = cursor.set_range(span.high[:KEY_BYTES_MAX])
        has_row = (cursor.key() < span.high or cursor.prev()) if has_row else cursor.last()
    else:
        has_row = cursor.set_range(span.low[:KEY_BYTES_MAX]) and (cursor.key() >= span.low or cursor.next())
    step = cursor.prev if span.reverse else cursor.next
    rows: list[tuple[bytes, bytes]] = []
    room = PAGE_BYTES
    count = PAGE_ROWS if most is None else min(most, PAGE_ROWS)
    while has_row and len(rows) < count and room > 0:
        key, value = cursor.item()
        if not span.low <= key < span.high:
            break
        rows.append((key, value))
        room -= len(key) + len(value)
        has_row = step()
    return rows


def free_bytes(env: "lmdb.Environment") -> int:
    """Return the unused bytes in a store's file. LMDB reuses freed pages, but never returns them to the file system."""
    stat = env.stat()
    last = env.info()["last_pgno"]
    held = stat["branch_pages"] + stat["leaf_pages"] + stat["overflow_pages"]
    return max(0, (last + 1 - held) * stat["psize"])


class StoreDamagedError(LucidError):
    """LMDB found corrupt pages, so the records cannot be read."""


@dataclass(slots=True)
class _SharedEnvironment:
    """A store that is open for reading. LMDB opens a store only once per process, so all threads share it."""

    path: Path
    env: lmdb.Environment
    users: int = 0
    lock: threading.RLock = field(default_factory=threading.RLock)
    """Held during a read, because another thread may have to move the map when the store has grown."""


_OPEN: Final = dict[Path, _SharedEnvironment]()
_OPENING: Final = threading.RLock()  # the garbage collector may close a reader while another is being opened


class Reader:
    """The blocking, read-only interface of a Store, opened by `read_only`."""

    def __init__(self, shared: _SharedEnvironment) -> None:
        self._env = shared.env
        self._lock = shared.lock
        self._residency = Residency(shared.path / DATA)

    def get(self, table: str, key: Key) -> bytes | None:
        """Return the value of a row as of the last commit, or None."""
        return self.raw(row_key(table, key))

    def raw(self, key: bytes) -> bytes | None:
        """Return the value under an encoded key, or of one of the engine's own rows."""
        try:
            with self._lock, self._begin() as txn:
                self._residency.touched(1)
                return txn.get(key)
        except lmdb.Error as error:
            raise StoreDamagedError(str(error)) from error

    def scan(
        self, table: str, prefix: Key = (), start: Key | None = None, reverse: bool = False, limit: int | None = None
    ) -> Iterator[tuple[Key, bytes]]:
        """Iterate over rows like `Store.scan`."""
        left = interval(table, prefix, start, reverse)
        while limit is None or limit > 0:
            with self._lock, self._begin() as txn, _translating_errors():
                rows = page(txn, left, limit)
                self._residency.touched(1 + len(rows))
            if not rows:
                return
            left = left.beyond(rows[-1][0])
            limit = None if limit is None else limit - len(rows)
            for key, value in rows:
                yield _key(key)[1:], value

    def scan_ids(self, table: str, prefix: Key = ()) -> Iterator[tuple[int, bytes, bytes]]:
        """Yield the time, ID and value of rows whose keys continue with an optional time (else 0) and an ID.

        This is several times as fast as `scan`, because the keys are not validated.
        """
        left = interval(table, prefix, None, reverse=False)
        offset = len(left.low)
        end = left.high
        while True:
            with self._lock, self._begin() as txn, _translating_errors():
                cursor = txn.cursor()
                following = islice(cursor.iternext(), PAGE_ROWS) if cursor.set_range(left.low) else ()
                rows = list(takewhile(lambda row: row[0] < end, following))
                self._residency.touched(1 + len(rows))
            if not rows:
                return
            left = left.beyond(rows[-1][0])
            yield from split_id_rows(rows, offset)

    def count(self, table: str) -> int:
        """Return the number of rows in a table."""
        with self._lock, self._begin() as txn, _translating_errors():
            return count_rows(txn, table, self._residency.touched)

    def rows(self) -> int:
        """Return the number of rows in all tables."""
        with self._lock, self._begin() as txn, _translating_errors():
            return total_rows(txn)

    def check(self) -> None:
        """Read every row. Raises StoreDamagedError. LMDB has no checksums, so a changed value goes unnoticed."""
        with self._lock, self._begin() as txn, _translating_errors():
            if not is_consistent(txn, self._residency.touched):
                raise StoreDamagedError("rows are out of order")

    def file_usage(self) -> tuple[int, int]:
        """Return the size of the store's file, and how many of its bytes are unused."""
        with self._lock:
            return (self._env.info()["last_pgno"] + 1) * self._env.stat()["psize"], free_bytes(self._env)

    def snapshot_rows(self, tables: Sequence[str]) -> Iterator[tuple[bytes, bytes]]:
        """Yield the encoded rows of some tables from one snapshot. Until it ends, the store grows by every write."""
        with self.snapshot() as batches:
            for table in tables:
                for rows in batches(table):
                    yield from rows

    @contextlib.contextmanager
    def snapshot(self) -> Iterator[Callable[[str], Iterator[list[tuple[bytes, bytes]]]]]:
        """Hold one snapshot, and yield a function that reads the encoded rows of a table a few at a time."""

        def batches(table: str) -> Iterator[list[tuple[bytes, bytes]]]:
            prefix = row_key(table, ())
            cursor = txn.cursor()
            following = cursor.iternext() if cursor.set_range(prefix) else iter(())
            while rows := [row for row in islice(following, _BATCH_ROWS) if row[0].startswith(prefix)]:
                self._residency.touched(4)  # neighbouring rows share their pages
                yield rows

        with self._begin() as txn, _translating_errors():
            yield batches

    def _begin(self) -> "lmdb.Transaction[bytes]":
        try:
            return self._env.begin()
        except lmdb.MapResizedError:
            self._env.set_mapsize(0)  # the writer's map has grown past ours: take over its size
            return self._env.begin()


def _key(row: bytes) -> Key:
    try:
        return decode(row)
    except ValueError as error:
        raise StoreDamagedError(str(error)) from error


@contextlib.contextmanager
def _translating_errors() -> Iterator[None]:
    try:
        yield
    except lmdb.Error as error:
        raise StoreDamagedError(str(error)) from error


def has_store(path: Path) -> bool:
    """Return whether a directory contains a store."""
    return (path / DATA).exists()


@contextlib.contextmanager
def read_only(path: Path) -> Iterator[Reader]:
    """Open the store in a directory for reading. Another process may have it open for writing, but not this one.

    Raises FileNotFoundError if there is no store, and OSError if it cannot be read.
    """
    if not has_store(path):
        raise FileNotFoundError(f"there is no store in {path}: nothing was recorded in this data directory yet")
    if not (path / DATA).stat().st_size:
        raise OSError(errno.EBADMSG, f"the data file of the store in {path} is empty, so its records are lost")
    with _OPENING:
        shared = _OPEN[path] = _OPEN.get(path) or _SharedEnvironment(path, _open_environment(path))
        shared.users += 1
    try:
        yield Reader(shared)
    finally:
        with _OPENING:
            shared.users -= 1
            if not shared.users:
                _OPEN.pop(path).env.close()


def _open_environment(path: Path) -> lmdb.Environment:
    try:
        env = lmdb.open(os.fsencode(path), readonly=True, create=False)
    except lmdb.Error as error:
        raise OSError(error.code, f"the store in {path} cannot be read: {error}") from error
    with contextlib.ExitStack() as on_error:
        on_error.callback(env.close)
        if is_truncated(env, path):
            raise OSError(errno.EBADMSG, f"the store in {path} is truncated")
        on_error.pop_all()
    return env
