"""The contract ABI, through eth_abi. It is imported on first use, because it compiles a grammar on import."""

from collections.abc import Sequence
from typing import Any

from consensus.errors import LucidError


class AbiError(LucidError):
    """The data is not an encoding of the given types."""


def encode(types: Sequence[str], values: Sequence[object]) -> bytes:
    """Encode values of the given ABI types."""
    from eth_abi import abi

    return abi.encode(types, values)


def decode(types: Sequence[str], data: bytes) -> tuple[Any, ...]:
    """Decode values of the given ABI types. Raises AbiError."""
    from eth_abi import abi, exceptions

    try:
        return abi.decode(types, data)
    except exceptions.DecodingError as error:
        raise AbiError(str(error)) from error
