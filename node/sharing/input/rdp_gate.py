"""Decides when an RDP guest gets the keyboard and the mouse back. It does no I/O and reads no clock.

An RDP client's input cannot be queued or acknowledged, and the client has no Continue button. After a loss the devices
therefore stay detached until the guest has stopped typing and clicking.
"""

from collections import Counter
from collections.abc import Collection
from math import inf
from typing import Final, NamedTuple

from node.sharing.input.input_stream import RESUME_S
from pipeline.proofs.rights import CONTROL, Right

RECONNECT_S: Final = 60.0
"""A client that returns this soon after its last key may have lost keys with its connection."""
LOST: Final = "it was blocked or held up"
STOPPED: Final = (
    f"some of it may be missing. Check the result; it works again after {RESUME_S:.0f} seconds without input"
)


class Presses(NamedTuple):
    """How many keys and buttons the guest has pressed while each device was attached, and while it was not."""

    applied: Counter[Right]
    dropped: Counter[Right]


class RdpGate:
    """The devices of one RDP guest."""

    def __init__(self) -> None:
        self._granted = set[Right]()
        self._withdrawn = set[Right]()
        self._typed_at = self._dropped_at = self._held_at = -inf

    def usable(self, rights: Collection[Right]) -> list[Right]:
        """Return the rights whose devices are attached. One that was withdrawn returns only by `note_presses`."""
        self._withdrawn |= self._granted - {*rights}
        self._granted |= CONTROL & {*rights}
        return [right for right in rights if right not in self._withdrawn]

    def is_stopped(self, rights: Collection[Right], now: float) -> bool:
        """Return whether a device that the guest may use waits for the guest to pause."""
        return bool(self._withdrawn & {*rights}) and now - max(self._dropped_at, self._held_at) < RESUME_S

    def connect(self, now: float) -> None:
        """Note a new connection, which a client may make by itself while its user goes on typing."""
        if now - self._typed_at < RECONNECT_S:
            self.hold(now)

    def hold(self, now: float) -> None:
        """Withdraw both devices, because the next input may be late or incomplete."""
        self._withdrawn |= self._granted
        self._held_at = now

    def note_presses(self, presses: Presses, rights: Collection[Right], now: float) -> Counter[Right]:
        """Return the devices to a guest who has paused. The result has the dropped presses that start a loss."""
        lost = Counter({right: count for right, count in presses.dropped.items() if right in self._withdrawn})
        is_new = now - self._dropped_at >= RESUME_S
        if presses.applied[Right.KEYBOARD]:
            self._typed_at = now
        if lost:
            self._dropped_at = now
        if not self.is_stopped(rights, now):
            self._withdrawn -= {*rights}
        return lost if is_new else Counter()
