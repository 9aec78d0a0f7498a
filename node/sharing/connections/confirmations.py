"""Confirmation of grants that were typed or clicked, which a guest with keyboard or mouse access could have done.

    grant ──→ guests' input is dropped ──→ input in transit drains ──→ the question appears ──→ answer, or timeout

The confirmation code is generated after guests have lost control, so it cannot have been typed ahead.
"""

import secrets
from collections.abc import Callable
from typing import Final, Generic, NamedTuple, TypeVar

import trio

from node.sharing.host.desktop import SharedDesktop
from node.sharing.protocol import DIALOG_S

T = TypeVar("T")
DRAIN_S: Final = 0.3
"""Time for keys and clicks that were already injected to reach their application."""
CODE_DIGITS: Final = 4


class Confirmation(NamedTuple):
    """A prompt that asks the owner to confirm a command, and has not been answered yet."""

    number: int
    text: str
    code: str
    is_relayed: bool = False
    """Whether the web UI has caused it, and therefore shows it."""


class Confirmations(Generic[T]):
    """Holds a desktop's pending confirmation prompt, if any, and the command of type T that awaits it."""

    def __init__(self, desktop: SharedDesktop) -> None:
        self._desktop = desktop
        self._lock = trio.Lock()
        self.pending: Confirmation | None = None
        self._order: T | None = None
        self._count = self._unconfirmed = 0
        self._deadline = 0.0

    async def open(self, order: T, text: str, *, is_relayed: bool = False) -> Confirmation:
        """Suspend guests' input and ask the owner to confirm a command. An earlier prompt counts as declined."""
        async with self._lock:
            self.pending = None
            self._desktop.suspend(is_confirming=True)
            with trio.CancelScope(shield=True):  # input must not stay suspended without a question that times out
                await self._desktop.release()
                await trio.sleep(DRAIN_S)
            # Each failure adds a digit, so all guesses together succeed about once in 9,000 sessions.
            digits = CODE_DIGITS + min(self._unconfirmed, 2 * CODE_DIGITS)
            self._count, self._unconfirmed = self._count + 1, self._unconfirmed + 1
            code = f"{secrets.randbelow(10**digits):0{digits}}"
            self.pending = Confirmation(self._count, text, code, is_relayed)
            self._order, self._deadline = order, trio.current_time() + DIALOG_S
            self._desktop.suspend(is_confirming=True)
            return self.pending

    def answer(self, code: str) -> T | None:
        """Close the pending prompt, and return its command if the owner gave the right confirmation code."""
        pending = self.pending
        self.pending = None
        if pending is None:
            return None
        self._desktop.suspend(is_confirming=False)
        if code != pending.code:
            return None
        self._unconfirmed = 0
        return self._order

    async def expire(self, say: Callable[[str], None]) -> None:
        """Decline confirmation prompts that the owner does not answer in time, until cancelled."""
        while True:
            if self.pending is None:
                await self._desktop.changed.wait()
            elif trio.current_time() < self._deadline:
                await trio.sleep_until(self._deadline)
            else:
                self.answer("")
                say(f"No answer within {DIALOG_S / 60:.0f} minutes, so nothing was granted.")
