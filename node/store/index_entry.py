"""One session's entry in the owner's index, and the index's keys. Reading these does not need the CRDT (index.py)."""

from contextlib import suppress
from dataclasses import dataclass
from typing import Final, Literal, NamedTuple

from blake3 import blake3

from consensus.encoding import MalformedError, decode, encode
from consensus.ids import Millis, NodeId, SessionId
from pipeline.sealing.seal import RecordKey, expand, extract

LABEL: Final = b"lucid/index/v1"
KEY_ID_BYTES: Final = 8
CONFIRMED_HOLDS: Final = 64
"""So many holds of a session, the newest, are confirmed by name."""


@dataclass(frozen=True, slots=True)
class Remark:
    """A note, or a legal hold with its reason."""

    at: Millis
    text: str


@dataclass(frozen=True, slots=True, order=True)
class Bookmark:
    """A position in a recording, with a comment."""

    position: int
    """Milliseconds since the first frame."""
    at: Millis
    id: bytes
    author: str
    text: str


class ReleasedHold(NamedTuple):
    """A former legal hold, and who released it, when and why."""

    at: Millis
    reason: str
    released_at: Millis
    released_by: str
    release_reason: str

    @classmethod
    def read(cls, value: object) -> "ReleasedHold | None":
        """Return the released hold in a decoded array of its fields, or None if it is something else."""
        match value:
            case [int(at), str(reason), int(released_at), str(released_by), str(release_reason)]:
                return cls(Millis(at), reason, Millis(released_at), released_by, release_reason)
            case _:
                return None


class Whereabouts(NamedTuple):
    """What the device that has a session tells the owner's other devices."""

    node: NodeId
    name: str
    length_ms: int | None
    """None while the session is open."""
    confirmed: bytes
    """The `hold_id` of each legal hold that the device has stored, and so obeys."""
    recorder: bytes = b""
    """The node that recorded it, if the device has received it."""
    recorder_name: str = ""

    def to_bytes(self) -> bytes:
        """Return the encoding for `IndexEntry.dossier`."""
        # Release 0.7.0 reads only arrays of four, and must still see that the holds of own sessions are confirmed.
        return encode([*self] if self.recorder else [*self[:4]])


def hold_id(hold: Remark) -> bytes:
    """Return the 8 bytes that name a legal hold."""
    return blake3(encode([hold.at, hold.text])).digest(length=8)


@dataclass(frozen=True, slots=True)
class IndexEntry:
    """The merged annotations of one session."""

    session: SessionId
    label: str = ""
    started: Millis | None = None
    dossier: bytes | None = None
    notes: tuple[Remark, ...] = ()
    holds: tuple[Remark, ...] = ()
    deletion: bytes | None = None
    """The signed record that its chunks were deleted."""
    bookmarks: tuple[Bookmark, ...] = ()
    released_holds: tuple[ReleasedHold, ...] = ()

    @property
    def legal_hold(self) -> bool:
        """Whether any device has put the session on legal hold."""
        return bool(self.holds)

    @property
    def whereabouts(self) -> Whereabouts | None:
        """Where the session is, if a paired device has said so. Those up to 0.6.0 do not."""
        with suppress(MalformedError):
            match decode(self.dossier or b"\x80"):
                case [bytes(node), str(name), int() | None as length_ms, bytes(confirmed)]:
                    return Whereabouts(NodeId(node), name, length_ms, confirmed)
                case [bytes(node), str(name), int() | None as length_ms, bytes(confirmed), bytes(key), str(called), *_]:
                    return Whereabouts(NodeId(node), name, length_ms, confirmed, key, called)
                case _:
                    pass
        return None

    def hold_state(self, *, has_recording: bool) -> Literal["confirmed", "requested", "late"] | None:
        """Return whether the legal holds protect the recording, given whether this device has it."""
        if not self.holds:
            return None
        if has_recording:
            return "confirmed"
        if self.deletion is not None:
            return "late"
        confirmed = b"" if self.whereabouts is None else self.whereabouts.confirmed
        # One is not enough: the recorder may have released that one already, and never heard of the others.
        is_confirmed = all(hold_id(hold) in confirmed for hold in self.holds[-CONFIRMED_HOLDS:])
        return "confirmed" if is_confirmed else "requested"


def derive_key(master: bytes) -> tuple[bytes, RecordKey]:
    """Derive the key ID and the index key from a master key."""
    whole = expand(extract(LABEL, master), LABEL, KEY_ID_BYTES + 64)
    return whole[:KEY_ID_BYTES], RecordKey(whole[KEY_ID_BYTES : KEY_ID_BYTES + 32], whole[KEY_ID_BYTES + 32 :])


def key_id(master: bytes) -> bytes:
    """Return the ID by which encrypted index updates name their master key."""
    return derive_key(master)[0]
