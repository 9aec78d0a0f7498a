"""View receipts: a guest's signed statement of which recorded frames were on the guest's screen.

    frames received ── shown ──→ a consecutive run ── signed by the guest's node every few seconds ──→ audit trail

Neither side can later claim that something else was shown: the owner does not have the guest's key, and the receipt
refers to bytes in the recording. Anyone who can play the recording can compare the two.
"""

import json
from bisect import bisect
from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from typing import Any, Final, NamedTuple

from blake3 import blake3

from consensus.encoding import MalformedError
from consensus.ids import Digest, Network, NodeId, SessionId
from consensus.records import pack, unpack
from node.sessions.export.playback import Recording
from pipeline.proofs.delivery import ReceiptClaim, SeenFrames, ViewReceipt
from pipeline.proofs.manifest import Opening
from pipeline.sources.activity.audit_buffer import has_event
from pipeline.stream import Stream
from pipeline.video.boxes import time_of
from pipeline.video.fmp4 import boxes

FRAMES_MAX: Final = 1_000
"""Maximum frames waiting to be shown. If a page acknowledges none, none are signed for."""
RECEIPTS_BURST: Final = 10


class ShownFrames:
    """Collects runs of consecutive frames as the viewer shows them."""

    def __init__(self, session: SessionId) -> None:
        self._session = session
        self._come = deque[tuple[int, int, bytes]]()
        self._number = self._first = self._last = self._frames = 0
        self._digest = blake3()

    def record_received(self, number: int, frame: bytes) -> None:
        """Record a frame that is being sent to the page."""
        self._come.append((number, time_of(frame), blake3(frame).digest()))
        if len(self._come) > FRAMES_MAX:
            self._come.popleft()

    def record_shown(self, number: int) -> SeenFrames | None:
        """Record that a frame was shown. If frames were skipped before it, return the run that this ends."""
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
        """Return the frames shown since the last view receipt, if any, and start collecting for the next."""
        if not self._frames:
            return None
        seen = SeenFrames(self._session, self._first, self._last, self._frames, Digest(self._digest.digest()))
        self._frames, self._digest = 0, blake3()
        return seen


class ReceiptBudget:
    """Limits the extra view receipts sent after skipped frames: a desktop disconnects a guest who sends too many."""

    def __init__(self) -> None:
        self._left = float(RECEIPTS_BURST)
        self._at = 0.0

    def spend(self, now: float) -> bool:
        """Return whether another receipt may be sent; the budget grows by one a second."""
        self._left = min(RECEIPTS_BURST, self._left + now - self._at)
        self._at = now
        is_granted = self._left >= 1
        self._left -= is_granted
        return is_granted


class GuestReceipt(NamedTuple):
    """A receipt signed by a guest's node, as stored in the audit trail."""

    node: NodeId
    seen: SeenFrames
    signature: bytes
    claim: ReceiptClaim = ReceiptClaim.SHOWN

    def is_signed(self, network: Network) -> bool:
        """Return whether the node's signature is valid."""
        return ViewReceipt(Stream.VIDEO, self.claim, self.seen, self.signature).is_signed(self.node, network)


def verify_view_receipt(node: NodeId, opening: Opening, fields: Any) -> ViewReceipt | None:
    """Parse a receipt that a guest has sent. Return None if it is malformed or its signature is wrong."""
    try:
        first, last, count = (int(fields[name]) for name in ("first", "last", "frames"))
        seen = SeenFrames(opening.session, first, last, count, Digest(bytes.fromhex(fields["digest"])))
        claim = ReceiptClaim[fields.get("claim", "shown").upper()]
        receipt = ViewReceipt(int(fields.get("stream", Stream.VIDEO)), claim, seen, bytes.fromhex(fields["signature"]))
        receipt = unpack(ViewReceipt, pack(receipt))  # checks the sizes and ranges
    except (KeyError, TypeError, ValueError, AttributeError, OverflowError, MalformedError):
        return None
    return receipt if receipt.stream == Stream.VIDEO and receipt.is_signed(node, opening.network) else None


def receipt_fields(seen: SeenFrames, signature: bytes) -> dict[str, object]:
    """Return a receipt's fields, as they appear in a guest's message and in the audit trail."""
    span = {"first": seen.first, "last": seen.last, "frames": seen.frames}
    return {**span, "digest": seen.digest.hex(), "signature": signature.hex()}


class Frame(NamedTuple):
    """A recorded frame's timestamp and BLAKE3."""

    at: int
    digest: bytes


def frames(video: Iterable[bytes]) -> Iterator[Frame]:
    """Yield the frames of a recording's video stream."""
    head = b""
    for name, _, _, data in boxes(video, {b"moof", b"mdat"}):
        if name == b"mdat" and head:
            yield Frame(time_of(head), blake3(head + data).digest())
        head = data if name == b"moof" else b""


class ViewCount(NamedTuple):
    """The number of frames that a guest signed for, and how many of them match the recording."""

    signed: int
    same: int
    received: int = 0
    """How many of the matching frames the guest signed for as received, and not as displayed."""


def receipts(trail: Iterable[bytes], session: SessionId) -> Iterator[GuestReceipt]:
    """Yield the guests' view receipts in an audit trail, which may be split into parts anywhere."""
    rest = b""
    for portion in trail:
        *lines, rest = (rest + portion).split(b"\n")
        for line in lines:
            if not (has_event(line, "seen") or has_event(line, "received")):
                continue
            event = json.loads(line)
            digest = Digest(bytes.fromhex(event["digest"]))
            signature = bytes.fromhex(event["signature"])
            seen = SeenFrames(session, event["first"], event["last"], event["frames"], digest)
            claim = ReceiptClaim.RECEIVED if event["k"] == ReceiptClaim.RECEIVED.domain else ReceiptClaim.SHOWN
            yield GuestReceipt(NodeId(bytes.fromhex(event["node"])), seen, signature, claim)


def compare_receipts(
    signed: Iterable[GuestReceipt], recorded: Sequence[Frame], network: Network
) -> dict[NodeId, ViewCount]:
    """Compare each guest's receipts with the recorded frames. A receipt with a bad signature matches no frames."""
    counts = dict[NodeId, ViewCount]()
    for receipt in signed:
        seen = receipt.seen
        before = counts.get(receipt.node, ViewCount(0, 0))
        first, last = (bisect(recorded, at, key=lambda frame: frame.at) for at in (seen.first - 1, seen.last))
        digest = blake3(b"".join([frame.digest for frame in recorded[first:last]])).digest()
        is_same = (last - first, digest) == (seen.frames, seen.digest) and receipt.is_signed(network)
        same = is_same * seen.frames
        received = same if receipt.claim is ReceiptClaim.RECEIVED else 0
        counts[receipt.node] = ViewCount(before.signed + seen.frames, before.same + same, before.received + received)
    return counts


def count_guest_views(recording: Recording) -> dict[NodeId, ViewCount]:
    """Count how many frames each guest signed for, and how many match the recording. Raises DamagedChunkError."""
    opening = recording.opening
    if Stream.AUDIT not in opening.streams:
        return {}
    signed = receipts(recording.plain(Stream.AUDIT), opening.session)
    return compare_receipts(signed, [*frames(recording.plain(Stream.VIDEO))], opening.network)
