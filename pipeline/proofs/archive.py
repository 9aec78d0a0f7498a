"""The container of a proof bundle: a plain ustar archive with exactly one valid encoding.

    lucid-bundle      the layout version, as one line: 1; 2 if there are anchors; 3 if there are other optional
                      files, followed by one line with the name of each optional file; 4, followed by the same lines,
                      for an excerpt (pipeline.excerpts.container)
    opening.cbor  heads.cbor  listing.cbor  proofs.cbor  manifest.cbor  manifest.json
    anchors.cbor      optional: evidence from the network's chain, opaque to this package
    deletion.cbor     optional: when and why the chunks were deleted (pipeline.proofs.deletion)
    handover.cbor     optional: who can play the session besides its owner (pipeline.proofs.handover_record)
    timestamps.cbor   optional: RFC 3161 tokens for the signed records (pipeline.proofs.timestamps)
    handover-for-lucid-0.8.0.cbor       in place of handover.cbor, from a node that is not the signer
    chunks/video-00000000.sealed …      only with --with-chunks

Any `tar xf` can extract it. Each header depends only on name and size, padding is zeros, and two zero blocks end the
file, so any other byte is a modification. Source: POSIX.1-1988 ustar.
"""

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from consensus.encoding import MalformedError
from pipeline.proofs.manifest import Chunk
from pipeline.proofs.mapped_files import release_behind

VERSION_NAME: Final = "lucid-bundle"
VERSION: Final = b"1\n"
VERSION_ANCHORED: Final = b"2\n"
CHUNKS: Final = "chunks/"
RECORDS: Final = ("opening.cbor", "heads.cbor", "listing.cbor", "proofs.cbor", "manifest.cbor", "manifest.json")
ANCHORS: Final = "anchors.cbor"
DELETION: Final = "deletion.cbor"
HANDOVER: Final = "handover.cbor"
TIMESTAMPS: Final = "timestamps.cbor"
OPTIONAL_FILES: Final = (ANCHORS, DELETION, HANDOVER, TIMESTAMPS)
"""The optional files that may follow the records, in this order."""
FORWARDED: Final = "handover-for-lucid-0.8.0.cbor"
"""A forwarded handover. It follows the optional files, and the version file does not declare it.

Up to 0.7.0, verifiers call an unknown layout NOT VALID. They call a bundle with an unknown file NOT CHECKED instead,
and print that file's name. Their independent checker does the same only for an unknown header, so its mode differs.
"""
VERSION_READ: Final = 200
"""How much of a version file is read. Every known one is shorter."""
_VERSION_LISTED: Final = "3\n"
_VERSION_EXCERPT: Final = "4\n"
_LATEST_LAYOUT: Final = 4
_BLOCK: Final = 512
_END: Final = bytes(2 * _BLOCK)


def layout(added: Sequence[str]) -> bytes:
    """Return the content of `lucid-bundle`, the version file that declares a bundle's optional files."""
    plain = {(): VERSION, (ANCHORS,): VERSION_ANCHORED}
    return plain.get(tuple(added)) or (_VERSION_LISTED + "".join([f"{name}\n" for name in added])).encode()


def optional_files(version: bytes) -> tuple[str, ...] | None:
    """Return the optional files that a bundle's version file declares, or None for an unknown version."""
    lines = version.decode("ascii", "replace").split("\n")
    added = (ANCHORS,) if version == VERSION_ANCHORED else tuple(name for name in OPTIONAL_FILES if name in lines)
    return added if layout(added) == version else None


def excerpt_layout(added: Sequence[str]) -> bytes:
    """Return the content of an excerpt's version file."""
    return (_VERSION_EXCERPT + "".join([f"{name}\n" for name in added])).encode()


def excerpt_files(version: bytes) -> tuple[str, ...] | None:
    """Return the optional files that an excerpt's version file declares, or None if it is not an excerpt's."""
    added = tuple(name for name in (ANCHORS, HANDOVER, TIMESTAMPS) if name.encode() in version)
    return added if HANDOVER in added and excerpt_layout(added) == version else None


def is_newer_layout(version: bytes) -> bool:
    """Return whether a version file starts with the number of a layout that a later release has introduced."""
    number = re.match(rb"([1-9][0-9]*)\n", version)
    return number is not None and int(number[1]) > _LATEST_LAYOUT


def chunk_name(chunk: Chunk) -> str:
    """Return the path of a chunk inside a bundle."""
    return f"{CHUNKS}{chunk.stream.name.lower()}-{chunk.index:08d}.sealed"


def header(name: str, size: int) -> bytes:
    """Return the 512-byte ustar header of a file, with a fixed mode and no owner or timestamp."""
    mode = b"0000600\0" if name == FORWARDED else b"0000644\0"
    fields = (
        name.encode().ljust(100, b"\0"),
        mode + b"0000000\0" * 2,
        b"%011o\0" % size,
        b"%011o\0" % 0,
        b" " * 8,
        b"0" + bytes(100),
        b"ustar\x0000",
        bytes(64) + b"0000000\0" * 2 + bytes(155 + 12),
    )
    raw = b"".join(fields)
    return raw[:148] + b"%06o\0 " % sum(raw) + raw[156:]


def padding(size: int) -> bytes:
    """Return the zeros between the end of a file and the next header."""
    return bytes(-size % _BLOCK)


def end() -> bytes:
    """Return the end-of-archive marker."""
    return _END


@dataclass(frozen=True, slots=True)
class Entry:
    """A file in an archive."""

    name: str
    data: memoryview


def entries(archive: memoryview) -> Iterator[Entry]:
    """Yield the files of an archive in order. Raises MalformedError at the first non-canonical byte."""
    at = 0
    while at + _BLOCK <= len(archive) and archive[at] != 0:
        name, size = _name_and_size(bytes(archive[at : at + _BLOCK]), at)
        start = at + _BLOCK
        stop = at + _BLOCK + size
        at = stop + len(padding(size))
        if at > len(archive):
            raise MalformedError(
                f"the bundle is truncated inside {name}: only {len(archive) - start} of {size} bytes are present"
            )
        yield Entry(name, archive[start:stop])
        if archive[stop:at] != padding(size):
            raise MalformedError(f"the padding after {name} was changed")
        release_behind(archive, start - _BLOCK, at)
    if archive[at:] != _END:
        raise MalformedError(f"the bundle has no valid end marker at byte {at}: it was truncated, extended or changed")


def _name_and_size(block: bytes, at: int) -> tuple[str, int]:
    try:
        name = block[:100].rstrip(b"\0").decode("ascii")
        size = int(block[124:135].decode("ascii"), 8)
    except ValueError:
        raise MalformedError(f"the entry at byte {at} was changed") from None
    if size < 0 or block != header(name, size):
        raise MalformedError(f"the entry at byte {at} ({name!r}) was changed")
    return name, size
