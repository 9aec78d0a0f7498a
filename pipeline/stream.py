"""The data that sources send to a recording: streams, their fragments, and the gaps between fragments.

A session has a video stream, and optionally an audit trail and sound. A fragment is the smallest independently readable
unit (one fMP4 fragment, or some complete audit lines), so chunks are cut between fragments whenever their size allows.
"""

from dataclasses import dataclass
from enum import IntEnum
from typing import TYPE_CHECKING

from consensus.ids import Millis

if TYPE_CHECKING:
    from pipeline.proofs.wording import Wording


class Stream(IntEnum):
    """The streams of a session. The numbers are part of the stored formats."""

    VIDEO = 0
    AUDIT = 1
    SOUND = 2


@dataclass(frozen=True, slots=True)
class Fragment:
    """Consecutive bytes of a stream, with the times at which the source delivered the first and the last."""

    data: bytes
    first: Millis
    last: Millis


@dataclass(frozen=True, slots=True)
class Gap:
    """A period in which a source delivered nothing because of a crash, a pause or a suspend."""

    first: Millis
    last: Millis
    reason: "Wording"
    detail: str = ""
    """The source's own message. It may be private, so only the audit trail gets it."""


Piece = Fragment | Gap
