"""Base58 with Bitcoin's alphabet, in which TRON addresses and libp2p peer IDs are written."""

from typing import Final

DIGITS: Final = "123456789ABCDEFGHJKLMNPQRSTUVWXYZabcdefghijkmnopqrstuvwxyz"


def encode_base58(data: bytes) -> str:
    """Encode bytes as one number, after a digit for each leading zero byte."""
    number = int.from_bytes(data, "big")
    text = ""
    while number:
        number, digit = divmod(number, 58)
        text = DIGITS[digit] + text
    return DIGITS[0] * (len(data) - len(data.lstrip(b"\0"))) + text


def decode_base58(text: str, length: int) -> bytes:
    """Decode text into `length` bytes. Raises ValueError for other characters, and OverflowError for too many."""
    number = 0
    for letter in text:
        number = 58 * number + DIGITS.index(letter)
    return number.to_bytes(length, "big")
