"""Pairing offers: the keys for an owner's second device, encrypted under a code that the owner types there.

    text = "lucid-pair:" ‖ base32 of CBOR {offer 16, expires ms, ops, memory, salt, nonce, sealed}
    code = 16 letters of Crockford's base32, 80 bits
    key = argon2id(code, salt, ops, memory)
    sealed = XChaCha20-Poly1305(key, nonce, Offer, ad = all the rest)

An offer holds the master keys, but no identity or account: each device has its own, so that two never sign under one
name. It must be accepted within an hour, and the accepting device then removes it. Neither rule binds an attacker who
has copied the text and the code. Each device records its offer in the session index (node/store/index), which reveals
an offer that was used twice.
"""

import os
from base64 import b32encode
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Annotated, ClassVar, Final, NamedTuple

from nacl.bindings import (
    crypto_aead_xchacha20poly1305_ietf_decrypt,
    crypto_aead_xchacha20poly1305_ietf_encrypt,
    crypto_pwhash_alg,
    crypto_pwhash_ALG_ARGON2ID13,
)
from nacl.exceptions import CryptoError

from consensus.encoding import MalformedError, encode
from consensus.ids import Millis, NodeId
from consensus.records import Between, Most, Size, pack, unpack
from consensus.time_units import HOUR_MS
from node.exits import CheckFailedError, UsageError
from node.text.pasted_text import decode_code, find_code
from node.wallet.vault import MEMORY_BYTES, OPS

PREFIX: Final = "lucid-pair:"
LIFE_MS: Final = HOUR_MS
CODE_LETTERS: Final = 16
LETTERS: Final = "0123456789ABCDEFGHJKMNPQRSTVWXYZ"
"""Crockford's base32 alphabet, which has no easily confused characters."""
_ALIKE: Final = str.maketrans("OIL", "011", "- \u00a0‐‑‒–—−")
TEXT_CHARACTERS_MAX: Final = 8 << 20


class Cost(NamedTuple):
    """The Argon2id parameters (passes and bytes of memory) that set the cost of guessing a pairing code."""

    ops: int
    memory: int


USUAL: Final = Cost(OPS, MEMORY_BYTES)


@dataclass(frozen=True, slots=True)
class Offer:
    """The contents of a pairing offer: the keys and the network that an owner's second device receives."""

    VERSION: ClassVar = 1
    origin: Annotated[NodeId, Size(32)]
    """The device that created the offer."""
    name: Annotated[str, Most(256)]
    made: Millis
    masters: Annotated[tuple[Annotated[bytes, Size(32)], ...], Most(1000)] = field(repr=False)
    network: Annotated[bytes, Most(4 << 20)]
    """The signed record of the network file; empty if the first device has joined no network."""


@dataclass(frozen=True, slots=True)
class SealedOffer:
    """An encrypted offer. The fields other than `sealed` are readable without the code, but authenticated."""

    VERSION: ClassVar = 1
    offer: Annotated[bytes, Size(16)]
    """The ID of the offer."""
    expires: Millis
    ops: Annotated[int, Between(1, 16)]
    memory: Annotated[int, Between(8192, 1 << 30)]
    salt: Annotated[bytes, Size(16)]
    nonce: Annotated[bytes, Size(24)]
    sealed: Annotated[bytes, Most(4 << 20)]

    def associated(self) -> bytes:
        """Return the unencrypted fields, encoded as the associated data that the encryption authenticates."""
        return encode(["lucid/pair/v1", self.offer, self.expires, self.ops, self.memory, self.salt, self.nonce])

    def key(self, code: str) -> bytes:
        """Derive the offer's encryption key from a normalised pairing code."""
        algorithm = crypto_pwhash_ALG_ARGON2ID13
        return bytes(crypto_pwhash_alg(32, code.encode(), self.salt, self.ops, self.memory, algorithm))


def new_code(random: Callable[[int], bytes] = os.urandom) -> str:
    """Generate a pairing code, in groups of four characters."""
    letters = [LETTERS[byte % len(LETTERS)] for byte in random(CODE_LETTERS)]
    return "-".join(["".join(letters[at : at + 4]) for at in range(0, CODE_LETTERS, 4)])


def normalise_code(code: str) -> str:
    """Normalise a typed code for hashing. Raises UsageError if it is invalid."""
    plain = code.strip().upper().translate(_ALIKE)
    if len(plain) != CODE_LETTERS or not set(plain) <= set(LETTERS):
        raise UsageError(f"a pairing code has {CODE_LETTERS} letters and digits, as the first device showed it")
    return plain


def seal(
    offer: Offer, code: str, expires: Millis, cost: Cost = USUAL, random: Callable[[int], bytes] = os.urandom
) -> tuple[bytes, str]:
    """Encrypt a pairing offer under its code, and return its ID and text. Takes 128 MiB and about 0.3 s."""
    blank = SealedOffer(random(16), expires, *cost, random(16), random(24), b"")
    key = blank.key(normalise_code(code))
    sealed = crypto_aead_xchacha20poly1305_ietf_encrypt(pack(offer), blank.associated(), blank.nonce, key)
    whole = SealedOffer(blank.offer, expires, *cost, blank.salt, blank.nonce, sealed)
    return whole.offer, PREFIX + b32encode(pack(whole)).decode().rstrip("=")


def is_text(text: str) -> bool:
    """Return whether this is an offer's text rather than a file name. Upper case, for smaller QR codes, is accepted."""
    return not os.path.lexists(text) and find_code(PREFIX, text) is not None


def is_only_offer(text: str, sealed: SealedOffer) -> bool:
    """Return whether the text from which an offer was read contains no other words."""
    offer_text = PREFIX + b32encode(pack(sealed)).decode()
    return sum(map(str.isalnum, text)) <= sum(map(str.isalnum, offer_text))


def read(text: str) -> SealedOffer:
    """Find the offer in a pasted text, without decrypting it. Raises UsageError."""
    try:
        return unpack(SealedOffer, decode_code(PREFIX, text, TEXT_CHARACTERS_MAX))
    except MalformedError:
        raise UsageError(
            "this is not a pairing offer, or it is damaged: create one with `lucid-node pair offer --out FILE`"
        ) from None


def unseal(sealed: SealedOffer, code: str, now: Millis) -> Offer:
    """Decrypt an offer. Raises CheckFailedError for a wrong code or an expired offer, UsageError for a damaged one."""
    if now >= sealed.expires:
        raise CheckFailedError(
            "the offer has expired, or this machine's clock is wrong: "
            "create another with `lucid-node pair offer --out FILE`; nothing was changed"
        )
    key = sealed.key(normalise_code(code))
    try:
        plain = crypto_aead_xchacha20poly1305_ietf_decrypt(sealed.sealed, sealed.associated(), sealed.nonce, key)
    except CryptoError:
        raise CheckFailedError(
            "the code is wrong, or the offer was modified in transit; nothing was changed here"
        ) from None
    try:
        offer = unpack(Offer, plain)
    except MalformedError as error:
        raise UsageError(
            f"the pairing offer was created by a newer lucid-node ({error}): update this program"
        ) from error
    if not offer.masters:
        raise UsageError("the pairing offer holds no keys: create another with `lucid-node pair offer --out FILE`")
    return offer
