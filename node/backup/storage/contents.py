"""The contents of a snapshot: records and small files as key-value rows, uploaded in batches called pieces.

    row     key length u16 ‖ value length u32 ‖ key ‖ value
    key     "F" ‖ a file's path in the data directory, or "S" ‖ a row's key in the store (node/store/rows)

node/backup/storage/inventory defines further keys. Piece boundaries are chosen by a hash of the row key, so adding
a record changes only the piece that contains it.
"""

import os
import struct
from collections.abc import Callable, Collection, Iterable, Iterator
from pathlib import Path, PurePosixPath
from typing import Final
from zlib import crc32

from consensus.encoding import MalformedError
from node.exits import reason
from node.sessions.parts import SNAPSHOT_TABLES
from node.store import Key
from node.store.rows import decode, encode
from node.text.console import size

FILE = b"F"
RECORD = b"S"
PIECE_BYTES_MIN: Final = 128 << 10
PIECE_BYTES_MAX: Final = 4 << 20
FILE_BYTES_MAX: Final = 50_000_000
"""The size limit of a file, which is stored and fetched in one piece. Lucid writes no larger one."""
TABLES: Final = SNAPSHOT_TABLES | {"earned", "pool"}
"""The tables that peers cannot restore. A stale journal of votes or payments could make a node equivocate or pay twice,
so a restored node has none, as after `keys import`. Replicas stored for other owners are excluded too.
"""

_LINKABLE: Final = {
    "admin-log",
    "agreements",
    "alerts",
    "eras",
    "journals",
    "moved",
    "payrolls",
    "policies",
    "timestamps",
    "web",
}
"""Subdirectories that may be symbolic links to another disk. Other links to directories are not followed."""
_ROW: Final = struct.Struct(">HI")
_RECORD_ROW: Final = struct.Struct(">HIc")
_RECORD_CRC: Final = crc32(RECORD)
_ENDS: Final = 1024
"""On average, one key in this many ends a piece."""


class PieceWriter:
    """A writer that groups a snapshot's rows into pieces (batches stored as one object) and passes each to `emit`."""

    def __init__(self, emit: Callable[[bytes], None]) -> None:
        self._emit = emit
        self._piece = bytearray()

    def add(self, key: bytes, value: bytes) -> None:
        """Append a row."""
        self._piece += _ROW.pack(len(key), len(value)) + key + value
        length = len(self._piece)
        if length >= PIECE_BYTES_MAX or (length >= PIECE_BYTES_MIN and crc32(key) % _ENDS == 0):
            self.end()

    def add_records(self, rows: list[tuple[bytes, bytes]]) -> bytes:
        """Append rows of the store as `add` would, and return their bytes. Most batches cannot end a piece."""
        header = _RECORD_ROW.pack
        packed = b"".join([header(len(key) + 1, len(value), RECORD) + key + value for key, value in rows])
        length = len(self._piece) + len(packed)
        if length < PIECE_BYTES_MIN or (
            length < PIECE_BYTES_MAX and 0 not in [crc32(key, _RECORD_CRC) % _ENDS for key, _ in rows]
        ):
            self._piece += packed
        else:
            for key, value in rows:
                self.add(RECORD + key, value)
        return packed

    def end(self) -> None:
        """Finish the current batch of rows, so that the next row starts a new one."""
        if self._piece:
            self._emit(bytes(self._piece))
            self._piece.clear()


def pack_rows(rows: Iterable[tuple[bytes, bytes]]) -> bytes:
    """Return the piece that consists of these rows."""
    return b"".join(_ROW.pack(len(key), len(value)) + key + value for key, value in rows)


