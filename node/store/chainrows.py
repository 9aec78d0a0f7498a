"""Rows of the chain in LMDB, for the process that executes it: no trio, one writer, a block in one durable transaction.

Unlike `node.store.lmdb` keys are bytes as they are (hashes, mostly), and a commit returns when it is on the disk.

    begin_successor ── succeed_with: rows that stay, some at a time; commits go on ── end_successor ──→ nothing else is there any more
"""

import errno
import os
import shutil
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final

import lmdb

from node.store.compaction import has_room, successor_of, take_place
from node.store.integrity import DATA
from node.store.residency import Residency

MAP_BYTES: Final = 64 << 30
"""Address space that is mapped beyond the rows, not disk: 46 GiB are a year of 50 transactions a block."""


SWEEP: Final = 64
"""Commits from one look for readers that were killed to the next."""


class LmdbRows:
    """Get it from `open_rows`; what a commit wrote is there after any end of the process."""

    def __init__(self, path: Path, options: dict[str, Any]) -> None:
        self._path, self._options = path, options
        self._env = _environment(path, options)
        self._residency = Residency(path / DATA)
        self._lock: int | None = None
        self._next: lmdb.Environment | None = None
        self._since: dict[bytes, bytes | None] = {}
        """What was committed since the successor was begun."""

    def close(self) -> None:
        """Let go of the files."""
        self.drop_successor()
        self._env.close()
        if self._lock is not None:
            os.close(self._lock)

    def get(self, key: bytes) -> bytes | None:
        """The value of a key, None when there is none."""
        self._residency.touched(1)
        with self._env.begin() as txn:
            return txn.get(key)

    def size(self) -> int:
        """Bytes of pages that hold rows."""
        found = self._env.stat()
        pages: int = found["branch_pages"] + found["leaf_pages"] + found["overflow_pages"]
        return pages * int(found["psize"])

    def commit(self, rows: Iterable[tuple[bytes, bytes | None]]) -> None:
        """Set rows, and remove those of None: all of them durably, or none. Raises OSError where the disk takes no more."""
        given = [*rows]
        if self._env.info()["last_txnid"] % SWEEP == 0:
            self._env.reader_check()  # one that was killed pins all that is freed since
        _write(self._env, given, self._options)
        if self._next is not None:
            self._since.update(given)

    # ------------------------------------------------------------------ fewer rows

    def begin_successor(self, expected: int) -> bool:
        """Begin with rows that will be in the place of these, so many bytes; false where the disk has no room for them."""
        self.drop_successor()
        if not has_room(self._path, expected):
            return False
        self._next = _environment(successor_of(self._path), self._options | {"sync": False})
        return True

    def succeed_with(self, rows: Iterable[tuple[bytes, bytes]]) -> None:
        """Rows that stay; raises OSError, also while there is still a little room: others need it."""
        assert self._next is not None
        if not has_room(self._path, 0):
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC), str(self._path))
        _write(self._next, rows, self._options)

    def has_succeeded(self, key: bytes) -> bool:
        """Whether a row is among those that stay."""
        assert self._next is not None
        with self._next.begin() as txn:
            return txn.get(key) is not None

    def catch_up(self) -> None:
        """Have what was committed meanwhile among the rows that stay; raises OSError."""
        assert self._next is not None
        _write(self._next, self._since.items(), self._options)
        self._since = {}

    def end_successor(self) -> bool:
        """Have the rows that stay in the place of all; false, and nothing is changed, while another process reads these."""
        assert self._next is not None
        self.catch_up()
        self._next.sync(True)
        self._next.close()
        self._env.close()
        if self._lock is not None:
            os.close(self._lock)
        self._next = self._lock = None
        try:
            self._lock = take_place(self._path)
        finally:
            self._env = _environment(self._path, self._options)
        if self._lock is None:
            self._next = _environment(self._path / "next", self._options | {"sync": False})
        return self._next is None

    def drop_successor(self) -> None:
        """All rows stay."""
        if self._next is not None:
            self._next.close()
        self._next, self._since = None, {}
        if not self._options.get("readonly"):
            shutil.rmtree(self._path / "next", ignore_errors=True)


def _write(env: lmdb.Environment, rows: Iterable[tuple[bytes, bytes | None]], options: dict[str, Any]) -> None:
    try:
        _map_ahead(env, options["map_size"])
        with env.begin(write=True) as txn:
            for key, value in rows:
                if value is None:
                    txn.delete(key)
                else:
                    txn.put(key, value)
    except lmdb.Error as error:
        raise OSError(str(error)) from error


@contextmanager
def read_rows(path: Path) -> Iterator[LmdbRows]:
    """The rows in a folder, to be read only, beside the process that writes them. Raises OSError where there are none."""
    with _opened(path, readonly=True, create=False, map_size=MAP_BYTES) as rows:  # which grow while they are read
        yield rows


@contextmanager
def open_rows(path: Path, *, map_bytes: int = MAP_BYTES) -> Iterator[LmdbRows]:
    """The rows in a folder, made if need be. Raises OSError where it cannot be opened."""
    path.mkdir(mode=0o700, exist_ok=True)
    with _opened(path, map_size=map_bytes, mode=0o600) as rows:
        yield rows


@contextmanager
def _opened(path: Path, **options: Any) -> Iterator[LmdbRows]:
    rows = LmdbRows(path, options)
    try:
        yield rows
    finally:
        rows.close()


def _environment(path: Path, options: dict[str, Any]) -> "lmdb.Environment":
    try:
        env = lmdb.open(str(path), readahead=False, **options)
        _map_ahead(env, options["map_size"])
    except lmdb.Error as error:
        raise OSError(str(error)) from error
    return env


def _map_ahead(env: lmdb.Environment, ahead: int) -> None:
    """Enlarge the map once less than half of `ahead` is left in it, so that only the disk limits the rows."""
    info = env.info()
    used = (info["last_pgno"] + 1) * env.stat()["psize"]
    if info["map_size"] - used < ahead // 2:
        env.set_mapsize(used + ahead)
