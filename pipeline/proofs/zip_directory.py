"""Reads the directory of a ZIP file, and refuses a file that archivers could read in different ways.

ZIP libraries each tolerate other damage, so `verify` and the auditor's page (page/zip_directory.mjs) both implement
these rules instead. Source: "Packaging" in docs/internals/formats.md.
"""

import struct
from collections.abc import Iterator
from typing import Final, NamedTuple

from pipeline.proofs.repacked import PackagingCause, PackagingError, damaged

_END: Final = struct.Struct("<10xHII2x")
_END_64: Final = struct.Struct("<4s28xQQQ4s16x")
"""The ZIP64 end record with the locator after it."""
_CENTRAL: Final = struct.Struct("<4s4xHH4xIIIHHH8xI")
_LOCAL: Final = struct.Struct("<4s2xHH4xIIIHH")
_STORED, _DEFLATED = 0, 8
_ENCRYPTED, _SIZES_FOLLOW = 1, 8
_SHARED_FLAGS: Final = 0x809
"""The flags of encryption, trailing sizes and UTF-8 names. The two headers may differ in the others."""
_IN_ZIP64: Final = 0xFFFFFFFF
_DESCRIPTOR: Final = 24
"""The longest form of the sizes that can follow a member's data. It is too short to hide another member."""


class ZipMember(NamedTuple):
    """A member of a ZIP file. Its header is at `offset`, and its packed data reaches from `start` to `stop`."""

    offset: int
    start: int
    stop: int
    name: str
    is_deflated: bool
    crc: int
    size: int


def zip_members(data: memoryview) -> list[ZipMember]:
    """Return the files in a ZIP file, whose content is not checked yet. Raises PackagingError."""
    try:
        count, start, stop = _find_directory(data)
        members = sorted(_read_directory(data[start:stop], data))
    except (struct.error, OverflowError):
        raise damaged("ZIP file") from None
    _ensure(count in {len(members), len(members) & 0xFFFF})
    at = 0
    for member in members:
        _ensure(0 <= member.offset - at <= _DESCRIPTOR)
        at = member.stop
    _ensure(0 <= start - at <= _DESCRIPTOR)
    return [member for member in members if not member.name.endswith(("/", "\\"))]


def _ensure(condition: bool) -> None:
    if not condition:
        raise damaged("ZIP file")


def _find_directory(data: memoryview) -> tuple[int, int, int]:
    """Return the number of members, and the offsets at which the directory starts and stops."""
    tail = max(0, len(data) - _END.size - 0xFFFF)
    stop = tail + bytes(data[tail:]).rfind(b"PK\5\6")
    _ensure(stop >= tail)
    count, size, start = _END.unpack_from(data, stop)
    if stop >= _END_64.size:
        magic, *wide, locator = _END_64.unpack_from(data, stop - _END_64.size)
        if (magic, locator) == (b"PK\6\6", b"PK\6\7"):
            count, size, start = wide
            stop -= _END_64.size
    _ensure(start + size == stop)
    return count, start, stop


def _read_directory(directory: memoryview, data: memoryview) -> Iterator[ZipMember]:
    at = 0
    while at < len(directory):
        magic, flags, method, crc, packed, size, *lengths, offset = _CENTRAL.unpack_from(directory, at)
        name_at = at + _CENTRAL.size
        extra_at = name_at + lengths[0]
        at = name_at + sum(lengths)
        name = bytes(directory[name_at:extra_at])
        _ensure(magic == b"PK\1\2" and at <= len(directory) and 0 not in name)
        if flags & _ENCRYPTED:
            raise PackagingError("the ZIP file has a password: unpack it first", PackagingCause.PACKED)
        size, packed, offset = _widen([size, packed, offset], directory[extra_at : extra_at + lengths[1]])

        magic, own_flags, own_method, own_crc, own_packed, own_size, *lengths = _LOCAL.unpack_from(data, offset)
        name_at = offset + _LOCAL.size
        _ensure(magic == b"PK\3\4" and data[name_at : name_at + lengths[0]] == name)
        _ensure(method == own_method and method in {_STORED, _DEFLATED} and not (flags ^ own_flags) & _SHARED_FLAGS)
        if not flags & _SIZES_FOLLOW:
            _ensure(own_crc == crc and own_packed in {packed, _IN_ZIP64} and own_size in {size, _IN_ZIP64})
        start = name_at + sum(lengths)
        yield ZipMember(offset, start, start + packed, _text(name), method == _DEFLATED and packed > 0, crc, size)


def _widen(numbers: list[int], extra: memoryview) -> Iterator[int]:
    """Yield the numbers, taking those that do not fit 32 bits from the ZIP64 field in `extra`."""
    at = 0
    while _IN_ZIP64 in numbers:
        kind, length = struct.unpack_from("<HH", extra, at)
        at += 4
        if kind == 1:
            break
        at += length
    for number in numbers:
        if number == _IN_ZIP64:
            yield struct.unpack_from("<Q", extra, at)[0]
            at += 8
        else:
            yield number


def _text(name: bytes) -> str:
    """Decode a name. One that is not UTF-8 is in an unknown code page, and only has to stay distinct."""
    try:
        return name.decode()
    except UnicodeDecodeError:
        return name.decode("latin-1")
