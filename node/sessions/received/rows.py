"""What the store keeps about a received session, besides its signed records.

    table      key             value
    received   session         SessionOrigin
    foreign    session, part   the anchors that came with it, in the bundle encoding

A received session is neither replicated nor anchored: both are its recorder's business.
"""

from dataclasses import dataclass
from typing import Annotated, ClassVar, Final

from consensus.ids import Millis, NodeId, SessionId
from consensus.records import Most, Size, unpack
from pipeline.proofs.handover_record import Recipient

RECEIVED: Final = "received"
FOREIGN_ANCHORS: Final = "foreign"
ANCHOR_PART_BYTES: Final = 4 << 20
"""The size of a row of anchors: those of a session of months exceed a MongoDB document."""


@dataclass(frozen=True, slots=True)
class SessionOrigin:
    """How a session came into this library."""

    VERSION: ClassVar = 1
    holder: Recipient
    """The session's secret, sealed to this node's identity. That identity also signs the session's removal."""
    recorder: Annotated[NodeId, Size(32)]
    at: Millis
    generation: int
    """This node's newest master key at the time. Backups hide the session's removal from older ones."""
    size: int
    """The bytes of its chunks."""
    records_size: int
    source_deletion: Annotated[bytes, Most(4096)] = b""
    """The recorder's signed deletion of its own copy, which does not bind this library."""


def read_received(row: bytes | None) -> SessionOrigin | None:
    """Decode a row of RECEIVED. Raises MalformedError."""
    return None if row is None else unpack(SessionOrigin, row)


def anchor_keys(session: SessionId, anchors: bytes) -> dict[tuple[SessionId, int], bytes]:
    """Return the rows of FOREIGN_ANCHORS that hold a session's anchors."""
    starts = range(0, len(anchors), ANCHOR_PART_BYTES)
    return {(session, part): anchors[start : start + ANCHOR_PART_BYTES] for part, start in enumerate(starts)}
