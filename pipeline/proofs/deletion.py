"""The signed record of a deletion: who deleted a session's chunks, when, why, and how much was deleted.

The opening, heads, listing, manifest and anchors remain as they were signed. No part of the recording can be recovered
from them. A bundle stores this record as `deletion.cbor`.
"""

from dataclasses import dataclass
from enum import IntEnum
from typing import Annotated, ClassVar, Final, TypedDict

from consensus.encoding import MalformedError
from consensus.ids import Digest, Millis, NodeId, SessionId
from consensus.records import Most, Size, pack, unpack
from consensus.signing import KeyPair, verify
from pipeline.proofs.manifest import Manifest, Opening, Signed, identity

NAME: Final = "deletion"
"""The name of the signature domain."""
REASON_MAX: Final = 500


class Cause(IntEnum):
    """The trigger of a deletion."""

    OWNER = 0
    """A command run by the owner."""
    RETENTION = 1
    """The owner's setting store.retention."""


@dataclass(frozen=True, slots=True)
class Deletion:
    """The deletion of the chunks of one closed session."""

    VERSION: ClassVar = 1
    session: Annotated[SessionId, Size(32)]
    manifest: Annotated[Digest, Size(32)]
    """The digest of the manifest that lists the deleted chunks."""
    by: Annotated[NodeId, Size(32)]
    """The signer: the identity of the node that stored the session."""
    at: Millis
    cause: Cause
    reason: Annotated[str, Most(REASON_MAX)]
    chunks: int
    size: int
    """The total size of the sealed chunks, in bytes."""


def sign_deletion(deletion: Deletion, key: KeyPair, opening: Opening) -> bytes:
    """Encode the record and sign it with the deleting node's identity key."""
    body = pack(deletion)
    return pack(Signed(body, key.sign(NAME, opening.network, body)))


def read_deletion(signed: bytes) -> Deletion:
    """Decode a signed deletion record without verifying its signature. Raises MalformedError."""
    return unpack(Deletion, unpack(Signed, signed).body)


def verify_deletion(signed: bytes, opening: Opening, manifest: Manifest, holder: bytes | None = None) -> Deletion:
    """Decode a deletion record. Raises MalformedError unless the session's signer issued it for this session.

    In the library of a node that received the session, that `holder` may sign it too. No bundle has such a record.
    """
    deletion = read_deletion(signed)
    outer = unpack(Signed, signed)
    if (deletion.session, deletion.manifest) != (opening.session, identity(manifest, opening.network)):
        raise MalformedError("it belongs to another session or manifest")
    is_entitled = deletion.by in (opening.identity, holder)
    if not is_entitled or not verify(deletion.by, outer.signature, NAME, opening.network, outer.body):
        raise MalformedError("the session's signer did not sign it")
    return deletion


class DeletionJson(TypedDict):
    """A deletion record as JSON fields."""

    at: int
    by: str
    cause: str
    reason: str
    chunks: int
    bytes: int


def deletion_to_json(deletion: Deletion) -> DeletionJson:
    """Return a deletion record as JSON fields."""
    return {
        "at": deletion.at,
        "by": deletion.by.hex(),
        "cause": deletion.cause.name.lower(),
        "reason": deletion.reason,
        "chunks": deletion.chunks,
        "bytes": deletion.size,
    }
