"""Account keys on the curve secp256k1, which both the network's chain and TRON use.

coincurve is used where it is installed. It has no wheel for Python 3.14, where two libraries give the same results.
OpenSSL does whatever involves a secret key. It cannot recover signers, so btclib-secp256k1 does that with libsecp256k1,
the C library that coincurve wraps too.
"""

from importlib.util import find_spec
from typing import TYPE_CHECKING, Final

from consensus.encoding import MalformedError
from consensus.ids import Address, keccak256

if TYPE_CHECKING:
    from cryptography.hazmat.primitives.asymmetric.ec import EllipticCurvePrivateKey

SIGNATURE_BYTES: Final = 65
HALF_ORDER: Final = 0x7FFFFFFFFFFFFFFFFFFFFFFFFFFFFFFF5D576E7357A4501DDFE92F46681B20A0
_ORDER: Final = 2 * HALF_ORDER + 1
_DIGEST_BYTES: Final = 32
_UNCOMPRESSED: Final = 2
"""SECP256K1_EC_UNCOMPRESSED in secp256k1.h."""
HAS_COINCURVE = find_spec("coincurve") is not None


def address_of(secret: bytes) -> Address:
    """Return the account address of a secret key. Raises ValueError if it is not one."""
    if HAS_COINCURVE:
        from coincurve import PublicKey

        return _address(PublicKey.from_secret(secret).format(compressed=False)[1:])
    return _address(_public_point(_openssl_key(secret)))


def _address(point: bytes) -> Address:
    return Address(keccak256(point)[12:])


def _openssl_key(secret: bytes) -> "EllipticCurvePrivateKey":
    from cryptography.hazmat.primitives.asymmetric import ec

    number = int.from_bytes(secret, "big")
    if not 0 < number < _ORDER:
        raise ValueError("a secret key must be greater than 0 and less than the curve's order")
    return ec.derive_private_key(number, ec.SECP256K1())


def _public_point(key: "EllipticCurvePrivateKey") -> bytes:
    point = key.public_key().public_numbers()
    return point.x.to_bytes(32, "big") + point.y.to_bytes(32, "big")


def sign_digest(secret: bytes, digest: bytes) -> bytes:
    """Return the signature r ‖ s ‖ v. It is deterministic (RFC 6979)."""
    if HAS_COINCURVE:
        import coincurve

        return bytes(coincurve.PrivateKey(secret).sign_recoverable(digest, hasher=None))
    return _sign_with_openssl(_openssl_key(secret), digest)


def _sign_with_openssl(key: "EllipticCurvePrivateKey", digest: bytes) -> bytes:
    """OpenSSL returns only r and s. They fit two public keys, and v says which of them has signed."""
    from cryptography.hazmat.primitives.asymmetric import ec, utils
    from cryptography.hazmat.primitives.hashes import SHA256

    # The digest may be Keccak's. SHA-256 is the hash from which RFC 6979 derives the nonce, as in coincurve.
    algorithm = ec.ECDSA(utils.Prehashed(SHA256()), deterministic_signing=True)
    r, s = utils.decode_dss_signature(key.sign(digest, algorithm))
    pair = r.to_bytes(32, "big") + min(s, _ORDER - s).to_bytes(32, "big")
    v = 0 if recover_public_key(digest, pair + bytes([0])) == _public_point(key) else 1
    return pair + bytes([v])


def signer_of_digest(digest: bytes, signature: bytes) -> Address:
    """Recover the signer of a digest. Raise MalformedError unless the signature is canonical: low s, and v 0 or 1."""
    r = int.from_bytes(signature[:32], "big")
    s = int.from_bytes(signature[32:64], "big")
    if len(signature) != SIGNATURE_BYTES or signature[64] > 1 or not 0 < s <= HALF_ORDER or not r:
        raise MalformedError("invalid transaction v, r, s values: the signature is not canonical")
    if r >= _ORDER or (point := recover_public_key(digest, signature)) is None:
        raise MalformedError("invalid sender: no public key can be recovered from the signature")
    return _address(point)


def recover_public_key(digest: bytes, signature: bytes) -> bytes | None:
    """Return the coordinates of the key that made the signature r ‖ s ‖ v, or None if no key fits."""
    if HAS_COINCURVE:
        from coincurve import PublicKey

        try:
            key = PublicKey.from_signature_and_message(signature, digest, hasher=None)
            return bytes(key.format(compressed=False)[1:])
        except Exception as error:
            if type(error) in (Exception, ValueError):  # coincurve has no exception class of its own
                return None
            raise
    return _recover_with_libsecp256k1(digest, signature)


def _recover_with_libsecp256k1(digest: bytes, signature: bytes) -> bytes | None:
    """Call the C functions themselves, which trust their arguments' lengths and abort on an impossible v.

    The package's wrappers create a callback in writable and executable memory, which the service's sandbox forbids.
    """
    from btclib_secp256k1 import ffi, lib

    if len(digest) != _DIGEST_BYTES or len(signature) != SIGNATURE_BYTES or signature[64] > 1:
        return None
    context = lib.secp256k1_context_static
    parsed, key = ffi.new("secp256k1_ecdsa_recoverable_signature *"), ffi.new("secp256k1_pubkey *")
    if not lib.secp256k1_ecdsa_recoverable_signature_parse_compact(context, parsed, signature[:64], signature[64]):
        return None
    if not lib.secp256k1_ecdsa_recover(context, key, parsed, digest):
        return None
    point = ffi.new("unsigned char[65]")  # a prefix, x and y
    lib.secp256k1_ec_pubkey_serialize(context, point, ffi.new("size_t *", len(point)), key, _UNCOMPRESSED)
    return bytes(point)[1:]
