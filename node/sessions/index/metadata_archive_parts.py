"""Metadata archives in parts. The archive of a session of several weeks exceeds the size limit of a replica.

    part   = 03 ‖ a slice of the sealed archive
    index  = 02 ‖ sealed DossierParts, under the archive's key

The index takes the place of the archive: the session's pointer leads to it.
"""

from dataclasses import dataclass
from typing import Annotated, ClassVar, Final

from consensus.encoding import MalformedError
from consensus.ids import Digest, SessionId
from consensus.records import Most, pack, unpack
from node.sessions.index import metadata_archive
from node.sessions.index.catalog_rows import CATALOG
from node.sessions.replicas.placement import Placement
from node.store import Put, Store
from pipeline.sealing.seal import ChunkAuthenticationError, RecordKey

_INDEX = b"\x02"
_PART = b"\x03"


@dataclass(frozen=True, slots=True)
class DossierParts:
    """The replication records of the parts of a metadata archive, in order."""

    VERSION: ClassVar = 1
    parts: Annotated[tuple[Placement, ...], Most(1 << 12)]


PARTS_LABEL: Final = b"lucid/dossier-parts/v1"


def split(sealed: bytes) -> list[bytes]:
    """Return the parts of a sealed metadata archive; none if it fits into one file."""
    size = metadata_archive.BYTES_MAX // 2
    return [_PART + sealed[at : at + size] for at in range(0, len(sealed), size)] if len(sealed) > 2 * size else []


def join(parts: list[bytes]) -> bytes:
    """Return the sealed metadata archive that the parts were cut from."""
    return b"".join(part[len(_PART) :] for part in parts)


def seal_index(parts: tuple[Placement, ...], session: SessionId, secret: bytes) -> bytes:
    """Return the file that lists the parts."""
    return _INDEX + RecordKey.derive(session, secret, metadata_archive.LABEL).seal(
        pack(DossierParts(parts)), PARTS_LABEL + session
    )


def open_index(data: bytes, session: SessionId, secret: bytes) -> tuple[Placement, ...]:
    """Return the parts that a file lists; none if it is a whole metadata archive. Raises MalformedError."""
    if not data.startswith(_INDEX) or len(data) < len(_INDEX) + RecordKey.OVERHEAD:
        return ()
    try:
        plain = RecordKey.derive(session, secret, metadata_archive.LABEL).open(
            data[len(_INDEX) :], PARTS_LABEL + session
        )
    except ChunkAuthenticationError:
        raise MalformedError("the metadata archive was modified, or belongs to another session") from None
    return unpack(DossierParts, plain).parts


def parts_rows(index: Digest, parts: tuple[Placement, ...]) -> list[Put]:
    """Return the row that records the parts of a metadata archive, if it has any."""
    return [Put(CATALOG, ("parts", index), b"".join(part.chunk for part in parts))] if parts else []


def files_of(store: Store, filed: Digest) -> list[Digest]:
    """Return the files of a published metadata archive: itself, then its parts."""
    names = store.peek(CATALOG, ("parts", filed)) or b""
    return [filed, *(Digest(names[at : at + 32]) for at in range(0, len(names), 32))]
