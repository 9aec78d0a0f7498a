"""Runs a transfer on the owner's side for as long as the desktop's check allows it, and writes it to the audit trail.

Bytes count when the owner's side sends or receives them. A guest's acknowledgements only pace a download.
"""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final

import trio

from consensus.ids import NodeId
from node.runtime.nursery import bare_nursery
from node.sharing.files.file_transfer import (
    CANCELLED,
    GOODBYE_S,
    ConnectionLostError,
    FileRefusedError,
    PeerRefusedError,
    TransferStream,
)
from node.sharing.host.desktop import SharedDesktop
from node.sharing.protocol import BadMessageError, SharingMessageKind
from pipeline.proofs.rights import Right

_REASON_CHARACTERS: Final = 200


class AuditedTransfer:
    """One line of the audit trail: an attempt to download, or an upload with all its attempts."""

    def __init__(self, desktop: SharedDesktop, node: NodeId, right: Right, line: TransferStream, item: str) -> None:
        """Prepare a transfer. `item` identifies its content, which alone a right that is allowed once covers."""
        self._desktop = desktop
        self.node = node
        self.right = right
        self.line = line
        self.item = item
        self.fields = dict[str, object]()
        """What the trail says about the file. A `digest` marks the transfer as complete."""
        self.passed = 0

    @property
    def refusal(self) -> str:
        """Why the transfer may not go on; empty if it may."""
        return self._desktop.refusal(self.node, self.right, self.item)

    def check(self) -> None:
        """Raise FileRefusedError unless the transfer may go on."""
        if why := self.refusal:
            raise FileRefusedError(why)

    def move(self, count: int) -> None:
        """Check and count bytes that are about to be sent or stored. Raises FileRefusedError."""
        self.check()
        self._desktop.spend(self.node, self.right, self.item)
        self._desktop.note_activity()
        self.passed += count

    def finish(self) -> None:
        """Note that the item needs no further attempt."""
        self._desktop.finish(self.node, self.right, self.item)

    async def run(self, work: Callable[[], Awaitable[None]]) -> bool:
        """Do the work while it is allowed, record the outcome even if cancelled, and return whether it is complete."""
        why = ""
        try:
            await self._while_allowed(work)
        except PeerRefusedError as error:
            # The protocol carries a guest's reason only as text.
            why = CANCELLED if str(error) == CANCELLED else f"the guest reports: {str(error)[:_REASON_CHARACTERS]}"
            self.finish()
        except (FileRefusedError, ConnectionLostError, BadMessageError) as error:
            why = str(error)
        finally:
            self._record(why or self.refusal or "the transfer was interrupted")
        if "digest" not in self.fields:
            await self.line.refuse(why)
        return "digest" in self.fields

    def _record(self, why: str) -> None:
        node, fields = self.node.hex(), self.fields
        if "digest" in fields:
            self.finish()
            self._desktop.audit(self.right, node=node, **fields, **{"passed": self.passed} if "at" in fields else {})
        else:
            self._desktop.audit("refused", node=node, right=self.right, reason=why, **fields, passed=self.passed)

    async def _while_allowed(self, work: Callable[[], Awaitable[None]]) -> None:
        self.check()
        async with bare_nursery() as nursery:
            nursery.start_soon(self._stop_when_refused)
            await work()
            nursery.cancel_scope.cancel()

    async def _stop_when_refused(self) -> None:
        while not (why := self.refusal):  # a download's item changes when its file is opened
            await self._desktop.wait_until_refused(self.node, self.right, self.item)
        # Stopping the work first could cut a message short, and the guest could then not read the reason.
        with trio.move_on_after(GOODBYE_S), suppress(ConnectionLostError):
            await self.line.send_json(SharingMessageKind.NO, why)
        raise FileRefusedError(why)
