"""The stored form of an outgoing call. The outbox writes these rows, and the anchor evidence is built from them.

outbox     purpose (session, kind, number)     ──→ the call and its signed transactions
"""

from dataclasses import dataclass
from typing import Annotated, ClassVar, Final

from consensus.encoding import decode
from consensus.ids import Address, Millis, keccak256
from consensus.records import Most, Size, from_value

OUTBOX: Final = "outbox"
OPEN = "open"
HEAD = "head"
COMMIT = "commit"
CLOSE = "close"
"""The kinds of call that a session makes."""
EARLIER_MAX: Final = 32
BYTES_MAX: Final = 120_000
"""The transaction size limit, which is below the 128 KiB that other clients accept."""


@dataclass(frozen=True, slots=True)
class WantedCall:
    """A contract call or coin transfer as stored in this node's queue of outgoing transactions."""

    VERSION: ClassVar = 2
    number: int
    """The sequence number. Calls are sent in this order."""
    account: Annotated[Address, Size(20)]
    """The sending account."""
    to: Annotated[Address, Size(20)]
    data: Annotated[bytes, Most(BYTES_MAX)]
    gas: int
    wanted: Millis
    signed: Annotated[bytes, Most(2 * BYTES_MAX)]
    """The signed transaction. Empty until it has been signed."""
    earlier: Annotated[tuple[Annotated[bytes, Size(32)], ...], Most(EARLIER_MAX)]
    """The hashes of earlier signed versions, which another branch may include."""
    name: Annotated[bytes, Most(32)]
    """The hash of the final payload that includes it. Empty until then."""
    block: int
    """That payload's number."""
    ok: bool
    """Whether the call succeeded. Only meaningful once it is final."""

    value: int = 0
    """The value transferred, in wei."""

    @property
    def hashes(self) -> tuple[bytes, ...]:
        """The hashes of all transactions signed for this call, newest first."""
        return (*([keccak256(self.signed)] if self.signed else ()), *self.earlier)


def read_wanted(row: bytes) -> WantedCall:
    """Decode a stored call, upgrading version 1, which had no `value`. Raises MalformedError."""
    kept = decode(row)
    return from_value(
        WantedCall, {**kept, "v": 2, "value": 0} if isinstance(kept, dict) and kept.get("v") == 1 else kept
    )
