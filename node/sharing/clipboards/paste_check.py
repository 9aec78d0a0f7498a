"""Stops a paste if the desktop's clipboard no longer holds what its guest copied or sent. Only the desktop can know."""

from collections.abc import Mapping
from math import inf
from typing import Final

import trio

from consensus.ids import NodeId
from node.sharing.clipboards.clipboard import Clipboard
from node.sharing.input.events import InputEvent, InputRefusedError
from node.sharing.input.injector import STALL_S

COPY_S: Final = 3.0
"""A copy this soon after a guest's click or key is taken to be that guest's."""
REPLACED: Final = "someone else has changed the desktop's clipboard; check “Paste from”, and paste again"


class PasteCheck:
    """Who knows what the desktop's clipboard holds."""

    def __init__(self, clipboard: Clipboard) -> None:
        self._clipboard = clipboard
        self._copies = 0
        self._informed: set[NodeId] | None = None
        """The guests who made the last change or were told of it. None until the first change."""
        self._actor: NodeId | None = None
        self._acted_at = -inf

    def observe(self, *, owner_is_active: bool = False) -> None:
        """Attribute a new copy. Call it a few times a second."""
        if self._copies != self._clipboard.copies:
            self.note_change(self._actor if trio.current_time() < self._acted_at + COPY_S else None)
        if owner_is_active:
            self._actor = None

    async def write(self, node: NodeId, content: str | Mapping[str, bytes]) -> bool:
        """Put a guest's text or other content on the clipboard, and return whether the desktop accepted it."""
        self.note_change(node)
        return await (self._clipboard.put(content) if isinstance(content, str) else self._clipboard.offer(content))

    def note_change(self, node: NodeId | None) -> None:
        """Note that a guest, or else the owner or a program, replaces the clipboard's content."""
        self._copies, self._informed = self._clipboard.copies, {node} if node else set()

    async def prepare(self, node: NodeId, event: InputEvent) -> bool:
        """Prepare for a guest's event, and return False if that took too long to apply it. Raises InputRefusedError."""
        self.observe()
        now = trio.current_time()
        if event.kind != "m":
            self._actor, self._acted_at = node, now
        if event.is_paste_key:
            if self._informed is not None and node not in self._informed:
                self._informed.add(node)
                raise InputRefusedError(REPLACED)
            await self._clipboard.expect_paste(has_other_uses=event.values == (ord("v"), "c"))
        return trio.current_time() < now + STALL_S
