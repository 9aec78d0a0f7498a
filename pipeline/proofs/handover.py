"""What lets somebody play one session out of its bundle: the session's secret, sealed to a passphrase or to a recipient's key.

    handover.cbor = Signed{Handover} by the identity that signed the opening, under the name "handover"

So whoever verifies sees that the owner gave it, and a changed one is a fault. The secret opens this session's chunks and
nothing else: every session has one of its own, which leads to no other and not back to the master key. How it is
sealed stands in node/wallet/handover.
"""

from dataclasses import dataclass
from typing import Annotated, ClassVar, Final

from consensus.encoding import MalformedError
from consensus.ids import SessionId
from consensus.records import Between, Most, Size, pack, unpack
from consensus.signing import KeyPair, verify
from pipeline.proofs.manifest import Opening, Signed

RECIPIENTS_MAX: Final = 64


@dataclass(frozen=True, slots=True)
class Recipient:
    """The secret for one of them."""

    VERSION: ClassVar = 1
    key: Annotated[bytes, Most(32)]
    """His identity, whose secret key opens it; empty: a passphrase does, through argon2id at the cost below."""
    passes: Annotated[int, Between(0, 16)]
    memory: Annotated[int, Between(0, 1 << 28)]
    salt: Annotated[bytes, Most(16)]
    sealed: Annotated[bytes, Most(256)]


@dataclass(frozen=True, slots=True)
class Handover:
    """Who can play a session besides its owner."""

    VERSION: ClassVar = 1
    session: Annotated[SessionId, Size(32)]
    recipients: Annotated[tuple[Recipient, ...], Most(RECIPIENTS_MAX)]


def sign_handover(handover: Handover, identity: KeyPair, opening: Opening) -> bytes:
    """The bytes of `handover.cbor`."""
    body = pack(handover)
    return pack(Signed(body, identity.sign("handover", opening.network, body)))


def read_handover(data: bytes, opening: Opening) -> Handover:
    """What `handover.cbor` says; raises Malformed unless the session's own identity signed it for this session."""
    signed = unpack(Signed, data)
    if not verify(opening.identity, signed.signature, "handover", opening.network, signed.body):
        raise MalformedError("its signature does not match the session's identity")
    handover = unpack(Handover, signed.body)
    if handover.session != opening.session or not handover.recipients:
        raise MalformedError("it belongs to another session, or is for nobody")
    return handover
