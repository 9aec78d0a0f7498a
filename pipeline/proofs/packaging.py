"""Unpacks a proof bundle from whatever it was sent in: a ZIP file, gzip, another tar archive or its own web page.

Packaging is not signed, so a problem with it is never a verdict on the recording. Unpacked data goes to unnamed
temporary files; it is still encrypted. The auditor's page (page/packaging.mjs) implements the same rules with the same
messages. Source: "Packaging" in docs/formats.md.
"""

import binascii
import html
import io
import mmap
import re
import struct
import tempfile
import zipfile
import zlib
from base64 import b64decode
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any, Final

from pipeline.proofs import repacked
from pipeline.proofs.archive import VERSION_NAME, Entry, header, optional_files

LAYERS_MAX: Final = 4
GROWTH_MAX: Final = 2
"""How many times the size of the file one layer may unpack to, plus SLACK_BYTES. Encrypted chunks do not compress."""
SLACK_BYTES: Final = 64_000_000
"""The allowance for a bundle's records, which do compress."""
PAGE_BYTES: Final = 100_000_000
"""How much of a page is searched. It is enough for the largest embedded bundle in base64."""

_BLOCK: Final = 512
_PIECE: Final = 1 << 20
_LOCAL_HEADER: Final = struct.Struct("<6xHH4xIII")
_SIZES_FOLLOW: Final = 8
_SHARED_FLAGS: Final = 0x809
"""The flags of encryption, trailing sizes and UTF-8 names. The two headers may differ in the others."""
_SIZE_IN_ZIP64: Final = 0xFFFFFFFF
_DOCTYPE: Final = re.compile(rb"(?:\xef\xbb\xbf)?<!doctype html>", re.IGNORECASE)
EMBEDDED_MARK: Final = b'<template id="carried">'
BESIDE_MARK: Final = b'<template id="beside">'
_EMBEDDED: Final = re.compile(EMBEDDED_MARK + rb"([^<]*)(<?)")
_BESIDE: Final = re.compile(BESIDE_MARK + rb"([^<]+)<")
_UNSUPPORTED: Final = {
    b"\xfd7zXZ\0": "xz",
    b"BZh": "bzip2",
    b"\x28\xb5\x2f\xfd": "zstd",
    b"7z\xbc\xaf": "7-Zip",
    b"Rar!": "RAR",
}
EMPTY_PAGE: Final = "it is a verification page that contains no proof bundle: use the tar file that came with it"


@dataclass(frozen=True, slots=True)
class Unpacked:
    """The result of unpacking a file."""

    data: memoryview
    """The bundle, unverified. A file that is no known container is passed on as it is."""
    layers: tuple[str, ...] = ()
    """The containers that were removed, from the outside: "zip", "gzip", "tar" or "page"."""
    problem: str | None = None
    """Why the file cannot be unpacked. If so, `data` is empty."""


def unpack_bundle(file: memoryview) -> Unpacked:
    """Remove a bundle's packaging. Raises OSError if a temporary file cannot be written."""
    layers = list[str]()
    data = file
    most = SLACK_BYTES + GROWTH_MAX * len(file)
    try:
        while (kind := _kind_of(data)) is not None and (inner := _unwrap(kind, data, most)) is not None:
            if len(layers) == LAYERS_MAX:
                problem = f"it is packed more than {LAYERS_MAX} times: unpack it yourself"
                return Unpacked(memoryview(b""), tuple(layers), problem)
            layers.append(kind)
            data = inner
    except repacked.PackagingError as error:
        return Unpacked(memoryview(b""), tuple(layers), str(error))
    return Unpacked(data, tuple(layers))


def name_beside(page: memoryview) -> str | None:
    """Return the name of the bundle that was written beside a page, if the page states one."""
    match = _BESIDE.search(page, 0, PAGE_BYTES)
    return None if match is None else html.unescape(bytes(match[1]).decode(errors="replace"))


def _kind_of(data: memoryview) -> str | None:
    start = bytes(data[:_BLOCK])
    if repacked.is_tar_header(start):
        return "tar"
    if start.startswith(b"\x1f\x8b\x08"):
        return "gzip"
    if start.startswith(b"PK\3\4"):
        return "zip"
    if _DOCTYPE.match(start) and _EMBEDDED.search(data, 0, PAGE_BYTES):
        return "page"
    return next((name for magic, name in _UNSUPPORTED.items() if start.startswith(magic)), None)


def _unwrap(kind: str, data: memoryview, most: int) -> memoryview | None:
    """Return the content of one container, or None if `data` is a bundle as Lucid writes it."""
    match kind:
        case "tar":
            return _from_tar(data, most)
        case "gzip":
            return _spool(_gunzip(data), most)
        case "zip":
            files = repacked.by_name(_zip_files(data, most))
            extracted = repacked.bundle_files(files)
            return _only_bundle(files) if extracted is None else _spool(repacked.encode_bundle(extracted), most)
        case "page":
            return _from_page(data)
        case _:
            raise repacked.PackagingError(f"it is packed with {kind}: unpack it first")


def _from_tar(data: memoryview, most: int) -> memoryview | None:
    try:
        listed = list(repacked.tar_files(data))
    except repacked.PackagingError:
        if _starts_as_bundle(data):
            return None  # nobody repacked it, so the verifier reports where it is damaged
        raise
    if _starts_as_bundle(data) and optional_files(bytes(listed[0].data)) is None:
        return None  # the verifier reports the unknown layout
    files = repacked.by_name(listed)
    extracted = repacked.bundle_files(files)
    if extracted is None:
        return _only_bundle(files)
    return None if repacked.is_encoded_as(data, extracted) else _spool(repacked.encode_bundle(extracted), most)


