"""The encrypted journal of an open chunk, which preserves data that is not yet sealed if the recorder crashes.

Each open chunk has one file, `‹stream›-‹index›.journal`:

    header   "LUCJ"  version u8  stream u8  0 u16  index u64  network 32 B  session 32 B        80 bytes
    record   length u32  number u64  kind u8  mark 16 B  check 8 B ‖ ciphertext and tag            37 + length

A record is encrypted with the chunk's journal key. The file header and the record header are its associated data, so
records cannot be moved, repeated or altered. The nonce is mark ‖ number, where the mark is a keyed BLAKE3 of the
plaintext. A machine that is rolled back to a snapshot and then records different data therefore never reuses a nonce.

The check is a keyed BLAKE3 of both headers. It distinguishes a last record that was truncated by a crash from a
modified length. After any other authentication failure, the next records are located and kept. If there is none, the
cause may also be a power cut, which can leave zeros or stale blocks in place of data that was not synced.
"""

import os
import re
import struct
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from enum import IntEnum
from pathlib import Path
from typing import Final, NamedTuple

from blake3 import blake3

from consensus.encoding import MalformedError
from consensus.ids import Millis
from consensus.records import pack, unpack
from pipeline.durable import sync
from pipeline.proofs.manifest import GapNote
from pipeline.sealing.seal import ChunkAuthenticationError, SessionKeys, decrypt, encrypt_into
from pipeline.sealing.sealed_file import TAG_BYTES
from pipeline.stream import Stream

VERSION: Final = 1
_HEADER: Final = struct.Struct(">4sBBHQ32s32s")
_RECORD: Final = struct.Struct(">IQB")
_MARK_BYTES: Final = 16
_CHECK_BYTES: Final = 8
_MARKED: Final = _RECORD.size + _MARK_BYTES
_HEAD_BYTES: Final = _MARKED + _CHECK_BYTES
_SPAN: Final = struct.Struct(">QQ")
DAMAGED: Final = ".damaged"
"""The suffix for a journal that could not be read completely. It is kept for later or manual recovery."""
_NAME: Final = re.compile(r"([0-2])-([0-9]{12})\.journal")


class Kind(IntEnum):
    """The type of a journal record."""

    BYTES = 0
    """first ms u64 ‖ last ms u64 ‖ the stream's bytes"""
    GAP = 1
    """A GapNote. The data that follows was recorded after the gap."""


def path(folder: Path, stream: Stream, index: int) -> Path:
    """Return the path of the journal file for a chunk that is not sealed yet."""
    return folder / f"{stream.value}-{index:012d}.journal"


def _nonce(head: bytes) -> bytes:
    """Return a journal record's 24-byte nonce from its header: the keyed hash (mark), then the record number."""
    return head[_RECORD.size : _MARKED] + head[4:12]


def _mark(key: bytes, plain: bytes) -> bytes:
    return blake3(b"mark" + plain, key=key).digest(length=_MARK_BYTES)


def _check(key: bytes, header: bytes, marked: bytes) -> bytes:
    return blake3(b"head" + header + marked, key=key).digest(length=_CHECK_BYTES)


@dataclass
class Journal:
    """A journal that is open for writing. Its methods block and are not thread-safe."""

    file: Path
    header: bytes
    keys: tuple[bytes, bytes] = field(repr=False)
    fd: int
    number: int = 0

    @classmethod
    def create(cls, folder: Path, keys: SessionKeys, stream: Stream, index: int) -> "Journal":
        """Create a journal and sync its directory entry.

        Raises FileExistsError if it exists. After any other OSError, no file is left behind.
        """
        header = _HEADER.pack(b"LUCJ", VERSION, stream, 0, index, keys.network, keys.session)
        file = path(folder, stream, index)
        fd = os.open(file, os.O_CREAT | os.O_EXCL | os.O_WRONLY | os.O_CLOEXEC, 0o600)
        journal = cls(file, header, keys.journal(stream, index), fd)
        try:
            journal._write(header)
            sync(folder)
            sync(folder.parent)  # the directory may be new as well
        except OSError:
            journal.discard()
            raise
        return journal

    def append(self, data: bytes | bytearray | memoryview, first: Millis, last: Millis) -> None:
        """Encrypt stream data and write it to the journal, without syncing.

        Raises OSError. After a failure the existing records remain valid, and every further append fails.
        """
        self._append(Kind.BYTES, _SPAN.pack(first, last) + bytes(data))

    def append_gap(self, gap: GapNote) -> None:
        """Append a record that marks a period in which nothing was captured."""
        self._append(Kind.GAP, pack(gap))

    def _append(self, kind: Kind, plain: bytes) -> None:
        key, check_key = self.keys
        head = _RECORD.pack(len(plain) + TAG_BYTES, self.number, kind) + _mark(check_key, plain)
        head += _check(check_key, self.header, head)
        record = bytearray(len(head) + len(plain) + TAG_BYTES)
        record[: len(head)] = head
        encrypt_into(key, _nonce(head), plain, self.header + head, memoryview(record)[len(head) :])
        try:
            self._write(record)
        except OSError:
            # A partly written record must be the last one. A record after it would look like a modification, and
            # overwriting it would reuse its nonce for different data.
            self.close()
            raise
        self.number += 1

    def _write(self, data: bytes | bytearray) -> None:
        view = memoryview(data)
        while view:
            view = view[os.write(self.fd, view) :]

    def sync(self) -> None:
        """Flush all appended records to disk."""
        os.fdatasync(self.fd)

    def close(self) -> None:
        """Close the file and keep it."""
        if self.fd >= 0:
            os.close(self.fd)
            self.fd = -1

    def discard(self) -> None:
        """Delete the file. Call this once its chunk is sealed and durable."""
        self.close()
        self.file.unlink(missing_ok=True)


