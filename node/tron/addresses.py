"""TRON addresses. They encode the same 20 bytes as our chain's, so a node's account has one key on both.

    T…                      base58 of 0x41 ‖ address ‖ the first four bytes of the double SHA-256 of both
    41… or 0x…              hex, with or without TRON's prefix

Source: tronprotocol/documentation, "Address".
"""

import re
from hashlib import sha256
from typing import Final

from consensus.ids import Address
from node.exits import ErrorId, UsageError
from node.text.base58 import DIGITS, decode_base58, encode_base58
from node.text.value_parsers import has_bad_checksum, line

PREFIX: Final = b"\x41"
_CHECK_BYTES: Final = 4
_SHOWN_MAX: Final = 80
"""The number of input characters that an error message repeats."""


def format_address(address: Address) -> str:
    """Format an address in base58 (T…), as wallets show it."""
    body = PREFIX + address
    return encode_base58(body + _check(body))


def parse(text: str) -> Address:
    """Parse an address, ignoring whitespace and punctuation copied with it. Raises UsageError with the cause."""
    plain = _plain(text)
    shown = repr(text[:_SHOWN_MAX])
    if match := re.fullmatch("(?:0[xX])?(?:41)?([0-9a-fA-F]{40})", plain):
        if has_bad_checksum(match[1]):
            raise UsageError(
                f"{shown} contains a typo, because its capitalisation checksum is wrong: copy the address again",
                ErrorId.ADDRESS_CHECKSUM,
            )
        return Address(bytes.fromhex(match[1]))
    if not re.fullmatch(f"T[{DIGITS}]{{33}}", plain):
        raise UsageError(
            f"{shown} is not a TRON address, which is T followed by 33 letters and digits: {_fault(plain)}",
            ErrorId.TRON_ADDRESS_INVALID,
        )
    data = decode_base58(plain, 25)  # 34 digits that start with T always fit
    body = data[:-_CHECK_BYTES]
    check = data[-_CHECK_BYTES:]
    if body[:1] != PREFIX or _check(body) != check:
        raise UsageError(
            f"{shown} contains a typo, because its checksum is wrong: copy the address again", ErrorId.ADDRESS_CHECKSUM
        )
    return Address(body[1:])


def parse_recipient(text: str) -> Address:
    """Parse an address that is to receive money or control it. Unlike `parse`, refuse Ethereum's notation.

    An exchange's deposit address for Ethereum is nobody's on TRON, although its bytes are a valid TRON address.
    """
    if is_ethereum(text):
        raise UsageError(
            f"{text[:_SHOWN_MAX]!r} is an Ethereum address, and money sent to it on TRON may be lost: choose the "
            "network TRON (TRC-20) in your wallet or exchange and copy the address that starts with T; "
            "`lucid-node wallet` shows a node's own"
        )
    return parse(text)


def is_ethereum(text: str) -> bool:
    """Return whether an address is written as on Ethereum and on our chain: in hex, without TRON's prefix."""
    return re.fullmatch("(?:0[xX])?[0-9a-fA-F]{40}", _plain(text)) is not None


def _plain(text: str) -> str:
    return "".join(line(text[:1000]).split()).strip("\"'`<>(),.;")


def _fault(plain: str) -> str:
    if wrong := sorted(set(plain) - set(DIGITS)):
        return f"{wrong[0]!r} is not allowed"
    return "copy the whole address" if plain.startswith("T") else "it does not start with T"


def _check(body: bytes) -> bytes:
    return sha256(sha256(body).digest()).digest()[:_CHECK_BYTES]
