"""A receipt: the local record of which sessions a destination holds.

Its file has a SHA-256 checksum of the rest, a line of JSON, and the session IDs, first those that are complete and then
the others.
"""

import hashlib
import json
from dataclasses import dataclass, field
from typing import Final

from consensus.ids import Millis, SessionId
from node.backup_destinations.destination import Destination, unlisted_destination

_VERSION: Final = 1
_ID_BYTES: Final = 32
_CHECKSUM_BYTES: Final = 32


@dataclass(frozen=True, slots=True)
class BackupReceipt:
    """The sessions at one destination."""

    key: str
    """The destination's key (node/backup_destinations/destination)."""
    made: Millis
    """The time of its newest snapshot."""
    append_only: bool = False
    same_disk: bool = False
    """Whether it shares a physical disk with the data directory (node/home/disks)."""
    with_recordings: bool = True
    """Whether the newest backup was set to include the recordings."""
    complete: frozenset[SessionId] = frozenset()
    """The sessions whose manifest, other records and chunks are all known to be there."""
    present: frozenset[SessionId] = frozenset()
    """The sessions of which any content may still be there. In a loaded receipt, this includes `complete`."""
    deleted_elsewhere: frozenset[SessionId] = frozenset()
    """The sessions that the newest backup left out, because another data directory had deleted them there."""
    listed: Destination | None = field(default=None, compare=False)
    """The entry in the list of destinations, which `load_receipts` adds."""

    @property
    def destination(self) -> Destination:
        """The destination that this receipt describes."""
        return self.listed or unlisted_destination((), self.key)

    @property
    def is_protection(self) -> bool:
        """Whether its complete sessions count as backed up: it is in use, and on another disk than the data."""
        return not self.same_disk and not self.destination.is_retired

    @property
    def title(self) -> str:
        """The path or URL at which the destination was last seen."""
        return self.destination.location

    @property
    def label(self) -> str:
        """The destination's description in messages."""
        return self.destination.label


def pack_receipt(receipt: BackupReceipt) -> bytes:
    """Return the content of a receipt's file."""
    flags = [receipt.append_only, receipt.same_disk, receipt.with_recordings]
    elsewhere = sorted(session.hex() for session in receipt.deleted_elsewhere)
    header = json.dumps([_VERSION, receipt.key, receipt.made, *flags, len(receipt.complete), *elsewhere])
    body = b"".join([header.encode(), b"\n", *sorted(receipt.complete), *sorted(receipt.present - receipt.complete)])
    return hashlib.sha256(body).digest() + body


def parse_receipt(data: bytes) -> BackupReceipt:
    """Parse a receipt's file. Raises ValueError."""
    body = data[_CHECKSUM_BYTES:]
    if hashlib.sha256(body).digest() != data[:_CHECKSUM_BYTES]:
        raise ValueError("the checksum does not match")
    header, _, packed = body.partition(b"\n")
    match json.loads(header):
        case [1, str(key), int(made), bool(append_only), bool(same_disk), bool(with_recordings), int(count), *others]:
            sessions = [SessionId(packed[at : at + _ID_BYTES]) for at in range(0, len(packed), _ID_BYTES)]
            complete = frozenset(sessions[:count])
            present = complete.union(sessions[count:]) if count < len(sessions) else complete
            elsewhere = frozenset(SessionId(bytes.fromhex(session)) for session in others)
            return BackupReceipt(
                key, Millis(made), append_only, same_disk, with_recordings, complete, present, elsewhere
            )
        case _:
            raise ValueError("the header has an unknown format")
