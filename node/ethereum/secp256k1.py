"""Account keys on the curve secp256k1, which both the network's chain and TRON use.

coincurve is used where it is installed. It has no wheel for Python 3.14, where eth-keys computes the same results more
slowly. Importing eth-keys is slow too, so it is not used as the interface to both.
"""

from importlib.util import find_spec
from typing import TYPE_CHECKING, Final

from consensus.encoding import MalformedError
from consensus.ids import Address, keccak256

if TYPE_CHECKING:
    from eth_keys.datatypes import PrivateKey

SIGNATURE_BYTES: Final = 65
HALF_ORDER: Final = 0x7FFFFFFFFFFFFFFFFFFFFFFFFFFFFFFF5D576E7357A4501DDFE92F46681B20A0
_PORTABLE: Final = "eth_keys.backends.NativeECCBackend"
HAS_COINCURVE = find_spec("coincurve") is not None


def address_of(secret: bytes) -> Address:
    """Return the account address of a secret key. Raises ValueError if it is not one."""
    if HAS_COINCURVE:
        from coincurve import PublicKey

        return _address(PublicKey.from_secret(secret).format(compressed=False)[1:])
    return _address(_portable_key(secret).public_key.to_bytes())


def _address(point: bytes) -> Address:
    return Address(keccak256(point)[12:])


def _portable_key(secret: bytes) -> "PrivateKey":
    from eth_keys.datatypes import PrivateKey

    if not 0 < int.from_bytes(secret, "big") <= 2 * HALF_ORDER:
        raise ValueError("a secret key must be greater than 0 and less than the curve's order")
    return PrivateKey(secret.rjust(32, b"\0"), backend=_PORTABLE)


def sign_digest(secret: bytes, digest: bytes) -> bytes:
    """Return the signature r ‖ s ‖ v. It is deterministic (RFC 6979)."""
    if HAS_COINCURVE:
        import coincurve

        return coincurve.PrivateKey(secret).sign_recoverable(digest, hasher=None)
    return _portable_key(secret).sign_msg_hash(digest).to_bytes()


def signer_of_digest(digest: bytes, signature: bytes) -> Address:
    """Recover the signer of a digest. Raise MalformedError unless the signature is canonical: low s, and v 0 or 1."""
    r = int.from_bytes(signature[:32], "big")
    s = int.from_bytes(signature[32:64], "big")
    if len(signature) != SIGNATURE_BYTES or signature[64] > 1 or not 0 < s <= HALF_ORDER or not r:
        raise MalformedError("invalid transaction v, r, s values: the signature is not canonical")
    if r > 2 * HALF_ORDER or (point := _recover(digest, signature)) is None:
        raise MalformedError("invalid sender: no public key can be recovered from the signature")
    return _address(point)


def _recover(digest: bytes, signature: bytes) -> bytes | None:
    if HAS_COINCURVE:
        from coincurve import PublicKey

        try:
            return PublicKey.from_signature_and_message(signature, digest, hasher=None).format(compressed=False)[1:]
        except Exception as error:
            if type(error) in (Exception, ValueError):  # coincurve has no exception class of its own
                return None
            raise
    from eth_keys.datatypes import Signature
    from eth_keys.exceptions import BadSignature

    try:
        point = Signature(signature, backend=_PORTABLE).recover_public_key_from_msg_hash(digest).to_bytes()
    except BadSignature:
        return None
    return point if any(point) else None  # coincurve rejects the point at infinity, and all nodes must agree
