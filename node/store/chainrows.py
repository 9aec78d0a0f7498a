"""The execution layer's rows in LMDB: no trio, a single writer, and one durable transaction per block.

Unlike in `node.store.lmdb`, keys are raw bytes (mostly hashes), and a commit blocks until it is on disk.

Pruning copies the rows to keep into a successor database while commits continue: `begin_successor` creates it,
`add_to_successor` adds rows in batches, and `end_successor` replaces the current database with it.
"""

import errno
import os
import shutil
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final, TypedDict, Unpack, cast

import lmdb

from consensus.blocks.compression import MARK, compress, expand
from consensus.encoding import MalformedError, decode, encode
from consensus.ids import keccak256
from node.store.compaction import has_space, install_successor, successor_of
from node.store.creation import create_data_file
from node.store.damage_reports import CORRUPTION, report_damage
from node.store.integrity import DATA, is_truncated
from node.store.residency import Residency

MAP_BYTES: Final = 64 << 30
"""The address space mapped beyond the rows; it uses no disk. A year of 50 transactions per block takes 46 GiB."""


SWEEP: Final = 64
"""The number of commits between checks for readers that were killed."""


BUNDLED: Final = (b"", b"payload", b"receipts")
"""The prefixes to a block's hash in the keys of its header, payload and receipts."""
_HASH_BYTES: Final = 32


def bundle(name: bytes, rows: dict[bytes, bytes]) -> dict[bytes, bytes]:
    """Replace the BUNDLED rows of a small block with one compressed row, from which `LmdbRows.get` reads them."""
    keys = [prefix + name for prefix in BUNDLED]
    packed = compress(encode([rows.get(key) for key in keys]))
    if not packed.startswith(MARK):
        return rows
    return {key: row for key, row in rows.items() if key not in keys} | {name: packed}


def _unbundle(row: bytes) -> list[bytes | None]:
    parts = decode(expand(row))
    if not isinstance(parts, list) or [isinstance(part, bytes | None) for part in parts] != [True] * len(BUNDLED):
        raise MalformedError("a compressed block has the wrong parts")
    return cast("list[bytes | None]", parts)


class _Options(TypedDict, total=False):
    """The arguments of `lmdb.open`."""

    map_size: int
    mode: int
    readonly: bool
    create: bool
    sync: bool


