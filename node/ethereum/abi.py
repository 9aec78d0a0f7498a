"""The contract ABI, through eth_abi.

The library is imported on first use, because it loads pydantic and a parser generator. Calls that consist of whole
words, as all those of an idle node do, are encoded without it.
"""

from collections.abc import Sequence
from typing import Any, Final

from consensus.errors import LucidError

_WORD_BYTES: Final = 32


class AbiError(LucidError):
    """The data is not an encoding of the given types."""


def encode(types: Sequence[str], values: Sequence[object]) -> bytes:
    """Encode values of the given ABI types."""
    try:
        return _encode_sequence(types, values)
    except ValueError:
        from eth_abi import abi

    return abi.encode(types, values)


def _encode_sequence(types: Sequence[str], values: Sequence[object]) -> bytes:
    """Encode words, fixed groups of words, and dynamic arrays of these. Raises ValueError for anything else."""
    parts = [(kind.endswith("[]"), _encode_item(kind, value)) for kind, value in zip(types, values, strict=True)]
    head_bytes = sum(_WORD_BYTES if is_array else len(part) for is_array, part in parts)
    head, tail = bytearray(), bytearray()
    for is_array, part in parts:
        if is_array:
            head += _encode_word("uint256", head_bytes + len(tail))
            tail += part
        else:
            head += part
    return bytes(head + tail)


def _encode_item(kind: str, value: object) -> bytes:
    if kind.endswith("[]") and isinstance(value, list):
        return _encode_word("uint256", len(value)) + _encode_sequence([kind[:-2]] * len(value), value)
    if isinstance(value, list) and kind == f"bytes32[{len(value)}]":
        return b"".join(_encode_word("bytes32", word) for word in value)
    if kind.endswith(")") and isinstance(value, tuple):
        return b"".join(_encode_word(*field) for field in zip(kind[1:-1].split(","), value, strict=True))
    return _encode_word(kind, value)


def _encode_word(kind: str, value: object) -> bytes:
    if isinstance(value, bytes) and (kind, len(value)) in {("address", 20), ("bytes32", 32)}:
        return value.rjust(_WORD_BYTES, b"\0")
    if isinstance(value, bool) and kind == "bool":
        return value.to_bytes(_WORD_BYTES, "big")
    if type(value) is int and kind.startswith("uint") and 0 <= value < 1 << int(kind.removeprefix("uint")):
        return value.to_bytes(_WORD_BYTES, "big")
    raise ValueError(f"not a word of type {kind}")


def decode(types: Sequence[str], data: bytes) -> tuple[Any, ...]:
    """Decode values of the given ABI types. Raises AbiError."""
    from eth_abi import abi, exceptions

    try:
        return abi.decode(types, data)
    except exceptions.DecodingError as error:
        raise AbiError(str(error)) from error
