"""The signed record of a deletion: who deleted a session's chunks, when and why, and what went.

Opening, heads, listing and manifest stay as they were signed, and so does what was anchored of them. Nothing here brings a
byte of the recording back. `deletion.cbor` in a bundle is this record.
"""

from dataclasses import dataclass
from enum import IntEnum
from typing import Annotated, Any, ClassVar, Final

from consensus.encoding import MalformedError
from consensus.ids import Digest, Millis, NodeId, SessionId
from consensus.records import Most, Size, pack, unpack
from consensus.signing import KeyPair, verify
from pipeline.proofs.manifest import Manifest, Opening, Signed, identity

NAME: Final = "deletion"
"""Of the domain in which it is signed."""
REASON_MAX: Final = 500


class Cause(IntEnum):
    """On whose word it was done."""

    OWNER = 0
    """A command of the owner's."""
    RETENTION = 1
    """The owner's setting store.retention."""


@dataclass(frozen=True, slots=True)
class Deletion:
    """What was done to one closed session."""

    VERSION: ClassVar = 1
    session: Annotated[SessionId, Size(32)]
    manifest: Annotated[Digest, Size(32)]
    """The identity of the manifest that lists what went."""
    by: Annotated[NodeId, Size(32)]
    """Who signed: the identity of the home that had it."""
    at: Millis
    cause: Cause
    reason: Annotated[str, Most(REASON_MAX)]
    chunks: int
    size: int
    """Bytes of its sealed chunks."""


def sign_deletion(deletion: Deletion, key: KeyPair, opening: Opening) -> bytes:
    """The record's bytes with the signature of the identity that deletes."""
    body = pack(deletion)
    return pack(Signed(body, key.sign(NAME, opening.network, body)))


def read_deletion(signed: bytes) -> Deletion:
    """The deletion inside its signed bytes, whose signature is unchecked; raises Malformed."""
    return unpack(Deletion, unpack(Signed, signed).body)


def checked_deletion(signed: bytes, opening: Opening, manifest: Manifest) -> Deletion:
    """The deletion of a session whose records hold together; raises Malformed for one that its signer did not make."""
    found, outer = read_deletion(signed), unpack(Signed, signed)
    if (found.session, found.manifest) != (opening.session, identity(manifest, opening.network)):
        raise MalformedError("it is another session's, or of another manifest")
    if found.by != opening.identity or not verify(found.by, outer.signature, NAME, opening.network, outer.body):
        raise MalformedError("the session's signer did not sign it")
    return found


def told_deletion(found: Deletion) -> dict[str, Any]:
    """The same for programs."""
    return {
        "at": found.at,
        "by": found.by.hex(),
        "cause": found.cause.name.lower(),
        "reason": found.reason,
        "chunks": found.chunks,
        "bytes": found.size,
    }
