"""The reconnect phrase that a user writes down, and the key pair derived from it and a key stored on their node.

    phrase = 5 words of 16 random bits each, such as "lusab babad gutih tugad natag", pronounceable in most languages
    key pair = Ed25519 of argon2id(phrase, salt = first half of the stored key), keyed by the stored key with BLAKE3

Neither half is enough alone. Without the phrase an attacker must guess 80 bits, at 128 MiB and 0.3 s per guess; without
the stored key, 256 bits.

Source: Wilkerson, "A Proposal for Proquints", arXiv 0901.4016.
"""

import os
import re
from collections.abc import Callable
from typing import Final

from blake3 import blake3
from nacl.bindings import crypto_pwhash_alg, crypto_pwhash_ALG_ARGON2ID13

from consensus.signing import KeyPair
from node.exits import UsageError
from node.wallet.vault import MEMORY_BYTES, OPS

WORDS: Final = 5
_CONSONANTS = "bdfghjklmnprstvz"
_VOWELS = "aiou"
_POSITIONS: Final = ((12, _CONSONANTS), (10, _VOWELS), (6, _CONSONANTS), (4, _VOWELS), (0, _CONSONANTS))
_WORD: Final = "".join(f"[{letters}]" for _, letters in _POSITIONS)


def words(data: bytes) -> str:
    """Encode bytes as pronounceable five-letter words (proquints), two bytes per word."""
    numbers = [int.from_bytes(data[at : at + 2], "big") for at in range(0, len(data), 2)]
    return " ".join(["".join([of[number >> bits & len(of) - 1] for bits, of in _POSITIONS]) for number in numbers])


def new_phrase(random: Callable[[int], bytes] = os.urandom) -> str:
    """Generate a random phrase."""
    return words(random(2 * WORDS))


def normalise_phrase(text: str) -> str:
    """Normalise a phrase for hashing, ignoring case and separators. Raises UsageError if it is invalid."""
    letters = re.sub(r"[\W\d_]+", "", text).lower()
    if not re.fullmatch(f"(?:{_WORD}){{{WORDS}}}", letters):
        raise UsageError(f"the phrase has {WORDS} words of five letters, such as lusab: type it as you wrote it down")
    return letters


def pair(kept: bytes, phrase: str) -> KeyPair:
    """Derive a guest's key pair for reconnecting from the key stored on their node (`kept`) and their phrase.

    Raises UsageError for an invalid phrase.
    """
    stretched = crypto_pwhash_alg(
        32, normalise_phrase(phrase).encode(), kept[:16], OPS, MEMORY_BYTES, crypto_pwhash_ALG_ARGON2ID13
    )
    return KeyPair.from_seed(blake3(bytes(stretched), key=kept).digest())
