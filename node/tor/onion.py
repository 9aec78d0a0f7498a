"""Onion keys and addresses, and the rotation record that releases up to 0.4.0 stored.

The onion key is independent of the identity key. With a single key, anyone who learnt a node's identity could probe and
flood it indefinitely, tor's process would hold the identity secret, and a new address would mean a new identity.

    address = base32(key 32 B ‖ checksum 2 B ‖ version 03)      checksum = SHA3-256(".onion checksum" ‖ key ‖ 03)[:2]

A key is stored as its 32-byte seed. tor uses the expanded form, which signing libraries do not accept.

Source: Tor rend-spec-v3 §6 [ONIONADDRESS]; control-spec ADD_ONION; docs/internals/architecture.md.
"""

import base64
import hashlib
import re
from dataclasses import dataclass
from typing import Annotated, ClassVar, Final, NewType

from nacl.bindings import crypto_core_ed25519_is_valid_point, crypto_scalarmult_base

from consensus.errors import LucidError
from consensus.ids import Millis, NodeId
from consensus.records import Size
from consensus.signing import KeyPair

Onion = NewType("Onion", str)
"""A v3 onion address without ".onion": 56 characters of a-z and 2-7, with a valid checksum and key."""

SUFFIX: Final = ".onion"

_VERSION: Final = b"\x03"
_SPELLING: Final = re.compile("[a-z2-7]{56}", re.ASCII)

Bytes32 = Annotated[bytes, Size(32)]
Bytes64 = Annotated[bytes, Size(64)]


class BadOnionError(LucidError, ValueError):
    """The text is not a valid v3 onion address."""


def address_of(key: bytes) -> Onion:
    """Return the address for a 32-byte Ed25519 public key. Raises BadOnionError if the key is invalid."""
    if len(key) != 32 or not crypto_core_ed25519_is_valid_point(key):
        raise BadOnionError("invalid onion key: it is not a point in Ed25519's prime-order group")
    return Onion(base64.b32encode(key + _checksum(key) + _VERSION).decode().lower())


def parse_onion(text: str) -> Onion:
    """Parse an onion address, with or without ".onion". Raises BadOnionError.

    Upper case is rejected, so that every address has exactly one representation.
    """
    name = text.removesuffix(SUFFIX)
    if not _SPELLING.fullmatch(name):
        raise BadOnionError(f"{text[:80]!r} is not 56 characters of a-z and 2-7: copy the address again")
    raw = base64.b32decode(name.upper())
    key = raw[:32]
    checksum = raw[32:34]
    version = raw[34:]
    if version != _VERSION:
        raise BadOnionError(f"{text} is an onion address of version {version[0]}, not 3: copy the address again")
    if checksum != _checksum(key):
        raise BadOnionError(f"the checksum of {text} is wrong, so a character has been changed: copy the address again")
    return address_of(key)


def key_of(onion: Onion) -> bytes:
    """Return the 32-byte public key contained in an address."""
    return base64.b32decode(onion.upper())[:32]


def onion_of(seed: bytes) -> Onion:
    """Return the address for a 32-byte seed."""
    return address_of(KeyPair.from_seed(seed).public)


def expand(seed: bytes) -> bytes:
    """Return the 64-byte expanded secret key for ADD_ONION: the seed's SHA-512, lower half clamped (RFC 8032)."""
    if len(seed) != 32:
        raise ValueError("the seed of an onion key must be 32 bytes")
    wide = bytearray(hashlib.sha512(seed).digest())
    wide[0] &= 0xF8
    wide[31] = wide[31] & 0x3F | 0x40
    return bytes(wide)


def reader_key(secret: bytes) -> str:
    """Return the public key of a 32-byte X25519 secret in unpadded base32, for ADD_ONION's ClientAuthV3."""
    return base64.b32encode(crypto_scalarmult_base(secret)).decode().rstrip("=")


def _checksum(key: bytes) -> bytes:
    return hashlib.sha3_256(b".onion checksum" + key + _VERSION).digest()[:2]


@dataclass(frozen=True, slots=True)
class OnionRotation:
    """A statement that an identity has moved to a new onion address. The old one works until `old_until`."""

    VERSION: ClassVar = 1
    identity: Annotated[NodeId, Size(32)]
    old: Bytes32
    new: Bytes32
    seq: int
    not_before: Millis
    old_until: Millis
    emergency: bool


@dataclass(frozen=True, slots=True)
class SignedOnion:
    """An encoded record with its signatures. An emergency rotation has no signatures from the onion keys."""

    VERSION: ClassVar = 1
    body: bytes
    by_identity: Bytes64
    by_old: Bytes64 | None
    by_new: Bytes64 | None
