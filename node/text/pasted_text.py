"""Finds links, invitations and codes in pasted text, after an email, a messenger or a terminal has changed it.

A code is a prefix such as "lucid-visit:", followed by base32. Every kind of link and code is cleaned here, so that all
of them survive the same changes. The viewer has a copy of `clean`, in sharing/page/src/link/address.ts.
"""

import re
from itertools import accumulate
from typing import Final

from consensus.encoding import DEPTH_MAX, MalformedError, decode_shallow

_ESCAPE: Final = re.compile(r"%(?:25)*([0-9a-fA-F]{2})")
_SOFT_BREAK: Final = re.compile(r"=\r?\n")
"""How a saved email in the quoted-printable encoding wraps a long line (RFC 2045, section 6.7)."""
_BARE_CODE: Final = re.compile(r"""["'`<(\[]*([a-z2-7]{40}[a-z0-9]*)["'`)\].,]*""")
_BASE32: Final = re.compile("[a-z2-7]*")
_DIGITS: Final = str.maketrans("abcdefghijklmnopqrstuvwxyz234567", "0123456789abcdefghijklmnopqrstuv")


def _words(text: str) -> list[str]:
    unescaped = _ESCAPE.sub(lambda escape: chr(int(escape[1], 16)), _SOFT_BREAK.sub(" ", text))
    return re.sub("[^!-~]|>", " ", unescaped).lower().split()


def clean(text: str) -> str:
    """Return a text in lower case, without URL escapes, whitespace, email quoting and characters outside ASCII."""
    return "".join(_words(text))


def splits_word(text: str, offset: int) -> bool:
    """Return whether an offset in the cleaned text is followed by more letters of the same word."""
    return clean(text)[offset : offset + 1].isalnum() and offset not in accumulate(map(len, _words(text)))


def _match_code(prefix: str, cleaned: str) -> re.Match[str] | None:
    # Cleaning removes the typographic hyphen of a word processor, and a double click selects a code without its prefix.
    return re.search(prefix.lower().replace("-", "-?") + "([a-z0-9]*)", cleaned) or _BARE_CODE.fullmatch(cleaned)


def find_code(prefix: str, text: str) -> str | None:
    """Return the letters of the first code with this prefix, or None. They may run on into the words after it."""
    match = _match_code(prefix, clean(text))
    return match[1] if match else None


def has_prefix(prefix: str, text: str) -> bool:
    """Return whether a text contains the prefix of a code."""
    match = _match_code(prefix, clean(text))
    return match is not None and match.re is not _BARE_CODE


def decode_code(prefix: str, text: str, most: int, checksum_bytes: int = 0) -> bytes:
    """Return the CBOR value in the first code with this prefix, and the checksum after it.

    Raise MalformedError if there is no complete code of at most `most` letters.
    """
    if (match := _match_code(prefix, clean(text))) is None:
        raise MalformedError(f"it does not contain {prefix}")
    letters = re.split("[0189]", match[1][:most], maxsplit=1)[0]
    size = _value_size(decode_base32(letters + "a" * (-len(letters) % 8))) + checksum_bytes
    length = -(-8 * size // 5)
    # A code that ends within a word has lost or gained letters, and not every kind has a checksum to show that.
    if length > len(letters) or (length < len(match[1]) and splits_word(text, match.start(1) + length)):
        raise MalformedError("it has the wrong length: it was damaged in transit")
    return decode_base32(letters[:length])


def _value_size(data: bytes) -> int:
    """Return the size of the CBOR value at the start of the data, without building it. Raise MalformedError."""
    offset, pending = 0, 1
    while pending:
        value, items, offset = decode_shallow(data, offset, DEPTH_MAX)
        pending += (2 * items if isinstance(value, dict) else items) - 1
    return offset


def decode_base32(letters: str) -> bytes:
    """Decode canonical base32 in lower case and without padding. Raise MalformedError."""
    size, spare_bits = divmod(5 * len(letters), 8)
    if spare_bits >= 5 or not _BASE32.fullmatch(letters):
        raise MalformedError("its body is not base32: it was damaged in transit")
    # `b32decode` is a loop in Python, too slow for a large network file that is read many times.
    number = int("0" + letters.translate(_DIGITS), 32)
    if number % (1 << spare_bits):
        raise MalformedError("its body is not canonical base32: it was damaged in transit")
    return (number >> spare_bits).to_bytes(size, "big")
