"""Spare keys: unused key codes that are temporarily mapped to characters missing from the keyboard layout."""

from collections.abc import Callable, Iterable
from typing import Final, NamedTuple

LEARN_S: Final = 0.1
"""The pause after a change of the keymap, in which the programs fetch it."""


class Slot(NamedTuple):
    """A place for one character: an unused key code and a shift level."""

    code: int
    level: int


class SpareKeys:
    """The characters mapped to unused keys. A mapping is replaced only after all programs have read its keystrokes."""

    def __init__(self, caught_up: Callable[[], bool]) -> None:
        self._caught_up = caught_up
        self.meanings = dict[Slot, int]()
        """The keysym of each slot, or 0; least recently used first."""
        self._unread = set[Slot]()

    def find(self, keysym: int, *, level: int | None = None) -> Slot | None:
        """Return the unused key and shift level to which a keysym is mapped, searching one level or all."""
        slots = (slot for slot, meaning in self.meanings.items() if meaning == keysym and level in {None, slot.level})
        return next(slots, None)

    def use(self, slot: Slot) -> None:
        """Record that a remapped key was typed, so that its mapping is not replaced too early."""
        self.meanings[slot] = self.meanings.pop(slot)
        self._unread.add(slot)

    def settle(self) -> bool:
        """Free all remapped keys for reuse if the programs have processed them, and return whether they have."""
        if self._unread and self._caught_up():
            self._unread.clear()
        return not self._unread

    def assign(self, keysyms: Iterable[int], *, level: int | None = None) -> list[Slot]:
        """Map as many queued keysyms as possible to unused keys, and return the mappings that changed.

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
