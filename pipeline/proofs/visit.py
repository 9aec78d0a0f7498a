"""The verifier of visit files, whose format `pipeline.proofs.delivery` defines. It needs no secret, network or clock.

The file is read once, in pieces, up to the first fault. Any input is accepted. A chat line or a receipt that is invalid
but signed by the owner is only counted: as a fault, it would let the owner spoil the guest's evidence. The auditor's
page (page/visit.mjs) implements the same rules with the same messages. Source: docs/internals/formats.md.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import BinaryIO, Final

from blake3 import blake3

from consensus.encoding import MalformedError
from pipeline.proofs.bundle import Fault
from pipeline.proofs.delivery import CHAT_TAG, STATEMENT_TAG, Delivery, ReceiptClaim, open_statement
from pipeline.proofs.visit_verdict import TIME_MAX, VisitGap, VisitVerdict, read_chat_line
from pipeline.stream import Stream
from pipeline.video.boxes import time_of

RECORD_BYTES_MAX: Final = 1 << 16
"""The maximum size of the box of a statement or of a chat line."""
CHAT_LISTED_BYTES: Final = 8 << 20
"""How much chat a verdict lists. Further lines are verified and counted."""
GAPS_LISTED: Final = 1_000
"""How many gaps a verdict lists. Further gaps are counted."""
_PIECE: Final = 1 << 20
_FRAMES_END: Final = 1 << 32  # keeps the sums exact in JavaScript
_HEAD: Final = 8
_CONTENT: Final = 16  # the offset of the content in a tagged box


def is_visit_file(start: bytes) -> bool:
    """Return whether a file's first eight bytes are those of a visit file, or of any other MP4."""
    return start[4:8] in {b"ftyp", b"free"}


def verify_visit(file: BinaryIO, progress: Callable[[int], None] = lambda _done: None) -> VisitVerdict:
    """Verify a visit file. `progress` receives the number of bytes read. Raises only the file's own OSError."""
    verifier = _Verifier(_Boxes(file, progress))
    try:
        return verifier.run()
    except MalformedError as error:
        return VisitVerdict(fault=Fault(f"byte {verifier.at}", str(error)), valid_start=verifier.valid_start)


class _Boxes:
    """Reads MP4 boxes in sequence, with bounded memory."""

    def __init__(self, file: BinaryIO, progress: Callable[[int], None]) -> None:
        self._file = file
        self._progress = progress
        self.position = 0

    def head(self) -> bytes:
        """Read the size and type of the next box. Return nothing at the end of the file."""
        head = self._file.read(_HEAD)
        self.position += len(head)
        if 0 < len(head) < _HEAD:
            raise MalformedError("the file ends inside a box")
        if head and _size(head) < _HEAD:
            raise MalformedError("a box has an invalid size")
        return head

    def rest(self, head: bytes, digest: blake3) -> bytes:
        """Read the rest of a box, add all of it to `digest`, and return its first RECORD_BYTES_MAX bytes."""
        start = head
        digest.update(head)
        for piece in self._pieces(_size(head) - _HEAD):
            digest.update(piece)
            start += piece[: RECORD_BYTES_MAX - len(start)]
        return start

    def pair(self, head: bytes, second: bytes) -> tuple[bytes, bytes]:
        """Read a box and the one of type `second` after it. Return the first one's start and the digest of both."""
        digest = blake3()
        start = self.rest(head, digest)
        following = self.head()
        if following[4:] != second:
            raise MalformedError(f"the {head[4:].decode()} box is not followed by its {second.decode()} box")
        self.rest(following, digest)
        return start, digest.digest()

    def _pieces(self, left: int) -> Iterator[bytes]:
        while left:
            piece = self._file.read(min(left, _PIECE))
            if not piece:
                raise MalformedError("the file ends inside a box")
            left -= len(piece)
            self.position += len(piece)
            self._progress(self.position)
            yield piece


def _size(head: bytes) -> int:
    return int.from_bytes(head[:4], "big")


@dataclass(slots=True)
class _Block:
    """The items that were read since the last statement."""

    digest: blake3 = field(default_factory=blake3)
    items: int = 0
    frames: int = 0
    first: int = 0
    last: int = 0


