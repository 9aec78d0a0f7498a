"""What a guest signs for: the frames that were on his screen, by the bytes that were recorded.

    each frame as it came ── on the screen ──→ a run without a hole ── every few seconds, signed by his node ──→ the audit trail

Neither side can say later that something else was shown: the owner lacks the guest's key, and the guest's receipt names bytes
that the recording has. Whoever may play the recording compares the two.
"""

import json
from bisect import bisect
from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import Annotated, Any, ClassVar, Final, NamedTuple

from blake3 import blake3

from consensus.ids import Digest, Network, NodeId, SessionId
from consensus.records import Size, pack
from consensus.signing import verify
from node.sessions.playback import Recording
from pipeline.proofs.manifest import Opening
from pipeline.stream import Stream
from pipeline.video.boxes import time_of
from pipeline.video.fmp4 import boxes

FRAMES_MAX: Final = 1_000
"""That wait to be shown; a page that confirms none signs for none."""
RECEIPTS_BURST: Final = 10


@dataclass(frozen=True, slots=True)
class SeenFrames:
    """Consecutive frames of a recording that were on a guest's screen."""

    VERSION: ClassVar = 1
    session: Annotated[SessionId, Size(32)]
    first: int
    """When the first was taken, in ms since the session's opening, as it says itself."""
    last: int
    frames: int
    digest: Annotated[Digest, Size(32)]
    """BLAKE3 over the BLAKE3 of each, `moof` and `mdat`."""


class ShownFrames:
    """Frames in a row, as they are shown."""

    def __init__(self, session: SessionId) -> None:
        self._session = session
        self._come = deque[tuple[int, int, bytes]]()
        self._number = self._first = self._last = self._frames = 0
        self._digest = blake3()

    def came(self, number: int, frame: bytes) -> None:
        """A frame is on its way to the page."""
        self._come.append((number, time_of(frame), blake3(frame).digest()))
        if len(self._come) > FRAMES_MAX:
            self._come.popleft()

    def shown(self, number: int) -> SeenFrames | None:
        """A frame is on the screen; what was shown before it, if that ends with a hole."""
        while self._come and self._come[0][0] < number:
            self._come.popleft()
        if not self._come or self._come[0][0] != number:
            return None
        _, at, digest = self._come.popleft()
        ended = self.end() if self._frames and number != self._number + 1 else None
        self._first = self._first if self._frames else at
        self._number, self._last, self._frames = number, at, self._frames + 1
        self._digest.update(digest)
        return ended

    def end(self) -> SeenFrames | None:
        """What was shown since the last receipt, if anything; another run begins."""
        if not self._frames:
            return None
        seen = SeenFrames(self._session, self._first, self._last, self._frames, Digest(self._digest.digest()))
        self._frames, self._digest = 0, blake3()
        return seen


class ReceiptBudget:
    """Limits the receipts for interrupted runs, since a desktop disconnects a guest who fills its audit trail."""

    def __init__(self) -> None:
        self._left, self._at = float(RECEIPTS_BURST), 0.0

    def spend(self, now: float) -> bool:
        """Return whether another receipt may be sent; the budget grows by one a second."""
        self._left, self._at = min(RECEIPTS_BURST, self._left + now - self._at), now
        is_granted = self._left >= 1
        self._left -= is_granted
        return is_granted


class GuestReceipt(NamedTuple):
    """What a guest's node signed, as the trail has it."""

    node: NodeId
    seen: SeenFrames
    signature: bytes

    def is_signed(self, network: Network) -> bool:
        """Whether it was that node."""
        return verify(self.node, self.signature, "seen", network, pack(self.seen))


def checked_receipt(node: NodeId, opening: Opening, said: Any) -> dict[str, Any] | None:
    """Return the audit trail's fields for a receipt that a guest has sent, or None if its signature is wrong."""
    digest, signature = Digest(bytes.fromhex(said["digest"])), bytes.fromhex(said["signature"])
    first, last, count = (int(said[name]) for name in ("first", "last", "frames"))
    seen = SeenFrames(opening.session, first, last, count, digest)
    if len(digest) != 32 or not GuestReceipt(node, seen, signature).is_signed(opening.network):
        return None
    return {"first": first, "last": last, "frames": count, "digest": digest.hex(), "signature": signature.hex()}


class Frame(NamedTuple):
    """One of a recording: when it was taken, and its BLAKE3."""

    at: int
    digest: bytes


def frames(video: Iterable[bytes]) -> Iterator[Frame]:
    """The frames of a recording's video stream."""
    head = b""
    for name, _, _, data in boxes(video, {b"moof", b"mdat"}):
        if name == b"mdat" and head:
            yield Frame(time_of(head), blake3(head + data).digest())
        head = data if name == b"moof" else b""


class Sight(NamedTuple):
    """What one guest signed for, and how many frames of it are those of the recording."""

    signed: int
    same: int


def receipts(trail: Iterable[bytes], session: SessionId) -> Iterator[GuestReceipt]:
    """Those in an audit trail, given in any portions."""
    rest = b""
    for portion in trail:
        *lines, rest = (rest + portion).split(b"\n")
        for line in lines:
            if b'"k":"seen"' not in line:
                continue
            told = json.loads(line)
            digest, signature = Digest(bytes.fromhex(told["digest"])), bytes.fromhex(told["signature"])
            seen = SeenFrames(session, told["first"], told["last"], told["frames"], digest)
            yield GuestReceipt(NodeId(bytes.fromhex(told["node"])), seen, signature)


def compared(signed: Iterable[GuestReceipt], recorded: Sequence[Frame], network: Network) -> dict[NodeId, Sight]:
    """By guest, what he signed for beside what was recorded; a receipt that he did not sign counts as none of the same."""
    found = dict[NodeId, Sight]()
    for one in signed:
        seen, before = one.seen, found.get(one.node, Sight(0, 0))
        first, last = (bisect(recorded, at, key=lambda frame: frame.at) for at in (seen.first - 1, seen.last))
        digest = blake3(b"".join([frame.digest for frame in recorded[first:last]])).digest()
        is_same = (last - first, digest) == (seen.frames, seen.digest) and one.is_signed(network)
        found[one.node] = Sight(before.signed + seen.frames, before.same + is_same * seen.frames)
    return found


def guests_sights(recording: Recording) -> dict[NodeId, Sight]:
    """The same of a recording that can be opened; raises Damaged."""
    opening = recording.opening
    if Stream.AUDIT not in opening.streams:
        return {}
    signed = receipts(recording.plain(Stream.AUDIT), opening.session)
    return compared(signed, [*frames(recording.plain(Stream.VIDEO))], opening.network)
