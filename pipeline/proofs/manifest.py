"""The signed records of a session, and their digests.

    Opening ── signed by the identity key before the first frame; certifies the ephemeral key
       └─ Head 0 ─ Head 1 ─ …  every 30 s; signed by the ephemeral key and chained to the previous record
            └─ Manifest        at the end: counts, Merkle root, gaps and incidents; signed by the ephemeral key,
                               or by the identity key if a crash of the recorder destroyed the ephemeral key
    Listing ── one Chunk entry per sealed chunk; bound by the manifest

All records are canonical CBOR. `render` produces human-readable JSON that corresponds exactly to those bytes. Source:
docs/internals/architecture.md.
"""

import json
import re
import struct
from collections.abc import Sequence
from dataclasses import dataclass
from enum import IntEnum
from typing import Annotated, ClassVar, Final, NewType

from consensus import merkle
from consensus.encoding import MalformedError, Value, encode
from consensus.ids import NO_NETWORK, Address, Digest, Millis, Network, NodeId, SessionId
from consensus.records import Between, Most, Size, from_value, pack, to_value, unpack
from consensus.signing import KeyPair, digest, verify
from pipeline.proofs.wording import Published, Wording
from pipeline.stream import Stream

GAPS_MAX: Final = 16_384
"""Maximum number of gaps per stream. A manifest with that many in every stream still fits into a metadata archive."""
CHUNKS_MAX: Final = 1 << 20
_POSITION: Final = struct.Struct(">BQ")
_PATH: Final = re.compile(
    r"""(?<![^\s'"(])/(?=\S)(?:(?:(?!: ).)*/)?.*?(?=['")]?(?:$|[:;,] | (?:is|has|was|cannot) ))""", re.MULTILINE
)
"""An absolute path in an error message. It may contain spaces, so it reaches to the next verb or punctuation."""

Bytes16 = Annotated[bytes, Size(16)]
Bytes32 = Annotated[bytes, Size(32)]
Bytes64 = Annotated[bytes, Size(64)]
Short = Annotated[str, Most(200)]
Long = Annotated[str, Most(1000)]


@dataclass(frozen=True, slots=True)
class Signed:
    """An encoded record and its Ed25519 signature, which is domain-separated by record type."""

    VERSION: ClassVar = 1
    body: bytes
    signature: Bytes64


@dataclass(frozen=True, slots=True)
class Opening:
    """The record that describes a session, signed before its first frame."""

    VERSION: ClassVar = 1
    session: Annotated[SessionId, Size(32)]
    network: Annotated[Network, Size(32)]
    owner: Annotated[Address, Size(20)]
    uuid: Bytes16
    ephemeral: Bytes32
    identity: Annotated[NodeId, Size(32)]
    started: Millis
    policy: Bytes32
    """The hash of the signed control policy, or zeros if there is no policy."""
    streams: Annotated[tuple[Stream, ...], Most(8)]
    codec: Short
    recorder: Short
    device: Bytes32
    chunk_low: int
    chunk_high: int
    chunk_age_ms: int
    key_generation: int
    """The generation of the vault's master key from which the session secret is derived."""


@dataclass(frozen=True, slots=True)
class Tail:
    """The part of an unfinished chunk that is already in the journal: its size and keyed BLAKE3 hash.

    The hash is keyed with the chunk's commitment key.
    """

    VERSION: ClassVar = 1
    stream: Stream
    index: int
    size: int
    digest: Annotated[Digest, Size(32)]


@dataclass(frozen=True, slots=True)
class Head:
    """A signed progress record that commits to all chunks sealed so far. Head 0 follows the opening."""

    VERSION: ClassVar = 1
    session: Annotated[SessionId, Size(32)]
    number: int
    at: Millis
    previous: Annotated[Digest, Size(32)]
    leaves: Annotated[tuple[Annotated[Digest, Size(32)], ...], Most(CHUNKS_MAX)]
    """The leaves of the chunks sealed since the previous head, in the order in which they were sealed."""
    tails: Annotated[tuple[Tail, ...], Most(8)]


@dataclass(frozen=True, slots=True)
class Chunk:
    """The metadata of one sealed chunk, as stored in the session's list of chunks."""

    VERSION: ClassVar = 1
    stream: Stream
    index: int
    file: Annotated[Digest, Size(32)]
    """BLAKE3 of the whole sealed file, including its header. Every store uses it as the chunk's name."""
    commitment: Annotated[Digest, Size(32)]
    segments: Annotated[Digest, Size(32)]
    size: int
    plain: int
    flags: Annotated[int, Between(0, 3)]
    gaps: Annotated[int, Between(0, GAPS_MAX)]
    first: Millis
    last: Millis

    def leaf(self) -> Digest:
        """Return the Merkle leaf: H(00 ‖ stream ‖ index ‖ file ‖ commitment ‖ segments ‖ size)."""
        position = _POSITION.pack(self.stream, self.index)
        return merkle.leaf(position + self.file + self.commitment + self.segments + self.size.to_bytes(8, "big"))

    @property
    def name(self) -> str:
        """The name used in messages and reports, such as "video/3"."""
        return f"{self.stream.name.lower()}/{self.index}"


@dataclass(frozen=True, slots=True)
class Listing:
    """All chunks of a session, ordered by stream and index."""

    VERSION: ClassVar = 1
    chunks: Annotated[tuple[Chunk, ...], Most(CHUNKS_MAX)]


