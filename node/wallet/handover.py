"""Encryption of one session's secret for a recipient, and decryption by that recipient.

to a passphrase   nonce 24 ‖ XChaCha20-Poly1305(argon2id(passphrase, salt, passes, memory), secret, ad = the rest)
to an identity    crypto_box_seal(secret, X25519 of the Ed25519 key): an anonymous box that only that key opens
"""

import os
from collections.abc import Callable, Iterable
from typing import Final

from nacl import bindings
from nacl.exceptions import CryptoError
from nacl.exceptions import RuntimeError as NoMemory

from consensus.encoding import encode
from consensus.ids import SessionId
from consensus.signing import KeyPair
from node.exits import CheckFailedError, ErrorId, UnavailableError, UsageError
from node.wallet.pairing import USUAL, Cost
from node.wallet.vault import Secrets
from pipeline.proofs.handover_record import Handover, Recipient, sign_forwarded, sign_handover
from pipeline.proofs.manifest import Opening

_NONCE: Final = 24
_WRONG: Final = "the passphrase is wrong: use the one that was chosen for this bundle"


def own_session_secret(secrets: Secrets, opening: Opening) -> bytes:
    """Return the secret of a session that this node can hand over. Raises UnavailableError for another node's."""
    if secrets.identity.public != opening.identity:
        raise UnavailableError(
            f"this session was recorded by {opening.identity.hex()}: only that node can export it as playable"
        )
    return secrets.session_secret(opening.key_generation, opening.session)


def signed_handover(identity: KeyPair, opening: Opening, recipients: Iterable[Recipient]) -> bytes:
    """Return the record that makes a bundle playable: the signer's own handover, or else a forwarded one."""
    sign = sign_handover if identity.public == opening.identity else sign_forwarded
    return sign(Handover(opening.session, tuple(recipients)), identity, opening)


def passphrase_handover(secrets: Secrets, opening: Opening, phrase: bytes, secret: bytes | None = None) -> bytes:
    """Return the signed record with which a passphrase plays a session. Blocks; raises UnavailableError.

    Without the session's `secret`, it must be this node's own.
    """
    recipient = to_passphrase(opening.session, secret or own_session_secret(secrets, opening), phrase)
    return signed_handover(secrets.identity, opening, [recipient])


def to_passphrase(
    session: SessionId,
    secret: bytes,
    phrase: bytes,
    cost: Cost = USUAL,
    random: Callable[[int], bytes] = os.urandom,
) -> Recipient:
    """Encrypt a session's secret under a passphrase. The key derivation takes 128 MiB and about 0.3 s."""
    salt = random(16)
    nonce = random(_NONCE)
    blank = Recipient(b"", *cost, salt, b"")
    sealed = bindings.crypto_aead_xchacha20poly1305_ietf_encrypt(
        secret, _associated(session, blank), nonce, _key(blank, phrase)
    )
    return Recipient(b"", *cost, salt, nonce + sealed)


def to_identity(secret: bytes, public: bytes) -> Recipient:
    """Encrypt a session's secret for a node's public key. Raises UsageError for an invalid key."""
    try:
        box = bindings.crypto_sign_ed25519_pk_to_curve25519(public)
    except CryptoError as error:
        raise UsageError(
            f"{public.hex()} is not a valid public key: use the identity that `lucid-node` shows on the recipient's "
            "node"
        ) from error
    return Recipient(public, 0, 0, b"", bindings.crypto_box_seal(secret, box))


def shared_secret(identity: KeyPair, public: bytes) -> bytes:
    """Return the X25519 secret that only two nodes can compute, each from its identity and the other's public key."""
    own = bindings.crypto_sign_ed25519_sk_to_curve25519(identity.secret)
    return bindings.crypto_scalarmult(own, bindings.crypto_sign_ed25519_pk_to_curve25519(public))


def open_with_passphrase(handover: Handover, phrase: bytes) -> bytes:
    """Decrypt the session's secret with a passphrase. Raises CheckFailedError if the passphrase is wrong."""
    for recipient in handover.recipients:
        if not recipient.key:
            nonce = recipient.sealed[:_NONCE]
            sealed = recipient.sealed[_NONCE:]
            try:
                key = _key(recipient, phrase)
                return bindings.crypto_aead_xchacha20poly1305_ietf_decrypt(
                    sealed, _associated(handover.session, recipient), nonce, key
                )
            except (CryptoError, ValueError):
                continue
    raise CheckFailedError(_WRONG, ErrorId.PASSPHRASE_WRONG)


def open_with_identity(handover: Handover, identity: KeyPair) -> bytes:
    """Decrypt the session's secret with an identity key. Raises CheckFailedError if it is for other recipients."""
    for recipient in handover.recipients:
        if recipient.key == identity.public:
            key = bindings.crypto_sign_ed25519_sk_to_curve25519(identity.secret)
            try:
                return bindings.crypto_box_seal_open(recipient.sealed, bindings.crypto_scalarmult_base(key), key)
            except (CryptoError, ValueError):
                break
    names = ", ".join(recipient.key.hex() for recipient in handover.recipients)
    raise CheckFailedError(
        f"it was encrypted for {names}, but this node is {identity.public.hex()}: "
        "ask for a bundle encrypted for this key"
    )


def _associated(session: SessionId, recipient: Recipient) -> bytes:
    return encode(["lucid/handover/v1", session, recipient.passes, recipient.memory, recipient.salt])


def _key(recipient: Recipient, phrase: bytes) -> bytes:
    algorithm = bindings.crypto_pwhash_ALG_ARGON2ID13
    try:
        return bytes(
            bindings.crypto_pwhash_alg(32, phrase, recipient.salt, recipient.passes, recipient.memory, algorithm)
        )
    except NoMemory as error:
        raise UnavailableError(
            f"checking the passphrase briefly needs {recipient.memory >> 20} MB of memory: close other programs"
        ) from error
