"""Size and count checks shared by the decoders of libp2p's protobuf messages. Each raises MalformedError."""

from collections.abc import Sequence
from typing import Any

from google.protobuf.message import DecodeError

from consensus.encoding import MalformedError


def parse_protobuf(kind: Any, data: bytes, most: int) -> Any:
    """Parse a protobuf message of at most `most` bytes."""
    if len(data) > most:
        raise MalformedError(f"a protobuf message of {len(data)} bytes exceeds the limit of {most}")
    try:
        return kind.FromString(data)
    except DecodeError as error:
        raise MalformedError("the data is not a valid protobuf message") from error


def check_size(what: str, value: bytes, most: int) -> bytes:
    """Return `value` if it has at most `most` bytes. `what` names it in the error."""
    if len(value) > most:
        raise MalformedError(f"{what} of {len(value)} bytes exceeds the limit of {most}")
    return value


def check_count(what: str, items: Sequence[Any], most: int) -> Sequence[Any]:
    """Return `items` if there are at most `most`. `what` names them in the error."""
    if len(items) > most:  # checked before any item is decoded
        raise MalformedError(f"{len(items)} {what} exceed the limit of {most}")
    return items
