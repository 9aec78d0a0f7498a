"""Assign characters that a layout does not have to keys that it does not use."""

from collections.abc import Callable, Iterable
from typing import Final, NamedTuple

LEARN_S: Final = 0.1
"""The pause after a change of the keymap. Xlib misses a change that arrives while it fetches the previous one."""


class Slot(NamedTuple):
    """One level of one spare key."""

    code: int
    level: int


class SpareKeys:
    """The meanings of spare keys. A meaning is replaced only after all programs have processed its strokes."""

    def __init__(self, caught_up: Callable[[], bool]) -> None:
        self._caught_up = caught_up
        self.meanings = dict[Slot, int]()
        """The keysym of each slot, or 0; least recently used first."""
        self._unread = set[Slot]()

    def find(self, keysym: int, *, level: int | None = None) -> Slot | None:
        """Return a slot that has a keysym, at one level or at any."""
        slots = (slot for slot, meaning in self.meanings.items() if meaning == keysym and level in {None, slot.level})
        return next(slots, None)

    def use(self, slot: Slot) -> None:
        """Note a stroke."""
        self.meanings[slot] = self.meanings.pop(slot)
        self._unread.add(slot)

    def settle(self) -> bool:
        """Make all slots available if the programs have caught up, and return whether they have."""
        if self._unread and self._caught_up():
            self._unread.clear()
        return not self._unread

    def assign(self, keysyms: Iterable[int], *, level: int | None = None) -> list[Slot]:
        """Give slots to as many of the coming keysyms as possible, and return the slots that changed.

        `level` is the level that the first keysym requires.
        """
        self.settle()
        available = sorted((slot for slot in self.meanings if slot not in self._unread), key=self._is_taken)
        changed = list[Slot]()
        for keysym in keysyms:
            fitting = [slot for slot in available if level in {None, slot.level}]
            if (slot := self.find(keysym, level=level)) is None:
                if not fitting:
                    break
                changed.append(slot := fitting[0])
                self.meanings[slot] = keysym
            if slot in available:
                available.remove(slot)
            level = None
        return changed

    def _is_taken(self, slot: Slot) -> bool:
        return bool(self.meanings[slot])
