"""The file of the redo log (node/store/redo): entries appended, and read back one at a time.

    file     "LUCRLOG1" ‖ id 16 B, then entries
    entry    "LUCR"  length u32  check 8 B ‖ body        CBOR [[row's key, value or null], …]; null: the row was removed

Damage costs only the entry that it hit: the next entry is found by its first bytes and its check. Everything here
blocks.
"""

import os
import struct
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import BinaryIO, Final

from blake3 import blake3

from consensus.encoding import MalformedError, Value, decode, encode
from node.store.integrity import REDO_ID_BYTES, REDO_MAGIC
from pipeline.stores import translate_disk_full

HEADER_BYTES: Final = len(REDO_MAGIC) + REDO_ID_BYTES
BATCH_ROWS: Final = 4096
BATCH_BYTES: Final = 4 << 20
"""A batch ends with the entry that reaches one of these limits. They bound the memory of a replay and of a rewrite."""
_MARK: Final = b"LUCR"
_ENTRY: Final = struct.Struct(">4sI8s")
_BLOCK_BYTES: Final = 1 << 20

RowChanges = Mapping[bytes, bytes | None]


def header_and_size(file: Path) -> tuple[bytes, int]:
    """Return the header and the length of the file; both are empty if it is missing."""
    try:
        with file.open("rb") as log:
            return log.read(HEADER_BYTES), os.fstat(log.fileno()).st_size
    except FileNotFoundError:
        return b"", 0


def encode_entry(header: bytes, rows: Iterable[tuple[bytes, bytes | None]]) -> bytes:
    """Return one entry for the file with this header."""
    listed: list[Value] = [[key, value] for key, value in rows]
    body = encode(listed)
    return _ENTRY.pack(_MARK, len(body), blake3(header + body).digest(length=8)) + body


def append(file: Path, header: bytes, rows: RowChanges) -> tuple[int, int]:
    """Append an entry durably, or leave the file as it was; return the file's length before and after."""
    entry = memoryview(encode_entry(header, rows.items()))
    descriptor = os.open(file, os.O_WRONLY | os.O_APPEND | os.O_CLOEXEC)
    try:
        before = os.fstat(descriptor).st_size
        try:
            with translate_disk_full(file):
                while entry:
                    entry = entry[os.write(descriptor, entry) :]
                os.fdatasync(descriptor)
        except BaseException:
            os.ftruncate(descriptor, before)
            raise
        return before, os.fstat(descriptor).st_size
    finally:
        os.close(descriptor)


def read_batch(file: Path, start: int) -> tuple[RowChanges, int]:
    """Return the merged changes of the next entries from an offset, and the offset after them. No changes: the end."""
    changes = dict[bytes, bytes | None]()
    end = start
    with file.open("rb") as log:
        for body, end in _entries(log, start):
            changes.update(_decode_entry(body))
            if changes and (len(changes) >= BATCH_ROWS or end - start >= BATCH_BYTES):
                break
    return changes, end


def read_changes(log: BinaryIO, end: int, containing: bytes = b"") -> Iterator[tuple[bytes, bytes | None]]:
    """Yield the changes up to an offset in order, from the entries that contain the given bytes."""
    log.seek(0)
    for body, after in _entries(log, HEADER_BYTES):
        if after <= end and containing in body:
            yield from _decode_entry(body)
        if after >= end:
            return


def replay_has_gaps(file: Path, position: bytes | None) -> bool:
    """Return whether a store at this position would miss commits in spite of a replay.

    An unreadable end is harmless only directly after the position: there, a crash tore an entry before its commit.
    """
    header, size = header_and_size(file)
    applied = int.from_bytes((position or b"")[REDO_ID_BYTES:], "big")
    is_same_file = position is not None and position[:REDO_ID_BYTES] == header[len(REDO_MAGIC) :]
    if size <= HEADER_BYTES or (is_same_file and applied == size):
        return False
    intact = applied if is_same_file else HEADER_BYTES
    with file.open("rb") as log:
        for body, end in _entries(log, intact):
            if end - len(body) - _ENTRY.size != intact:
                return True
            intact = end
    return intact < size and not (is_same_file and intact == applied)


def is_damaged(file: Path, position: bytes | None = None) -> bool:
    """Return whether an entry that was written whole cannot be read. `position` is the store's row about the file.

    An unreadable end counts only if the store has committed it: otherwise it is being written, or a crash tore it.
    Likewise, a missing file counts only if the store has had one.
    """
    try:
        log = file.open("rb")
    except FileNotFoundError:
        return position is not None
    with log:
        header = log.read(HEADER_BYTES)
        if len(header) < HEADER_BYTES or not header.startswith(REDO_MAGIC):
            return True
        log.seek(0)
        intact = HEADER_BYTES
        with suppress(struct.error):  # a writer has just truncated the entry of a failed commit
            for body, end in _entries(log, HEADER_BYTES):
                if end - len(body) - _ENTRY.size != intact:
                    return True
                intact = end
    if position is None or position[:REDO_ID_BYTES] != header[len(REDO_MAGIC) :]:
        return False
    return intact < int.from_bytes(position[REDO_ID_BYTES:], "big")


def _entries(log: BinaryIO, start: int) -> Iterator[tuple[bytes, int]]:
    """Yield the body of each intact entry, with the offset after it."""
    header = log.read(HEADER_BYTES)
    size = os.fstat(log.fileno()).st_size
    at = start
    while at + _ENTRY.size <= size:
        log.seek(at)
        mark, length, check = _ENTRY.unpack(log.read(_ENTRY.size))
        end = at + _ENTRY.size + length
        if mark == _MARK and end <= size and _checksum(log, header, length) == check:
            log.seek(at + _ENTRY.size)
            yield log.read(length), end
            at = end
        else:
            at = _next_mark(log, at + 1, size)


def _checksum(log: BinaryIO, header: bytes, length: int) -> bytes:
    """Hash in blocks, because a damaged length field can claim gigabytes."""
    digest = blake3(header)
    for left in range(length, 0, -_BLOCK_BYTES):
        digest.update(log.read(min(left, _BLOCK_BYTES)))
    return digest.digest(length=8)


def _next_mark(log: BinaryIO, start: int, size: int) -> int:
    for at in range(start, size, _BLOCK_BYTES):
        log.seek(at)
        if (offset := log.read(_BLOCK_BYTES + len(_MARK) - 1).find(_MARK)) >= 0:
            return at + offset
    return size


def _decode_entry(body: bytes) -> Iterator[tuple[bytes, bytes | None]]:
    items = decode(body)
    for item in items if isinstance(items, list) else [items]:
        match item:
            case [bytes(key), bytes() | None as value]:
                yield key, value
            case _:
                raise MalformedError("a redo log entry was written by a newer version")