@dataclass(frozen=True, slots=True)
class Recovered:
    """The data recovered from a journal, and any damage found."""

    stream: Stream
    index: int
    data: bytes
    first: Millis
    last: Millis
    gaps: tuple[GapNote, ...]
    damage: tuple[str, ...]
    """One message per modified or missing record. A truncated last record is not damage."""
    torn_bytes: int = 0
    """The length of an unreadable end that no valid record follows."""
    inner_damage: tuple[str, ...] = ()
    """The messages of `damage` that are not about that end."""


class _Unreadable(NamedTuple):
    """A record that fails its check or its authentication, and its offset after the file's header."""

    message: str
    offset: int


def has_header(file: Path, stream: Stream, index: int) -> bool:
    """Return whether a journal starts as its name says, which needs no keys. Raises OSError."""
    with file.open("rb") as opened:
        header = opened.read(_HEADER.size)
    return len(header) == _HEADER.size and _HEADER.unpack(header)[:5] == (b"LUCJ", VERSION, stream, 0, index)


def recover(file: Path, keys: SessionKeys, stream: Stream, index: int) -> Recovered:
    """Read every record of a journal that authenticates, in one pass over the file in memory. Raises OSError."""
    raw = file.read_bytes()
    expected = _HEADER.pack(b"LUCJ", VERSION, stream, 0, index, keys.network, keys.session)
    name = f"the journal of {stream.name.lower()}/{index}"
    if len(raw) < len(expected) and expected.startswith(raw):
        return Recovered(stream, index, b"", Millis(0), Millis(0), (), ())  # killed while it was being created
    damage = [] if raw.startswith(expected) else [f"the header of {name} was changed"]
    torn_from, inner_count = (0 if damage else len(raw)), 0
    data = bytearray()
    gaps: list[GapNote] = []
    times: list[Millis] = []
    for record in _records(raw[len(expected) :], expected, keys.journal(stream, index)):
        if isinstance(record, _Unreadable):
            damage.append(f"{name}: {record.message}")
            torn_from = min(torn_from, len(expected) + record.offset)
            continue
        match record:
            case str():
                damage.append(f"{name}: {record}")
            case (Kind.BYTES, plain) if len(plain) >= _SPAN.size:
                times += map(Millis, _SPAN.unpack_from(plain))
                data += plain[_SPAN.size :]
            case (Kind.GAP, plain):
                gaps.append(unpack(GapNote, plain))
            case _:
                damage.append(f"{name}: a record of unknown kind")
        torn_from, inner_count = len(raw), len(damage)
    first, last = (min(times), max(times)) if times else (Millis(0), Millis(0))
    torn_bytes, inner = len(raw) - torn_from, tuple(damage[:inner_count])
    return Recovered(stream, index, bytes(data), first, last, tuple(gaps), tuple(damage), torn_bytes, inner)


def _records(raw: bytes, header: bytes, keys: tuple[bytes, bytes]) -> Iterator[tuple[int, bytes] | _Unreadable | str]:
    key, check_key = keys
    at = 0
    due = 0
    while at + _HEAD_BYTES <= len(raw):
        head = raw[at : at + _HEAD_BYTES]
        length, number, kind = _RECORD.unpack_from(head)
        if head[_MARKED:] != _check(check_key, header, head[:_MARKED]):
            lost_from = at
            at = _resume(raw, at + 1, header, check_key)
            yield _Unreadable(f"record {due} was changed; {at - lost_from} bytes are lost", lost_from)
            due = _RECORD.unpack_from(raw, at)[1] if at < len(raw) else due
            continue
        start = at + _HEAD_BYTES
        at = at + _HEAD_BYTES + length
        if at > len(raw):
            return  # truncated by a crash: the check authenticates the length
        if number < due:
            yield f"record {number} is repeated"
            continue
        if number > due:
            yield f"record {due} is missing"
        due = number + 1
        try:
            yield kind, decrypt(key, _nonce(head), raw[start:at], header + head)
        except ChunkAuthenticationError:
            yield _Unreadable(f"record {number} does not authenticate", start - _HEAD_BYTES)


def _resume(raw: bytes, at: int, header: bytes, check_key: bytes) -> int:
    """Return the offset of the next valid record header, or the end. Used only on damaged journals (~1 µs per byte)."""
    while at + _HEAD_BYTES <= len(raw):
        if raw[at + _MARKED : at + _HEAD_BYTES] == _check(check_key, header, raw[at : at + _MARKED]):
            return at
        at += 1
    return len(raw)


def find(folder: Path) -> Sequence[tuple[Stream, int, Path]]:
    """List the journals in a directory by stream and index. Raises MalformedError for an invalid file name."""
    journals = []
    files = folder.iterdir() if folder.exists() else ()  # glob would take an unreadable directory for an empty one
    for file in sorted(file for file in files if file.name.endswith(".journal")):
        named = _NAME.fullmatch(file.name)
        if not named:
            raise MalformedError(f"{file.name} is not the name of a journal")
        journals.append((Stream(int(named[1])), int(named[2]), file))
    return journals