def _starts_as_bundle(data: memoryview) -> bool:
    size = bytes(data[124:135])
    return re.fullmatch(rb"[0-7]{11}", size) is not None and data[:_BLOCK] == header(VERSION_NAME, int(size, 8))


def _only_bundle(files: Mapping[str, memoryview]) -> memoryview:
    """Return the one file that holds a bundle. Other archives count only as a last resort: a letter may be one."""
    kinds = [(_kind_of(data), data) for data in files.values()]
    bundles = [data for kind, data in kinds if _starts_as_bundle(data) or (kind == "page" and _embedded(data)[0])]
    bundles = bundles or [data for kind, data in kinds if kind not in {None, "page"}]
    if not bundles:
        raise repacked.PackagingError("the archive contains no proof bundle: unpack it, and check its files one by one")
    if len(bundles) > 1:
        raise repacked.PackagingError(
            "the archive contains several bundles or archives: unpack it, and check them one by one"
        )
    return bundles[0]


def _embedded(page: memoryview) -> tuple[bytes, bool]:
    """Return the base64 text in a page, and whether its end is there."""
    match = _EMBEDDED.search(page, 0, PAGE_BYTES)
    assert match is not None
    return bytes(match[1]).translate(None, b" \t\r\n"), bool(match[2])


def _from_page(page: memoryview) -> memoryview:
    text, is_whole = _embedded(page)
    if not is_whole or len(text) % 4:
        raise repacked.damaged("web page")
    if not text:
        raise repacked.PackagingError(EMPTY_PAGE)
    try:
        return memoryview(b64decode(text, validate=True))
    except binascii.Error:
        raise repacked.damaged("web page") from None


def _gunzip(data: memoryview) -> Iterator[bytes]:
    inflater = zlib.decompressobj(wbits=31)
    try:
        for at in range(0, len(data), _PIECE):
            pending = bytes(data[at : at + _PIECE])
            while pending:
                yield inflater.decompress(pending, _PIECE)
                if inflater.unused_data:
                    raise repacked.damaged("gzip file")
                pending = inflater.unconsumed_tail
        yield inflater.flush()
    except zlib.error:
        raise repacked.damaged("gzip file") from None
    if not inflater.eof:
        raise repacked.damaged("gzip file")


def _zip_files(data: memoryview, most: int) -> Iterator[Entry]:
    def pieces() -> Iterator[bytes]:
        for member in members:
            with archive.open(member) as file:
                while piece := file.read(_PIECE):
                    yield piece

    try:
        with zipfile.ZipFile(_ViewFile(data)) as archive:
            members = [member for member in archive.infolist() if not member.filename.endswith(("/", "\\"))]
            if any(member.flag_bits & 1 for member in members):
                raise repacked.PackagingError("the ZIP file has a password: unpack it first")
            if not all(_is_readable(member, data) for member in members):
                raise repacked.damaged("ZIP file")
            if (total := sum(member.file_size for member in members)) > most:
                raise _too_large()
            content = _spool(pieces(), most)
    except (zipfile.BadZipFile, zlib.error, EOFError, NotImplementedError, ValueError, struct.error):
        raise repacked.damaged("ZIP file") from None
    if len(content) != total:
        raise repacked.damaged("ZIP file")
    at = 0
    for member in members:
        yield Entry(member.filename, content[at : at + member.file_size])
        at += member.file_size


def _is_readable(member: zipfile.ZipInfo, data: memoryview) -> bool:
    """Return whether a member is stored or deflated, and its two headers agree. Archivers trust different ones."""
    flags, method, crc, packed, size = _LOCAL_HEADER.unpack_from(data, member.header_offset)
    has_same_sizes = packed in {member.compress_size, _SIZE_IN_ZIP64} and size in {member.file_size, _SIZE_IN_ZIP64}
    has_same_content = bool(flags & _SIZES_FOLLOW) or (crc == member.CRC and has_same_sizes)
    is_supported = method == member.compress_type and method in {zipfile.ZIP_STORED, zipfile.ZIP_DEFLATED}
    return is_supported and has_same_content and not (flags ^ member.flag_bits) & _SHARED_FLAGS


def _too_large() -> repacked.PackagingError:
    return repacked.PackagingError("it unpacks to far more data than a bundle of its size: ask for the original file")


def _spool(parts: Iterable[bytes | memoryview], most: int) -> memoryview:
    """Write parts to a temporary file and map it. The file disappears with the last reference to the view."""
    with tempfile.TemporaryFile() as file:
        for part in parts:
            if file.tell() + len(part) > most:
                raise _too_large()
            file.write(part)
        file.flush()
        return memoryview(mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) if file.tell() else b"")


class _ViewFile(io.RawIOBase):
    """A seekable file over a view. Unlike BytesIO, it does not copy the view."""

    def __init__(self, view: memoryview) -> None:
        self._view = view
        self._at = 0

    def seekable(self) -> bool:
        return True

    def seek(self, offset: int, whence: int = io.SEEK_SET) -> int:
        self._at = max(0, offset + (0, self._at, len(self._view))[whence])
        return self._at

    def readinto(self, buffer: Any) -> int:
        piece = self._view[self._at : self._at + len(buffer)]
        buffer[: len(piece)] = piece
        self._at += len(piece)
        return len(piece)
