"""The messages between the daemon and a worker process. Each is u32 length ‖ CBOR:

    [number, verb, arguments …] ──→          ←── [number, 0, result]  or  [number, fault, message]

Both ends are from the same release on the same machine, so the protocol may change between releases. This module is
separate from the client so that a worker need not import trio.
"""

from collections.abc import Sequence
from enum import IntEnum
from typing import Any, Final

from consensus.encoding import MalformedError, decode, encode

FRAME_BYTES_MAX: Final = 64 << 20
LENGTH_BYTES: Final = 4
READY: Final = 0
"""The number of the unsolicited message with which a worker announces that it is ready."""


class VerbFault(IntEnum):
    """The reason why a call to a worker process failed."""

    NONE = 0
    INVALID = 1
    """The worker rejected the request as invalid."""
    UNKNOWN = 2
    """The request refers to an object that the worker does not have."""
    DISK = 3
    """A write to the disk failed."""
    UNAVAILABLE = 4
    """The servers that the worker queried do not respond, or contradict each other."""
    CRASHED = 5
    """Several workers in a row died during the request. That says nothing about its validity."""
    DAMAGED = 6
    """The worker's database is damaged."""


def frame(value: Sequence[Any]) -> bytes:
    """Encode a message with its length prefix."""
    data = encode(list(value))
    return len(data).to_bytes(LENGTH_BYTES, "big") + data


def length_of(head: bytes) -> int:
    """Decode a length prefix. Raise MalformedError if it exceeds the limit."""
    size = int.from_bytes(head, "big")
    if size > FRAME_BYTES_MAX:
        raise MalformedError("a message between the daemon and its worker process exceeds the size limit")
    return size


def read(data: bytes) -> list[Any]:
    """Decode the body of a message."""
    message = decode(data)
    if not isinstance(message, list) or len(message) < 2:
        raise MalformedError("a message between the daemon and its worker process does not name an operation")
    return message
