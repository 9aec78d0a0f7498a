"""Account keys on the curve secp256k1, which both the network's chain and TRON use."""

from typing import Final

from coincurve import PrivateKey, PublicKey

from consensus.encoding import MalformedError
from consensus.ids import Address, keccak256

SIGNATURE_BYTES: Final = 65
HALF_ORDER: Final = 0x7FFFFFFFFFFFFFFFFFFFFFFFFFFFFFFF5D576E7357A4501DDFE92F46681B20A0


def address_of(secret: bytes) -> Address:
    """Return the account address of a secret key."""
    return _address(PublicKey.from_secret(secret))


def _address(public: PublicKey) -> Address:
    return Address(keccak256(public.format(compressed=False)[1:])[12:])


def sign_digest(secret: bytes, digest: bytes) -> bytes:
    """Return the signature r ‖ s ‖ v. It is deterministic (RFC 6979)."""
    return PrivateKey(secret).sign_recoverable(digest, hasher=None)


def signer_of_digest(digest: bytes, signature: bytes) -> Address:
    """Recover the signer of a digest. Raise MalformedError unless the signature is canonical: low s, and v 0 or 1."""
    r = int.from_bytes(signature[:32], "big")
    s = int.from_bytes(signature[32:64], "big")
    if len(signature) != SIGNATURE_BYTES or signature[64] > 1 or not 0 < s <= HALF_ORDER or not r:
        raise MalformedError("invalid transaction v, r, s values: the signature is not canonical")
    try:
        return _address(PublicKey.from_signature_and_message(signature, digest, hasher=None))
    except Exception as error:
        if type(error) in (Exception, ValueError):  # coincurve has no exception class of its own
            raise MalformedError("invalid sender: no public key can be recovered from the signature") from error
        raise