@dataclass(frozen=True, slots=True)
class GapNote:
    """A period in which a stream recorded nothing. `offset` is the position in the plaintext at which it resumes."""

    VERSION: ClassVar = 1
    stream: Stream
    offset: int
    first: Millis
    last: Millis
    reason: Short


@dataclass(frozen=True, slots=True)
class Incident:
    """An event that an auditor needs to know about. `damaging` means that the recording may be incomplete or wrong."""

    VERSION: ClassVar = 1
    at: Millis
    damaging: bool
    what: Long


Note = NewType("Note", Incident)
"""An incident that may be signed: one from `new_note`, or a part of the owner's policy."""


def new_note(at: Millis, what: Wording | Published, *, damaging: bool = False) -> Note:
    """Return an incident for a new manifest."""
    return Note(Incident(at, damaging, str(what)))


class Role(IntEnum):
    """The role of a participant other than the owner."""

    CLIENT = 1
    OBSERVER = 2


@dataclass(frozen=True, slots=True)
class Participant:
    """A participant's consent: a signature over the session ID, the policy hash and the start time."""

    VERSION: ClassVar = 1
    role: Role
    key: Bytes32
    signature: Bytes64


class Closer(IntEnum):
    """The key that signed the manifest."""

    EPHEMERAL = 0
    IDENTITY = 1


@dataclass(frozen=True, slots=True)
class Manifest:
    """The record that closes a session and commits to its content."""

    VERSION: ClassVar = 1
    session: Annotated[SessionId, Size(32)]
    opening: Annotated[Digest, Size(32)]
    ended: Millis
    complete: bool
    reason: Long
    """Why the session ended."""
    closer: Closer
    chunk_count: int
    root: Annotated[Digest, Size(32)]
    listing: Annotated[Digest, Size(32)]
    heads: int
    last_head: Annotated[Digest, Size(32)]
    """The digest of the last head, or of the opening if there is no head."""
    gaps: Annotated[tuple[GapNote, ...], Most(len(Stream) * GAPS_MAX)]
    incidents: Annotated[tuple[Incident, ...], Most(4096)]
    participants: Annotated[tuple[Participant, ...], Most(64)]


def identity(record: Opening | Head | Manifest | Listing, network: Network) -> Digest:
    """Return the digest by which other records refer to a record: BLAKE3 of its encoding, in its type's domain."""
    return digest(type(record).__name__.lower(), network, pack(record))


def sign(record: Opening | Head | Manifest, key: KeyPair, network: Network) -> Signed:
    """Encode a record and sign it."""
    body = pack(record)
    return Signed(body, key.sign(type(record).__name__.lower(), network, body))


def signed_by(signed: Signed, kind: type[Opening | Head | Manifest], key: bytes, network: Network) -> bool:
    """Return whether `key` signed these bytes as a record of type `kind` on `network`."""
    return verify(key, signed.signature, kind.__name__.lower(), network, signed.body)


def order(chunks: Sequence[Chunk]) -> tuple[Chunk, ...]:
    """Sort chunks by stream and index, which is the order of the listing and of the Merkle leaves."""
    return tuple(sorted(chunks, key=lambda chunk: (chunk.stream, chunk.index)))


def first_frame_time(opening: Opening, chunks: Sequence[Chunk]) -> Millis:
    """Return the time of position 0:00: that of the first picture or sound, or of the opening if there is neither."""
    dated = (chunk for chunk in chunks if chunk.plain)  # an empty chunk has the time 0
    return min((chunk.first for chunk in dated if chunk.stream is not Stream.AUDIT), default=opening.started)


def public_reason(failure: Exception | str) -> str:
    """Describe a failure without local paths, for a guest or the audit trail. Signed records need a `Wording`."""
    return _PATH.sub("[path]", str(failure))[:1000]


def consent(session: SessionId, policy: bytes, started: Millis) -> bytes:
    """Return the message that a participant signs in the domain "consent"."""
    return encode([session, policy, started])


def pack_heads(heads: Sequence[Signed]) -> bytes:
    """Encode the heads of a session as one canonical array."""
    return encode([to_value(head) for head in heads])


def unpack_heads(value: Value) -> tuple[Signed, ...]:
    """Convert a decoded array to signed heads. Raises MalformedError."""
    if not isinstance(value, list):
        raise MalformedError("the heads are not an array")
    return tuple(from_value(Signed, item) for item in value)


def render(opening: Opening, manifest: Manifest) -> str:
    """Render opening and manifest as deterministic JSON, with bytes in lowercase hex and enums as numbers."""

    def plain(value: Value) -> object:
        match value:
            case bytes():
                return value.hex()
            case list() | tuple():
                return [plain(item) for item in value]
            case dict():
                return {str(key): plain(item) for key, item in value.items()}
            case _:
                return value

    both = {"opening": plain(to_value(opening)), "manifest": plain(to_value(manifest))}
    return json.dumps(both, indent=1, sort_keys=True, ensure_ascii=False) + "\n"


def open_opening(signed: Signed) -> Opening:
    """Decode a session's first record, the opening, without verifying its signature. Raises MalformedError."""
    return unpack(Opening, signed.body)


__all__ = [
    "NO_NETWORK",
    "Chunk",
    "Closer",
    "GapNote",
    "Head",
    "Incident",
    "Listing",
    "Manifest",
    "Opening",
    "Participant",
]
