"""Writes a ZIP file as a stream, in a form that can also be read as a stream. Source: PKWARE's APPNOTE.TXT, 4.3.

A member's checksum follows its data, so a reader without the directory must find the end of the data by itself. That
is possible only for deflated members. Their blocks are not compressed (RFC 1951, 3.2.4), which makes the size
predictable. libarchive reads a member above 4 GiB from a pipe only if its header announces that, and Java cannot read
one that was announced as such and is smaller. So a header announces it only if the parts are known to be that large.
"""

import stat
import struct
import time
import zlib
from collections.abc import Generator, Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

_BLOCK: Final = struct.Struct("<?HH")
_BLOCK_BYTES: Final = 0xFFFF
_LOCAL: Final = struct.Struct("<4s10s3I2H")
_LOCAL_ZIP64: Final = struct.pack("<2H2Q", 1, 16, 0, 0)
_DESCRIPTOR: Final = struct.Struct("<4s3I")
_WIDE_DESCRIPTOR: Final = struct.Struct("<4sI2Q")
_CENTRAL: Final = struct.Struct("<4sH10s3I5H2I")
_END: Final = struct.Struct("<4s4H2IH")
_IN_ZIP64: Final = 0xFFFF_FFFF
_COUNT_IN_ZIP64: Final = 0xFFFF
_VERSION: Final = 20
_ZIP64_VERSION: Final = 45
_UNIX: Final = 3 << 8
_FLAGS: Final = 0x808  # the sizes follow the data, and the name is UTF-8
_ATTRIBUTES: Final = (stat.S_IFREG | 0o644) << 16


@dataclass(frozen=True, slots=True)
class SizedParts:
    """The parts of a file that may exceed 4 GiB, and a size that they are known to reach."""

    parts: Iterable[bytes]
    least_bytes: int

    def __iter__(self) -> Iterator[bytes]:
        return iter(self.parts)


def least_bytes_of(parts: Iterable[bytes]) -> int:
    """Return the size that a file's parts are known to reach."""
    return parts.least_bytes if isinstance(parts, SizedParts) else 0


class ZipEntry(NamedTuple):
    """A file to write. Its time must be in the years 1980 to 2107."""

    name: str
    modified: time.struct_time
    parts: Iterable[bytes]


def zip_size(files: Iterable[tuple[str, int]]) -> int:
    """Return the size of a ZIP file with these names and sizes, if it is below 4 GiB and 65,535 files."""
    headers = _LOCAL.size + _DESCRIPTOR.size + _CENTRAL.size
    return _END.size + sum(headers + 2 * len(name.encode()) + _packed_size(size) for name, size in files)


def _packed_size(size: int) -> int:
    return size + _BLOCK.size * (size // _BLOCK_BYTES + 1)


def zip_parts(entries: Iterable[ZipEntry]) -> Generator[bytes, None, None]:
    """Yield a ZIP file. Each entry is read to its end before the next is requested."""
    directory = list[bytes]()
    offset = 0
    for entry in entries:
        is_announced = _packed_size(least_bytes_of(entry.parts)) > _IN_ZIP64
        header = _local_header(entry, is_announced=is_announced)
        yield header
        crc, packed, size = yield from _deflate(entry.parts)
        form = _WIDE_DESCRIPTOR if is_announced or packed > _IN_ZIP64 else _DESCRIPTOR
        descriptor = form.pack(b"PK\7\10", crc, packed, size)
        yield descriptor
        directory.append(_central_header(entry, crc, (size, packed, offset)))
        offset += len(header) + packed + len(descriptor)
    yield b"".join(directory) + _end(len(directory), sum(map(len, directory)), offset)


def _local_header(entry: ZipEntry, *, is_announced: bool) -> bytes:
    name = entry.name.encode()
    if is_announced:
        version, sizes, extra = _ZIP64_VERSION, _IN_ZIP64, _LOCAL_ZIP64
    else:
        version, sizes, extra = _VERSION, 0, b""
    return _LOCAL.pack(b"PK\3\4", _shared_fields(version, entry), 0, sizes, sizes, len(name), len(extra)) + name + extra


def _deflate(parts: Iterable[bytes]) -> Generator[bytes, None, tuple[int, int, int]]:
    """Yield full blocks and a shorter last one. Return the checksum, and the sizes with and without block headers."""
    crc = size = 0
    pending = bytearray()
    for part in parts:
        crc, size = zlib.crc32(part, crc), size + len(part)
        pending += part
        whole = len(pending) - len(pending) % _BLOCK_BYTES
        if whole:
            yield b"".join(_block(pending[at : at + _BLOCK_BYTES]) for at in range(0, whole, _BLOCK_BYTES))
            del pending[:whole]
    yield _block(pending)
    return crc, _packed_size(size), size


def _block(data: bytearray) -> bytes:
    return _BLOCK.pack(len(data) < _BLOCK_BYTES, len(data), len(data) ^ 0xFFFF) + data


def _shared_fields(version: int, entry: ZipEntry) -> bytes:
    modified = entry.modified
    date = max(0, modified.tm_year - 1980) << 9 | modified.tm_mon << 5 | modified.tm_mday
    clock = modified.tm_hour << 11 | modified.tm_min << 5 | modified.tm_sec // 2
    return struct.pack("<5H", version, _FLAGS, zlib.DEFLATED, clock, date)


def _central_header(entry: ZipEntry, crc: int, numbers: Sequence[int]) -> bytes:
    """Return an entry of the directory. `numbers` are its size, its packed size and its offset."""
    wide = [number for number in numbers if number >= _IN_ZIP64]
    extra = struct.pack(f"<2H{len(wide)}Q", 1, 8 * len(wide), *wide) if wide else b""
    size, packed, offset = (min(number, _IN_ZIP64) for number in numbers)
    name, shared = entry.name.encode(), _shared_fields(_ZIP64_VERSION if wide else _VERSION, entry)
    fields = crc, packed, size, len(name), len(extra), 0, 0, 0, _ATTRIBUTES, offset
    return _CENTRAL.pack(b"PK\1\2", _UNIX | _ZIP64_VERSION, shared, *fields) + name + extra


def _end(count: int, size: int, offset: int) -> bytes:
    """Return the records that follow a directory."""
    narrow = min(count, _COUNT_IN_ZIP64)
    end = _END.pack(b"PK\5\6", 0, 0, narrow, narrow, min(size, _IN_ZIP64), min(offset, _IN_ZIP64), 0)
    if count < _COUNT_IN_ZIP64 and max(size, offset) < _IN_ZIP64:
        return end
    wide = struct.pack("<4sQ2H2I4Q", b"PK\6\6", 44, _ZIP64_VERSION, _ZIP64_VERSION, 0, 0, count, count, size, offset)
    return wide + struct.pack("<4sIQI", b"PK\6\7", 0, offset + size, 1) + end
