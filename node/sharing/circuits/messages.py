"""The messages that carry one connection over several circuits. Each is the content of a CIRCUIT message.

    type u8 ‖ numbers, u64 big-endian each ‖ data

After START, the connection's ordinary messages form one byte stream in each direction, which DATA carries in pieces.
The viewer has the same messages, in page/src/circuits/messages.ts.
"""

from enum import IntEnum, unique
from typing import Final, NamedTuple

from node.sharing.protocol import BadMessageError, SharingMessage, SharingMessageKind

FEATURE: Final = "circuits"
"""What WELCOME offers if the guest may send START."""
SECRET_BYTES: Final = 32
PIECE_BYTES: Final = 8 << 10
"""The most data in one message. A slow circuit then delivers often enough to be told from a stalled one."""


@unique
class CircuitMessageType(IntEnum):
    """The type of a message, as one letter."""

    START = ord("s")
    """Guest: nothing. Owner: the connection's secret. It is each side's last message outside the stream."""
    JOIN = ord("j")
    """Guest: the secret, as the first message on an additional circuit."""
    DATA = ord("d")
    """Both: an offset in the stream, and the bytes from there."""
    PING = ord("p")
    """Guest: the bytes received, a time, and the number of its latest choice if it chose this circuit, or else 0."""
    PONG = ord("q")
    """Owner: the bytes received, and the time from the PING."""
    ADDRESS = ord("a")
    """Guest: a number for a temporary onion address. Owner: that number and the host name, unless it is refused.

    Repeating a number asks the owner to close that address's circuits first.
    """
    WITHDRAW = ord("w")
    """Guest: the number of an address that it no longer needs."""


_NUMBERS: Final = dict(zip(CircuitMessageType, (0, 0, 1, 3, 2, 1, 1), strict=True))


class CircuitMessage(NamedTuple):
    """A message about the circuits of a connection."""

    type: CircuitMessageType
    numbers: tuple[int, ...] = ()
    data: bytes = b""

    def pack(self) -> bytes:
        """Encode the message for a stream."""
        numbers = b"".join(number.to_bytes(8, "big") for number in self.numbers)
        return SharingMessage(SharingMessageKind.CIRCUIT, bytes((self.type,)) + numbers + self.data).pack()


def read_circuit_message(content: bytes) -> CircuitMessage:
    """Decode the content of a CIRCUIT message. Raises BadMessageError."""
    try:
        kind = CircuitMessageType(content[0])
    except (IndexError, ValueError):
        raise BadMessageError("unknown message about circuits") from None
    end = 1 + 8 * _NUMBERS[kind]
    if not end <= len(content) <= end + PIECE_BYTES:
        raise BadMessageError("a message about circuits has the wrong size")
    numbers = tuple(int.from_bytes(content[at : at + 8], "big") for at in range(1, end, 8))
    return CircuitMessage(kind, numbers, content[end:])
