"""Bundles whose files were extracted and packed again: reading any tar archive, and restoring the bundle's encoding.

Only the container is rebuilt. The files keep their bytes, and the verifier checks them as usual. The auditor's page
(page/repacked.mjs) implements the same rules. Source: POSIX.1-2008 pax (ustar and extended headers); GNU tar's long
names.
"""

import re
from collections.abc import Iterable, Iterator, Mapping
from enum import Enum, auto
from typing import Final

from consensus.encoding import MalformedError
from consensus.errors import LucidError
from pipeline.proofs.archive import (
    FORWARDED,
    OPTIONAL_FILES,
    RECORDS,
    VERSION_NAME,
    Entry,
    end,
    entries,
    header,
    padding,
)
from pipeline.proofs.mapped_files import release_behind

EXTENDED_HEADER_BYTES_MAX: Final = 1 << 20

_BLOCK: Final = 512
_NAMED: Final = (VERSION_NAME, *RECORDS, *OPTIONAL_FILES, FORWARDED)
_STREAMS: Final = ("video", "audit", "sound")
_CHUNK: Final = re.compile(r"chunks/(video|audit|sound)-[0-9]{8}\.sealed")
_LITTER: Final = re.compile(r"(^|/)(__MACOSX/|\._[^/]*\Z|(\.DS_Store|Thumbs\.db|desktop\.ini)\Z)")
"""The files that file managers add to an archive without being asked."""
_CHECKSUM: Final = re.compile(rb"([0-7]{6})(?:\0 | \0)|([0-7]{7})\0")
_SIZE: Final = re.compile(rb" *([0-7]+)[ \0]*")
_PAX_RECORD: Final = re.compile(rb"([0-9]{1,9}) ([^=]+)=")


class PackagingCause(Enum):
    """The kind of a packaging problem, which determines the remedy."""

    DAMAGED = auto()
    PACKED = auto()
    """A person can take the proof out of the file."""
    NO_PROOF = auto()
    NEWER = auto()


class PackagingError(LucidError):
    """A file cannot be unpacked to exactly one bundle. This says nothing about the bundle's content."""

    def __init__(self, problem: str, cause: PackagingCause = PackagingCause.DAMAGED) -> None:
        super().__init__(problem)
        self.cause = cause


def damaged(container: str) -> PackagingError:
    """Return the error for a container that cannot be read."""
    return PackagingError(
        f"the {container} is incomplete, damaged or of an unsupported kind: ask for a new copy, or unpack it yourself"
    )


def is_tar_header(block: bytes) -> bool:
    """Return whether 512 bytes have the checksum of a tar header."""
    match = _CHECKSUM.fullmatch(block[148:156])
    total = sum(block[:148]) + 8 * ord(" ") + sum(block[156:])
    return len(block) == _BLOCK and match is not None and int(match[1] or match[2], 8) == total


def tar_files(archive: memoryview) -> Iterator[Entry]:
    """Yield the regular files of a tar archive. Raises PackagingError for links, sparse files and any damage."""
    at = 0
    long_name = None
    while any(block := bytes(archive[at : at + _BLOCK])):
        if not is_tar_header(block) or (digits := _SIZE.fullmatch(block[124:136])) is None:
            raise damaged("tar archive")
        start = at + _BLOCK
        stop = start + int(digits[1], 8)
        at = stop + -stop % _BLOCK
        if at > len(archive) or any(archive[stop:at]):
            raise damaged("tar archive")
        release_behind(archive, start - _BLOCK, at)
        data, kind = archive[start:stop], block[156:157]
        if kind in {b"0", b"\0"}:
            prefix = _text(block[345:500]) if block[257:263] == b"ustar\0" else ""
            yield Entry(long_name or f"{prefix}/{_text(block[:100])}", data)
            long_name = None
        elif kind == b"5" and not data:  # a directory
            long_name = None
        elif len(data) > EXTENDED_HEADER_BYTES_MAX:
            raise damaged("tar archive")
        elif kind == b"L":
            long_name = _text(bytes(data))
        elif kind == b"x":
            long_name = _pax_path(bytes(data))
        elif kind != b"g" or _pax_path(bytes(data)) is not None:
            raise damaged("tar archive")
    rest = archive[at:]
    if len(rest) < len(end()) or len(rest) % _BLOCK or re.search(rb"[^\0]", rest):
        raise damaged("tar archive")


def _text(field: bytes) -> str:
    return field.partition(b"\0")[0].decode(errors="replace")


def _pax_path(data: bytes) -> str | None:
    """Return the path in an extended header. Keywords that would change a file's content are refused."""
    path = None
    at = 0
    while at < len(data):
        match = _PAX_RECORD.match(data, at)
        if match is None or match[2] == b"size" or match[2].startswith(b"GNU.sparse"):
            raise damaged("tar archive")
        at += int(match[1])
        if not match.end() < at <= len(data):
            raise damaged("tar archive")
        if match[2] == b"path":
            path = _text(data[match.end() : at - 1])
    return path


def by_name(files: Iterable[Entry]) -> dict[str, memoryview]:
    """Index an archive's files by their normalised paths. Raises PackagingError if a path occurs twice."""
    members = dict[str, memoryview]()
    for file in files:
        name = "/".join([part for part in re.split(r"[/\\]", file.name) if part not in {"", "."}])
        if name in members:
            raise PackagingError(
                f'the archive contains "{name}" twice, so it is unclear which one counts: ask for the original file'
            )
        if not _LITTER.search(name):
            members[name] = file.data
    return members


def bundle_files(files: Mapping[str, memoryview]) -> list[Entry] | None:
    """Return the files of an extracted bundle in their proper order, or None if there is no such bundle.

    Raises PackagingError if there are other files too, which could be mistaken for verified ones.
    """
    version = next((name for name in files if name.rpartition("/")[2] == VERSION_NAME), None)
    if version is None:
        return None
    folder = version.removesuffix(VERSION_NAME)
    ranked = dict[tuple[int, str], Entry]()
    for path, data in files.items():
        name = path[len(folder) :] if path.startswith(folder) else ""
        if name in _NAMED:
            ranked[_NAMED.index(name), name] = Entry(name, data)
        elif chunk := _CHUNK.fullmatch(name):
            ranked[len(_NAMED) + _STREAMS.index(chunk[1]), name] = Entry(name, data)
        else:
            raise PackagingError(
                f'the archive mixes the files of a bundle with "{path}": remove that file, or ask for the original',
                PackagingCause.PACKED,
            )
    return [ranked[rank] for rank in sorted(ranked)]


def is_encoded_as(archive: memoryview, files: list[Entry]) -> bool:
    """Return whether an archive already is the bundle of these files, which were read from it."""
    try:
        return [entry.name for entry in entries(archive)] == [file.name for file in files]
    except MalformedError:
        return False


def encode_bundle(files: Iterable[Entry]) -> Iterator[bytes | memoryview]:
    """Yield the parts of the bundle that consists of these files."""
    for file in files:
        yield from (header(file.name, len(file.data)), file.data, padding(len(file.data)))
    yield end()
