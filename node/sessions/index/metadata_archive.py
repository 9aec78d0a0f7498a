"""The metadata archive: a session's records as one sealed file, so that they survive a disk loss like the chunks.

    archive = 01 ‖ nonce 24 ‖ XChaCha20-Poly1305(key, nonce, Dossier, ad = label ‖ session)

It is placed on storage nodes like a chunk, and the owner's session index points to it. With the archive and the keys, a
new machine has all records of the session and can verify and play it. The nonce is a keyed hash of the content, as for
chunks.

The archive of a session of several weeks exceeds the size limit of a replica, and is stored in parts:

    part   = 03 ‖ a slice of the sealed archive
    index  = 02 ‖ sealed DossierParts, under the archive's key

The index takes the place of the archive: the session's pointer leads to it.
"""

from dataclasses import dataclass
from typing import Annotated, ClassVar, Final

from blake3 import blake3

from consensus.encoding import MalformedError
from consensus.ids import Digest, SessionId
from consensus.records import Most, pack, unpack
from node.sessions.index.catalog_rows import CATALOG
from node.sessions.records import Row, SessionRecords
from node.sessions.replicas.placement import Placement
from node.sessions.summaries import build_summary
from node.store import ABSENT, Put, Store
from pipeline.proofs.manifest import Manifest, Signed, open_opening, order
from pipeline.sealing.seal import ChunkAuthenticationError, RecordKey

LABEL: Final = b"lucid/dossier/v1"
PARTS_LABEL: Final = b"lucid/dossier-parts/v1"
BYTES_MAX: Final = 1 << 25
"""The size limit of one file; a larger archive is stored in parts."""
_VERSION: Final = b"\x01"
_INDEX = b"\x02"
_PART = b"\x03"


@dataclass(frozen=True, slots=True)
class Dossier:
    """The contents of a metadata archive: everything that is stored for a closed session except its chunks."""

    VERSION: ClassVar = 1
    opening: Annotated[bytes, Most(1 << 20)]
    manifest: Annotated[bytes, Most(1 << 24)]
    rows: Annotated[tuple[Row, ...], Most(1 << 20)]
    heads: Annotated[tuple[Signed, ...], Most(1 << 24)]
    placements: Annotated[tuple[Placement, ...], Most(1 << 20)]
    """The placements of its chunks. A replica is requested from a storage node by its root."""


def seal(kept: SessionRecords, placements: tuple[Placement, ...], session: SessionId, secret: bytes) -> bytes:
    """Return the sealed metadata archive of a closed session. Raises ValueError if the session is open."""
    if kept.manifest_bytes is None:
        raise ValueError("an open session has no metadata archive yet")
    plain = pack(Dossier(kept.opening_bytes, kept.manifest_bytes, kept.rows, kept.heads, placements))
    return _VERSION + RecordKey.derive(session, secret, LABEL).seal(plain, LABEL + session)


def unseal(data: bytes, session: SessionId, secret: bytes) -> Dossier:
    """Decrypt a metadata archive. Raises MalformedError if it is invalid, modified, or belongs to another session."""
    if data[:1] != _VERSION:
        raise MalformedError("not a metadata archive of a supported version")
    if len(data) < len(_VERSION) + RecordKey.OVERHEAD:
        raise MalformedError("the metadata archive is truncated")
    return unpack(Dossier, _decrypt(data[len(_VERSION) :], LABEL, session, secret))


def _decrypt(sealed: bytes, label: bytes, session: SessionId, secret: bytes) -> bytes:
    try:
        return RecordKey.derive(session, secret, LABEL).open(sealed, label + session)
    except ChunkAuthenticationError:
        raise MalformedError("the metadata archive was modified, or belongs to another session") from None


def rows(dossier: Dossier, session: SessionId) -> list[Put]:
    """Return the rows that add the session's records to a store in one commit. The session must not exist there yet."""
    changes = [
        Put("sessions", (session,), dossier.opening, ABSENT),
        Put("manifests", (session,), dossier.manifest, ABSENT),
    ]
    for row in dossier.rows:
        changes.append(Put("chunks", (session, int(row.chunk.stream), row.chunk.index), pack(row), ABSENT))
        changes.append(Put("files", (row.chunk.file,), b""))
    changes += [Put("heads", (session, number), pack(head), ABSENT) for number, head in enumerate(dossier.heads)]
    opening = open_opening(unpack(Signed, dossier.opening))
    manifest = unpack(Manifest, unpack(Signed, dossier.manifest).body)
    changes.append(build_summary(opening, manifest, order([row.chunk for row in dossier.rows])).row())
    return changes + [Put("placements", (placement.chunk,), pack(placement)) for placement in dossier.placements]


def name(data: bytes) -> Digest:
    """Return the name of a sealed metadata archive: its BLAKE3, as for a chunk."""
    return Digest(blake3(data).digest())


@dataclass(frozen=True, slots=True)
class DossierParts:
    """The replication records of the parts of a metadata archive, in order."""

    VERSION: ClassVar = 1
    parts: Annotated[tuple[Placement, ...], Most(1 << 12)]


def split(sealed: bytes) -> list[bytes]:
    """Return the parts of a sealed metadata archive; none if it fits into one file."""
    size = BYTES_MAX // 2
    return [_PART + sealed[at : at + size] for at in range(0, len(sealed), size)] if len(sealed) > 2 * size else []


def join(parts: list[bytes]) -> bytes:
    """Return the sealed metadata archive that the parts were cut from."""
    return b"".join(part[len(_PART) :] for part in parts)


def seal_index(parts: tuple[Placement, ...], session: SessionId, secret: bytes) -> bytes:
    """Return the file that lists the parts."""
    return _INDEX + RecordKey.derive(session, secret, LABEL).seal(pack(DossierParts(parts)), PARTS_LABEL + session)


def open_index(data: bytes, session: SessionId, secret: bytes) -> tuple[Placement, ...]:
    """Return the parts that a file lists; none if it is a whole metadata archive. Raises MalformedError."""
    if not data.startswith(_INDEX) or len(data) < len(_INDEX) + RecordKey.OVERHEAD:
        return ()
    return unpack(DossierParts, _decrypt(data[len(_INDEX) :], PARTS_LABEL, session, secret)).parts


def parts_rows(index: Digest, parts: tuple[Placement, ...]) -> list[Put]:
    """Return the row that records the parts of a metadata archive, if it has any."""
    return [Put(CATALOG, ("parts", index), b"".join(part.chunk for part in parts))] if parts else []


def files_of(store: Store, filed: Digest) -> list[Digest]:
    """Return the files of a published metadata archive: itself, then its parts."""
    names = store.peek(CATALOG, ("parts", filed)) or b""
    return [filed, *(Digest(names[at : at + 32]) for at in range(0, len(names), 32))]