class LmdbRows:
    """The chain's key-value database, opened by `open_rows`. A commit survives any termination of the process."""

    def __init__(self, path: Path, options: _Options) -> None:
        self._path = path
        self._options = options
        self._env = _environment(path, options)
        self._residency = Residency(path / DATA)
        self._lock: int | None = None
        self._next: lmdb.Environment | None = None
        self._since: dict[bytes, bytes | None] = {}
        """The changes committed since the successor was started."""

    def close(self) -> None:
        """Close the files."""
        self.drop_successor()
        self._env.close()
        if self._lock is not None:
            os.close(self._lock)

    def get(self, key: bytes) -> bytes | None:
        """Return the value of a key, or None. A key of 32 bytes is its value's hash. Raises DatabaseDamagedError."""
        try:
            value = self._read(key)
        except (*CORRUPTION, MalformedError) as error:
            raise self.damaged(str(error)) from error
        if value is not None and len(key) == _HASH_BYTES and keccak256(value) != key:
            raise self.damaged("a row does not match its hash")
        return value

    def damaged(self, cause: str) -> OSError:
        """Report that the rows are damaged, and return the error to raise."""
        return report_damage(self._path, cause)

    def _read(self, key: bytes) -> bytes | None:
        self._residency.touched(1)
        with self._env.begin() as txn:
            value = txn.get(key)
            if value is None and (prefix := key[:-_HASH_BYTES]) in BUNDLED[1:]:
                row = txn.get(key[-_HASH_BYTES:]) or b""
                return _unbundle(row)[BUNDLED.index(prefix)] if row.startswith(MARK) else None
        return _unbundle(value)[0] if value and len(key) == _HASH_BYTES and value.startswith(MARK) else value

    def size(self) -> int:
        """Return the size in bytes of the pages that hold rows."""
        stats = self._env.stat()
        pages: int = stats["branch_pages"] + stats["leaf_pages"] + stats["overflow_pages"]
        return pages * int(stats["psize"])

    def commit(self, rows: Iterable[tuple[bytes, bytes | None]]) -> None:
        """Set rows atomically and durably, removing those whose value is None. Raises OSError if the disk is full."""
        given = [*rows]
        if self._env.info()["last_txnid"] % SWEEP == 0:
            self._env.reader_check()  # a killed reader pins every page freed since
        _write(self._env, given, self._options)
        self._residency.touched(len(given))
        if self._next is not None:
            self._since.update(given)

    # Pruning

    def begin_successor(self, expected: int) -> bool:
        """Start a replacement database of about `expected` bytes. Return False if the disk has no space for it."""
        self.drop_successor()
        if not has_space(self._path, expected):
            return False
        self._next = _environment(successor_of(self._path), self._options | {"sync": False})
        return True

    def add_to_successor(self, rows: Iterable[tuple[bytes, bytes]]) -> None:
        """Add rows to the replacement database. Raises OSError when space is low, since other writers need the rest."""
        assert self._next is not None
        if not has_space(self._path, 0):
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC), str(self._path))
        _write(self._next, rows, self._options)

    def is_in_successor(self, key: bytes) -> bool:
        """Return whether a key is in the replacement database that is being built."""
        assert self._next is not None
        with self._next.begin() as txn:
            return txn.get(key) is not None

    def catch_up(self) -> None:
        """Apply to the replacement database the commits made since it was started. Raises OSError."""
        assert self._next is not None
        _write(self._next, self._since.items(), self._options)
        self._since = {}

    def end_successor(self) -> bool:
        """Switch to the replacement database. Return False and change nothing while another process reads this one."""
        assert self._next is not None
        self.catch_up()
        self._next.sync(True)
        self._next.close()
        self._env.close()
        if self._lock is not None:
            os.close(self._lock)
        self._next = self._lock = None
        try:
            self._lock = install_successor(self._path)
        finally:
            self._env = _environment(self._path, self._options)
        if self._lock is None:
            self._next = _environment(self._path / "next", self._options | {"sync": False})
        return self._next is None

    def drop_successor(self) -> None:
        """Discard the unfinished replacement database, keeping all current rows."""
        if self._next is not None:
            self._next.close()
        self._next = None
        self._since = {}
        if not self._options.get("readonly"):
            shutil.rmtree(self._path / "next", ignore_errors=True)


def _write(env: lmdb.Environment, rows: Iterable[tuple[bytes, bytes | None]], options: _Options) -> None:
    try:
        _map_ahead(env, options["map_size"])
        with env.begin(write=True) as txn:
            for key, value in rows:
                if value is None:
                    txn.delete(key)
                else:
                    txn.put(key, value)
    except CORRUPTION as error:
        raise report_damage(Path(env.path()), str(error)) from error
    except lmdb.Error as error:
        raise OSError(str(error)) from error


@contextmanager
def read_rows(path: Path) -> Iterator[LmdbRows]:
    """Open the rows in a directory read-only, beside the writing process. Raises OSError if there are none."""
    with _open(path, readonly=True, create=False, map_size=MAP_BYTES) as rows:  # they may grow while being read
        yield rows


@contextmanager
def open_rows(path: Path, *, map_bytes: int = MAP_BYTES) -> Iterator[LmdbRows]:
    """Open the rows in a directory, creating it if necessary. Raises OSError."""
    path.mkdir(mode=0o700, exist_ok=True)
    with _open(path, map_size=map_bytes, mode=0o600) as rows:
        yield rows


@contextmanager
def _open(path: Path, **options: Unpack[_Options]) -> Iterator[LmdbRows]:
    rows = LmdbRows(path, options)
    try:
        yield rows
    finally:
        rows.close()


def _environment(path: Path, options: _Options) -> "lmdb.Environment":
    try:
        if not options.get("readonly"):
            create_data_file(path)
        env = lmdb.open(os.fsencode(path), readahead=False, **options)
        _map_ahead(env, options["map_size"])
    except CORRUPTION as error:
        raise report_damage(path, str(error)) from error
    except lmdb.Error as error:
        raise OSError(str(error)) from error
    if not options.get("readonly") and is_truncated(env, path):
        env.close()
        raise report_damage(path, "its file is truncated")
    return env


def _map_ahead(env: lmdb.Environment, ahead: int) -> None:
    """Enlarge the map once less than half of `ahead` is left in it, so that only the disk limits the rows."""
    info = env.info()
    used = (info["last_pgno"] + 1) * env.stat()["psize"]
    if info["map_size"] - used < ahead // 2:
        env.set_mapsize(used + ahead)
