"""A phrase that a person writes down, and the key that it makes together with one that his node keeps.

    phrase = 5 words of 16 random bits each, as "lusab babad gutih tugad natag": they can be said in most languages
    key pair = Ed25519 of argon2id(phrase, salt = first half of the kept key), keyed by the kept key with BLAKE3

Neither half opens anything: without the phrase 80 bits are to be guessed, at 128 MiB and 0.3 s a guess; without the kept key, 256.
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
KEY_BYTES: Final = 32
_CONSONANTS, _VOWELS = "bdfghjklmnprstvz", "aiou"
_PLACES: Final = ((12, _CONSONANTS), (10, _VOWELS), (6, _CONSONANTS), (4, _VOWELS), (0, _CONSONANTS))
_WORD: Final = "".join(f"[{letters}]" for _, letters in _PLACES)


def words(data: bytes) -> str:
    """Bytes as words, two in each."""
    numbers = [int.from_bytes(data[at : at + 2], "big") for at in range(0, len(data), 2)]
    return " ".join(["".join([of[number >> bits & len(of) - 1] for bits, of in _PLACES]) for number in numbers])


def new_phrase(random: Callable[[int], bytes] = os.urandom) -> str:
    """A phrase to be written down."""
    return words(random(2 * WORDS))


def said(text: str) -> str:
    """A phrase as it is hashed, whatever stands between its letters and however large they are; raises Usage."""
    letters = re.sub(r"[\W\d_]+", "", text).lower()
    if not re.fullmatch(f"(?:{_WORD}){{{WORDS}}}", letters):
        raise UsageError(f"the phrase has {WORDS} words of five letters, as lusab: type it as you wrote it down")
    return letters


def pair(kept: bytes, phrase: str) -> KeyPair:
    """The key pair that both halves make; raises Usage for what is no phrase."""
    stretched = crypto_pwhash_alg(32, said(phrase).encode(), kept[:16], OPS, MEMORY_BYTES, crypto_pwhash_ALG_ARGON2ID13)
    return KeyPair.from_seed(blake3(bytes(stretched), key=kept).digest())
