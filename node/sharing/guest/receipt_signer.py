"""Signs view receipts for the frames that the viewer displays on one connection."""

import json
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final

import trio

from consensus.encoding import MalformedError
from consensus.ids import SessionId
from node.sharing.protocol import SharingMessage, SharingMessageKind
from node.sharing.view_receipts import ShownFrames, receipt_fields
from pipeline.proofs.delivery import ReceiptClaim, SeenFrames, open_statement

RECEIPT_S: Final = 5.0
"""Interval at which the guest's node signs a view receipt."""
COUNTERSIGN_S: Final = 4.0
"""How long a connection that is ending waits for the owner to countersign the last receipt."""
ONLY_RECEIVED: Final = b"\1"
"""The suffix of a SHOWN message from a page that cannot know whether the frame was displayed."""


class ReceiptSigner:
    """The receipts of one connection. `sign` signs with the guest's key, and `send` sends to the desktop."""

    def __init__(
        self,
        session: SessionId,
        sign: Callable[[SeenFrames, ReceiptClaim], Awaitable[bytes]],
        send: Callable[[SharingMessage], Awaitable[None]],
    ) -> None:
        self._run = ShownFrames(session)
        self._sign = sign
        self._send = send
        self._claim = ReceiptClaim.SHOWN
        self._gets_statements = False
        self._last: SeenFrames | None = None
        self._countersigned = trio.Event()

    def expect_statements(self) -> None:
        """Note that the desktop was asked for its statements, which countersign receipts."""
        self._gets_statements = True

    def note_frame(self, content: bytes) -> None:
        """Note a FRAME message that goes to the page."""
        self._run.record_received(int.from_bytes(content[:4], "big"), content[4:])

    def note_statement(self, statement: bytes) -> None:
        """Note a statement of the owner that has been saved."""
        with suppress(MalformedError):  # whoever saves the statement reports that
            if any(receipt.seen == self._last for receipt in open_statement(statement).receipts):
                self._countersigned.set()

    def note_shown(self, content: bytes) -> SeenFrames | None:
        """Handle the page's SHOWN message. If it ends a sequence of displayed frames, return them for signing."""
        if content[4:] == ONLY_RECEIVED:
            self._claim = ReceiptClaim.RECEIVED  # the weaker claim, so it is also true of the frames before
        elif content[4:]:
            return self._run.end()
        return self._run.record_shown(int.from_bytes(content[:4], "big"))

    async def send(self, seen: SeenFrames | None) -> None:
        """Sign a receipt for frames, if there are any, and send it to the desktop."""
        if seen is None:
            return
        claim, self._last = self._claim, seen
        if self._countersigned.is_set():
            self._countersigned = trio.Event()
        fields = receipt_fields(seen, await self._sign(seen, claim)) | {"claim": claim.name.lower()}
        with suppress(trio.BrokenResourceError, trio.ClosedResourceError):
            await self._send(SharingMessage(SharingMessageKind.RECEIPT, json.dumps(fields).encode()))

    async def run(self) -> None:
        """Send a receipt every RECEIPT_S, until cancelled."""
        while True:
            await trio.sleep(RECEIPT_S)
            await self.send(self._run.end())

    async def finish(self) -> None:
        """Send the last receipt, and wait until the guest's visit file has it as well as the recording."""
        await self.send(self._run.end())
        if self._gets_statements and self._last:
            with trio.move_on_after(COUNTERSIGN_S):
                await self._countersigned.wait()
