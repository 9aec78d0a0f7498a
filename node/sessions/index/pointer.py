"""The index log message that locates a session's metadata archive; it is the first thing a restore reads.

    body = 01 ‖ generation u32 ‖ nonce 24 ‖ XChaCha20-Poly1305(key, nonce, Placement, ad = label ‖ generation)

Untrusted peers store the log for the owner, and learn only that sessions exist. The nonce is a keyed hash of the
content. Bodies with another first byte are handled by other modules.
"""

from typing import Final

from consensus.encoding import MalformedError
from consensus.records import pack, unpack
from node.sessions.replicas.placement import Placement
from node.wallet.vault import Secrets
from pipeline.sealing.seal import ChunkAuthenticationError, RecordKey

KIND: Final = b"\x01"
LABEL: Final = b"lucid/pointer/v1"
_HEAD: Final = 1 + 4


def generation_of(body: bytes) -> int:
    """Return the number of the master key that encrypts an archive pointer or a list of storage nodes."""
    return int.from_bytes(body[1:_HEAD], "big")


def seal_body(kind: bytes, label: bytes, plain: bytes, generation: int, secrets: Secrets) -> bytes:
    """Encrypt an index log message of the given kind under the master key numbered `generation`."""
    head = kind + generation.to_bytes(4, "big")
    return head + RecordKey.derive(label, secrets.masters[generation], label).seal(plain, label + head)


def open_body(kind: bytes, label: bytes, body: bytes, secrets: Secrets) -> bytes | None:
    """Decrypt the output of `seal_body`.

    Return None for another kind of body or a missing key. Raises MalformedError if the body was modified.
    """
    if body[:1] != kind or len(body) < _HEAD + RecordKey.OVERHEAD or generation_of(body) >= len(secrets.masters):
        return None
    try:
        return RecordKey.derive(label, secrets.masters[generation_of(body)], label).open(
            body[_HEAD:], label + body[:_HEAD]
        )
    except ChunkAuthenticationError:
        raise MalformedError("the pointer was modified, or belongs to another owner") from None


def write_pointer(placement: Placement, secrets: Secrets) -> bytes:
    """Return a metadata archive's pointer, about 330 bytes. Any export that can play the session can open it."""
    return seal_body(KIND, LABEL, pack(placement), placement.generation, secrets)


def read_pointer(body: bytes, secrets: Secrets) -> Placement | None:
    """Return the placement that a body points to, or None for another kind of body or a key that is not in the vault.

    Raises MalformedError if the body was modified.
    """
    plain = open_body(KIND, LABEL, body, secrets)
    return None if plain is None else unpack(Placement, plain)
