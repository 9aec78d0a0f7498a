"""Encoding RLP, and decoding it safely. Nesting depth is checked before the recursive decoder runs.

py-evm needs a higher recursion limit than the library's C code has stack for: 60 KB of nested lists would crash the
process. Real Ethereum data nests six levels deep.

The library loads pydantic, so it is imported only for decoding, which an idle daemon does not need.
"""

from collections.abc import Sequence
from typing import Any, Final

from consensus.encoding import MalformedError

DEPTH_MAX: Final = 16


def encode_rlp(item: bytes | int | Sequence[Any]) -> bytes:
    """Encode bytes, a non-negative integer, or a nested list of these."""
    if isinstance(item, int):
        item = _shortest_bytes(item)
    if not isinstance(item, bytes | bytearray):
        return _with_length(0xC0, b"".join(map(encode_rlp, item)))
    return bytes(item) if len(item) == 1 and item[0] < 0x80 else _with_length(0x80, bytes(item))


def _with_length(base: int, content: bytes) -> bytes:
    if len(content) < 56:
        return bytes([base + len(content)]) + content
    length = _shortest_bytes(len(content))
    return bytes([base + 55 + len(length)]) + length + content


def _shortest_bytes(number: int) -> bytes:
    return number.to_bytes((number.bit_length() + 7) // 8, "big")


def check_depth(data: bytes) -> None:
    """Raise MalformedError if lists nest too deeply, in O(items). Other errors are left to the decoder."""
    at = 0
    ends = list[int]()
    while at < len(data):
        while ends and at >= ends[-1]:
            ends.pop()
        head = data[at]
        if head < 0x80:
            at += 1
        elif head < 0xC0:
            start, size = _span(data, at, head - 0x80)
            at = start + size
        else:
            at, size = _span(data, at, head - 0xC0)
            ends.append(at + size)
            if len(ends) > DEPTH_MAX:
                raise MalformedError(f"RLP lists are nested deeper than {DEPTH_MAX}")


def _span(data: bytes, at: int, size: int) -> tuple[int, int]:
    """Return the offset and length of an item's content."""
    if size < 56:
        return at + 1, size
    wide = size - 55
    return at + 1 + wide, int.from_bytes(data[at + 1 : at + 1 + wide], "big")


def decode_rlp(data: bytes) -> Any:
    """Decode untrusted RLP into bytes and nested lists. Raises MalformedError."""
    import rlp
    from rlp.exceptions import RLPException

    check_depth(data)
    try:
        return rlp.decode(data)
    except (RLPException, ValueError, TypeError, IndexError, OverflowError) as error:
        raise MalformedError(f"the bytes are not valid RLP: {type(error).__name__}") from error
