"""The owner's side of delivery statements (pipeline/proofs/delivery.py) for one connection, without I/O."""

from collections import deque
from dataclasses import replace
from typing import Final

from blake3 import blake3

from consensus.ids import Digest, Millis, NodeId
from consensus.signing import KeyPair
from pipeline.proofs.delivery import Delivery, ViewReceipt, sign_delivery
from pipeline.proofs.manifest import Opening
from pipeline.stream import Stream
from pipeline.video.boxes import split_fragment, time_of

STATEMENT_S: Final = 4.0
"""The age at which a block is signed, if no receipt or keyframe has ended it."""
REMEMBERED_FRAMES: Final = 4_000
"""How many sent frames are remembered, to check receipts against: a minute at the highest frame rate."""
UNREQUESTED_STATEMENTS: Final = 256
"""How many statements wait for a guest to ask for them. Guests of release 0.2.0 never do."""
_NO_DIGEST: Final = Digest(bytes(32))


class Deliveries:
    """Groups everything that is sent to a guest into blocks, and signs each block."""

    def __init__(self, opening: Opening, owner: KeyPair, guest: NodeId, since: Millis, *, by_link: bool) -> None:
        self._owner = owner
        self._block = Delivery(
            session=opening.session,
            network=opening.network,
            owner=opening.identity,
            guest=guest,
            by_link=by_link,
            started=opening.started,
            connection=since,
            number=0,
            header=_NO_DIGEST,
            keyframe=False,
            items=0,
            digest=_NO_DIGEST,
            receipts=(),
        )
        self._digest = blake3()
        self._header = _NO_DIGEST
        self._opened = 0.0
        self._sent = deque[tuple[int, bytes]](maxlen=REMEMBERED_FRAMES)
        self._signed = list[bytes]()
        self.is_requested = False
        """Whether the guest understands statements and has asked for them."""

    def add_frame(self, now: float, header: bytes, frame: bytes) -> None:
        """Note a frame that is being sent. `header` is empty unless a segment header precedes it."""
        _, _, is_key = split_fragment(frame)
        if is_key:
            self.end_block()
        if header:
            self._header = Digest(blake3(header).digest())
        if self._block.header == _NO_DIGEST:
            self._block = replace(self._block, header=self._header, keyframe=is_key)
        self._sent.append((time_of(frame), self.add_item(now, frame)))

    def add_item(self, now: float, item: bytes) -> bytes:
        """Note an item that is being sent, as the guest's file will contain it, and return its digest."""
        if not self._block.items:
            self._opened = now
        digest = blake3(item).digest()
        self._digest.update(digest)
        self._block = replace(self._block, items=self._block.items + 1)
        return digest

    def countersign(self, receipt: ViewReceipt) -> None:
        """Sign a guest's receipt with the current block, if it names frames that were sent on this connection."""
        seen = receipt.seen
        digests = [digest for at, digest in self._sent if seen.first <= at <= seen.last]
        expected = Stream.VIDEO, len(digests), blake3(b"".join(digests)).digest()
        if (receipt.stream, seen.frames, seen.digest) == expected:
            self._block = replace(self._block, receipts=(receipt,))
            self.end_block()

    def end_block(self) -> None:
        """Sign the current block, unless it is empty."""
        block = self._block
        if not block.items and not block.receipts:
            return
        if len(self._signed) <= UNREQUESTED_STATEMENTS:
            self._signed.append(sign_delivery(replace(block, digest=Digest(self._digest.digest())), self._owner))
        self._block = replace(block, number=block.number + 1, header=_NO_DIGEST, keyframe=False, items=0, receipts=())
        self._digest = blake3()

    def take(self, now: float) -> list[bytes]:
        """Return the statements to send. Each covers the next items that no earlier one has covered."""
        if now - self._opened >= STATEMENT_S:
            self.end_block()
        if not self.is_requested or len(self._signed) > UNREQUESTED_STATEMENTS:  # then one is missing
            return []
        signed, self._signed = self._signed, []
        return signed
