"""The handover record: a session's secret, encrypted to a passphrase or a recipient's key, for playback from a bundle.

    handover.cbor = Signed{Handover} by the identity that signed the opening, in the domain "handover"

The signature shows a verifier that the owner granted access, and makes any change a fault. The secret decrypts only
this session's chunks: it reveals neither another session's secret nor the master key. The encryption is implemented in
node.wallet.handover.

A node that received the session signs a ForwardedHandover with its own key instead. The content does not depend on
either signature: the listing commits to each chunk's key, so no other secret passes, whoever encloses it.
"""

from dataclasses import dataclass
from typing import Annotated, ClassVar, Final

from consensus.encoding import MalformedError
from consensus.ids import NodeId, SessionId
from consensus.records import Between, Most, Size, pack, unpack
from consensus.signing import KeyPair, verify
from pipeline.proofs.manifest import Opening, Signed

RECIPIENTS_MAX: Final = 64


@dataclass(frozen=True, slots=True)
class Recipient:
    """The session secret, encrypted for one recipient."""

    VERSION: ClassVar = 1
    key: Annotated[bytes, Most(32)]
    """The recipient's identity key. If empty, a passphrase protects the secret, using Argon2id with the cost below."""
    passes: Annotated[int, Between(0, 16)]
    memory: Annotated[int, Between(0, 1 << 28)]
    salt: Annotated[bytes, Most(16)]
    sealed: Annotated[bytes, Most(256)]


@dataclass(frozen=True, slots=True)
class Handover:
    """The recipients who can play a session besides its owner."""

    VERSION: ClassVar = 1
    session: Annotated[SessionId, Size(32)]
    recipients: Annotated[tuple[Recipient, ...], Most(RECIPIENTS_MAX)]


@dataclass(frozen=True, slots=True)
class ForwardedHandover:
    """A handover by a node that has the secret of another node's session."""

    VERSION: ClassVar = 1
    by: Annotated[NodeId, Size(32)]
    handover: Handover


def sign_handover(handover: Handover, identity: KeyPair, opening: Opening) -> bytes:
    """Sign the record that lets recipients play a session, and return it as the bundle's `handover.cbor`."""
    body = pack(handover)
    return pack(Signed(body, identity.sign("handover", opening.network, body)))


def read_handover(data: bytes, opening: Opening) -> Handover:
    """Decode `handover.cbor`. Raises MalformedError unless the session's identity key signed it for this session."""
    signed = unpack(Signed, data)
    if not verify(opening.identity, signed.signature, "handover", opening.network, signed.body):
        raise MalformedError("its signature does not match the session's identity")
    handover = unpack(Handover, signed.body)
    _check_handover(handover, opening)
    return handover


def sign_forwarded(handover: Handover, identity: KeyPair, opening: Opening) -> bytes:
    """Sign the record that lets recipients play another node's session."""
    body = pack(ForwardedHandover(NodeId(identity.public), handover))
    return pack(Signed(body, identity.sign("forwarding", opening.network, body)))


def read_forwarded(data: bytes, opening: Opening) -> ForwardedHandover:
    """Decode a forwarded handover. Raises MalformedError unless the key that it names signed it for this session."""
    signed = unpack(Signed, data)
    forwarded = unpack(ForwardedHandover, signed.body)
    if not verify(forwarded.by, signed.signature, "forwarding", opening.network, signed.body):
        raise MalformedError("its signature does not match the key that it names")
    _check_handover(forwarded.handover, opening)
    return forwarded


def _check_handover(handover: Handover, opening: Opening) -> None:
    if handover.session != opening.session or not handover.recipients:
        raise MalformedError("it belongs to another session or has no recipients")