class _Verifier:
    """The state of one verification. Its methods raise MalformedError at the first fault."""

    def __init__(self, boxes: _Boxes) -> None:
        self.at = 0
        """The offset of the header, item or statement that is being checked."""
        self.valid_start = 0
        self._boxes = boxes
        self._verdict = VisitVerdict()
        self._block = _Block()
        self._header = b""
        self._is_header_signed = True
        self._is_decodable = False  # whether an unbroken run of blocks leads here from a keyframe
        self._listed = set[bytes]()
        self._chat_bytes = 0

    def run(self) -> VisitVerdict:
        while head := self._boxes.head():
            match head[4:]:
                case b"ftyp":
                    self._add_header(self._boxes.pair(head, b"moov")[1])
                case b"moof":
                    self._add_frame(*self._boxes.pair(head, b"mdat"))
                case b"free":
                    self._add_tagged(head)
                case _:
                    raise MalformedError("a box of this type does not belong in a visit file")
            self.at = self._boxes.position
        if self._verdict.statement is None:
            raise MalformedError("the file contains no signed statement")
        if self._block.items or not self._is_header_signed:
            raise MalformedError("the end of the file is not signed")
        self._verdict.size = self.at
        return self._verdict

    def _add_header(self, digest: bytes) -> None:
        if self._block.items:
            raise MalformedError("a video header is inside a block")
        if not self._is_header_signed:
            raise MalformedError("the video header before this one is not signed")
        if digest == self._header:
            raise MalformedError("a video header is repeated")
        self._header, self._is_header_signed = digest, False

    def _add_item(self, digest: bytes) -> None:
        self._block.digest.update(digest)
        self._block.items += 1

    def _add_frame(self, moof: bytes, digest: bytes) -> None:
        block = self._block
        self._add_item(digest)
        block.last = min(time_of(moof), TIME_MAX)
        block.first = block.first if block.frames else block.last
        block.frames += 1

    def _add_tagged(self, head: bytes) -> None:
        hasher = blake3()
        start = self._boxes.rest(head, hasher)
        tag, content = start[_HEAD:_CONTENT], start[_CONTENT:]
        is_whole = len(start) == _size(head)
        if tag == STATEMENT_TAG:
            if not is_whole:
                raise MalformedError("a statement is too large")
            self._close_block(open_statement(content))
            return
        self._add_item(hasher.digest())
        line = read_chat_line(content) if tag == CHAT_TAG and is_whole else None
        if line is None:
            self._verdict.other_items += 1
        elif hasher.digest() not in self._listed:  # the last lines are sent again on each connection
            self._verdict.chat_lines += 1
            self._chat_bytes += len(content)
            if self._chat_bytes <= CHAT_LISTED_BYTES:
                self._listed.add(hasher.digest())
                self._verdict.chat.append(line)

    def _close_block(self, statement: Delivery) -> None:
        block, verdict = self._block, self._verdict
        if verdict.statement is not None and _visit_of(statement) != _visit_of(verdict.statement):
            raise MalformedError("a statement belongs to another session, owner or guest")
        if (statement.items, statement.digest) != (block.items, block.digest.digest()):
            raise MalformedError("the items before this statement are not those that the owner signed")
        if statement.header != (self._header if block.frames else bytes(32)):
            raise MalformedError("the video header is not the one that the owner signed")
        self._check_sequence(statement)
        if block.frames:
            self._is_decodable |= statement.keyframe
            if not self._is_decodable:
                raise MalformedError("the frames before this statement depend on a block that is missing")
            self._is_header_signed = True
            if verdict.first is None:
                verdict.first = min(statement.started + block.first, TIME_MAX)
            verdict.last = min(statement.started + block.last, TIME_MAX)
            verdict.frames += block.frames
        self._count_receipts(statement)
        verdict.statement = statement
        if self._is_header_signed:
            self.valid_start = self._boxes.position
        self._block = _Block()

    def _check_sequence(self, statement: Delivery) -> None:
        """Check that a statement comes after the previous one, and note the blocks that are missing between them."""
        verdict = self._verdict
        previous = verdict.statement
        if previous is not None and (statement.connection, statement.number) <= (previous.connection, previous.number):
            raise MalformedError("a block is repeated or out of order")
        if previous is not None and statement.connection == previous.connection:
            missing = statement.number - previous.number - 1
        else:
            missing = statement.number
            verdict.connections += 1
            self._is_decodable = False
        if missing:
            self._is_decodable = False
            verdict.gap_count += 1
            if len(verdict.gaps) < GAPS_LISTED:
                verdict.gaps.append(VisitGap(verdict.last, missing))

    def _count_receipts(self, statement: Delivery) -> None:
        for receipt in statement.receipts:
            is_of_video = (receipt.stream, receipt.seen.session) == (Stream.VIDEO, statement.session)
            is_countable = is_of_video and receipt.seen.frames < _FRAMES_END
            if not is_countable or not receipt.is_signed(statement.guest, statement.network):
                self._verdict.other_receipts += 1
            elif receipt.claim is ReceiptClaim.SHOWN:
                self._verdict.shown += receipt.seen.frames
            else:
                self._verdict.received += receipt.seen.frames


def _visit_of(statement: Delivery) -> tuple[object, ...]:
    """Return the fields that all statements of a file share."""
    return statement.session, statement.network, statement.owner, statement.guest, statement.by_link, statement.started