def rows_in(piece: bytes) -> Iterator[tuple[bytes, bytes]]:
    """Yield the key and value of each row in a piece (a batch of snapshot rows). Raises MalformedError."""
    at = 0
    while at < len(piece):
        if at + _ROW.size > len(piece):
            raise MalformedError("a row of the snapshot is truncated")
        key, value = _ROW.unpack_from(piece, at)
        middle = at + _ROW.size + key
        if not key or middle + value > len(piece):
            raise MalformedError("a row of the snapshot is truncated")
        yield piece[at + _ROW.size : middle], piece[middle : middle + value]
        at = middle + value


def write_files(root: Path, pieces: PieceWriter, excluded: Collection[Path]) -> list[str]:
    """Write the small files below `root`, except `excluded`. Return a message for each one that had to be skipped."""
    faults = list[str]()
    start = len(os.path.join(root, ""))
    left_out = {os.path.join(root, path.relative_to(root)) for path in excluded if path.is_relative_to(root)}
    for path in _files_below(str(root), left_out, faults, set()):  # `Path` objects would cost more than the reading
        try:
            with open(path, "rb", buffering=0) as file:
                data = file.readall() if os.fstat(file.fileno()).st_size <= FILE_BYTES_MAX else None
        except FileNotFoundError:  # a journal whose chunk has just been sealed
            continue
        except OSError as error:
            faults.append(f"{path} cannot be read: {reason(error)}")
            continue
        if data is None:
            faults.append(f"{path} is larger than {size(FILE_BYTES_MAX)}: move it out of the data directory")
        else:
            pieces.add(FILE + os.fsencode(path[start:]), data)
    pieces.end()
    return faults


def _files_below(folder: str, excluded: Collection[str], faults: list[str], links: set[str]) -> Iterator[str]:
    """Yield the files of a directory tree in a fixed order, and add what cannot be read to `faults`."""
    try:
        entries = sorted(os.scandir(folder), key=lambda entry: (entry.is_dir(), entry.name))
    except FileNotFoundError:  # the journals of a session that has just been closed
        return
    except OSError as error:
        if os.path.basename(folder) != "lost+found":
            faults.append(f"{folder} cannot be read: {reason(error)}")
        return
    for entry in entries:
        path = entry.path
        if path in excluded or entry.name == "crash.txt" or (entry.name.startswith(".") and not entry.is_dir()):
            continue
        if entry.is_file():
            yield path
        elif entry.is_dir(follow_symlinks=False):
            yield from _files_below(path, excluded, faults, links)
        elif entry.is_symlink() and entry.name in _LINKABLE:
            if not os.path.exists(path):
                faults.append(f"{path} links to {os.readlink(path)}, which does not exist: mount its disk")
            elif entry.is_dir() and (target := os.path.realpath(path)) not in links:
                yield from _files_below(path, excluded, faults, links | {target})


def snapshot_tables(*, chain: bool) -> list[str]:
    """Return the tables that a snapshot has. `chain` includes the blockchain, which peers also have."""
    tables = TABLES
    if chain:
        from node.overlay.consensus.agreement import READ_AT_START, READ_LATER  # slow import (0.3 s)

        tables |= (READ_AT_START | READ_LATER) - {"journal"}
    return sorted(tables)


def record_key(table: str, key: Key) -> bytes:
    """Return the row key of a record in the store."""
    return RECORD + encode((table, *key))


def split_record_key(encoded: bytes) -> tuple[str, Key]:
    """Return the table and the key of a record. Raises MalformedError."""
    try:
        table, *key = decode(encoded[len(RECORD) :])
    except ValueError as error:
        raise MalformedError(str(error)) from error
    return str(table), tuple(key)


def file_key(root: Path, path: Path) -> bytes:
    """Return the row key of a file."""
    return FILE + os.fsencode(path.relative_to(root))


def path_from_key(root: Path, key: bytes) -> Path:
    """Return the path for a file's row key. Raises MalformedError if it is outside the data directory."""
    path = PurePosixPath(os.fsdecode(key[len(FILE) :]))
    if path.is_absolute() or ".." in path.parts:
        raise MalformedError("a file in the snapshot has a path outside the data directory")
    return root / path
