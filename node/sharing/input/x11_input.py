"""Inject a guest's mouse and keyboard input into an X display through XTEST.

Text arrives as characters, whatever keyboard the guest has. A key is one stroke with its modifiers, pressed and
released here, so that a slow connection can neither leave a key down nor repeat it. Source: the XTEST and core
protocols.
"""

import time
from collections.abc import Iterable
from typing import Final

from Xlib import X
from Xlib.ext import xtest

from node.sharing.input.input_queue import RETRY_S, InputCounter, InputInjector, ignore_input, wheel_buttons
from node.sharing.input.key_readers import KeyReaders
from node.sharing.input.owner_activity import OwnerActivity
from node.sharing.input.x11_keyboard import XKeyboard
from pipeline.sources.x11.display import NoDisplayError, open_display
from pipeline.sources.x11.monitors import Monitor, monitors, select_monitor

SIDE_MAX: Final = 0x7FFF
"""The maximum width and height of a screen in the X protocol."""
CLOSING_S: Final = 3.0
"""How long busy programs get to read the last spare keys before their mappings are removed."""


class X11InputInjector(InputInjector):
    """Injects input into one X display."""

    def __init__(self, display: str, monitor: str = "", count: InputCounter = ignore_input) -> None:
        """Connect to a whole display, or to one of its monitors. Raises NoDisplayError."""
        super().__init__(count)
        self._name = display
        self._monitor = monitor
        self._display = open_display(display)
        self._readers = KeyReaders(self._display)
        self._keyboard = XKeyboard(self._display, self._readers)
        self._owner = OwnerActivity(display)

    @property
    def owner_is_active(self) -> bool:
        """Whether the owner is using the desktop's own mouse or keyboard. Does not block."""
        return self._owner.is_active

    def monitors(self) -> list[Monitor]:
        """List the monitors, or none if a single monitor is shared."""
        with self._lock:
            return [] if self._monitor else monitors(self._display)

    def close(self) -> None:
        """Drop pending input, release the buttons and unmap the spare keys."""
        self._owner.close()
        with self._lock:
            self.discard()
            deadline = time.monotonic() + CLOSING_S
            while not self._keyboard.spare.settle() and time.monotonic() < deadline:
                time.sleep(RETRY_S)
            self._keyboard.close()
            self._display.sync()
            self._display.close()

    def _area(self) -> tuple[int, int, int, int] | None:
        """Return the left, top, width and height of the shared area, or None while its monitor is missing."""
        if not self._monitor:
            return 0, 0, SIDE_MAX, SIDE_MAX
        try:
            return select_monitor(monitors(self._display), self._monitor, self._name)[1:5]
        except NoDisplayError:  # it was unplugged
            return None

    def _is_visible(self) -> bool:
        return self._area() is not None

    def _sync(self) -> None:
        self._display.sync()
        self._keyboard.spare.settle()

    def _focus(self) -> int:
        return self._readers.focus()

    def _give_up(self) -> None:
        self._readers.forget_unfocused()

    def _point(self, x: int, y: int) -> None:
        if area := self._area():
            left, top, width, height = area
            x = left + max(0, min(x, width - 1))
            y = top + max(0, min(y, height - 1))
            xtest.fake_input(self._display, X.MotionNotify, x=x, y=y)

    def _roll(self, down: int, right: int) -> None:
        with self._keyboard.holding(""):
            for number in wheel_buttons(down, right):
                for kind in (X.ButtonPress, X.ButtonRelease):
                    xtest.fake_input(self._display, kind, number)

    def _button(self, number: int, modifiers: str, *, down: bool) -> None:
        # Pressing the keys again for the release would be a double tap of Shift or Ctrl, which programs act on.
        with self._keyboard.holding(modifiers, with_keys=down):
            xtest.fake_input(self._display, X.ButtonPress if down else X.ButtonRelease, number)

    def _stroke(self, keysym: int, modifiers: str) -> bool:
        return self._keyboard.stroke(keysym, modifiers)

    def _borrow(self, keysym: int, modifiers: str, coming: Iterable[int]) -> bool:
        return self._keyboard.borrow(keysym, modifiers, coming)
