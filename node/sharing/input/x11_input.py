"""Inject a guest's mouse and keyboard input into an X display through XTEST.

Text arrives as characters, whatever keyboard the guest has. A key is one stroke with its modifiers, pressed and
released here, so that a slow connection can neither leave a key down nor repeat it. Source: the XTEST and core
protocols.
"""

import time
from collections.abc import Sequence
from contextlib import suppress
from math import dist
from typing import Final

from Xlib import XK, X, error
from Xlib.ext import xtest

from node.sharing.input.events import DesktopState, InputEvent, InputRefusedError
from node.sharing.input.injector import (
    RETRY_S,
    InputCounter,
    InputInjector,
    ignore_input,
    may_move_focus,
    wheel_buttons,
)
from node.sharing.input.key_readers import KeyReaders
from node.sharing.input.layouts import composition
from node.sharing.input.owner_activity import OwnerActivity
from node.sharing.input.pauses import NEAR_PIXELS
from node.sharing.input.x11_barrier import XBarrier
from node.sharing.input.x11_keyboard import XKeyboard
from pipeline.sources.activity.audit_buffer import key_class
from pipeline.sources.x11.display import NoDisplayError, open_display
from pipeline.sources.x11.monitors import Monitor, monitors, select_monitor

SIDE_MAX: Final = 0x7FFF
"""The maximum width and height of a screen in the X protocol."""
CLOSING_S: Final = 3.0
"""How long busy programs get to read the last spare keys before their mappings are removed."""
DROP_MOVEMENTS: Final = 2
"""How often a drag's last position is sent and read before the release.

A late program merges the waiting movements into one, which only starts the drag. It takes another to move anything.
"""
_COPY_KEYS: Final = frozenset({(XK.XK_c, "c"), (XK.XK_C, "cs"), (XK.XK_x, "c"), (XK.XK_Insert, "c")})


class X11InputInjector(InputInjector):
    """Injects input into one X display."""

    def __init__(self, display: str, monitor: str = "", count: InputCounter = ignore_input, layout: str = "") -> None:
        """Connect to a whole display, or to one of its monitors. Raises NoDisplayError.

        `layout` names the display's keyboard layout if that is fixed, so that no character may be added to it.
        """
        super().__init__(count)
        self._name = display
        self._monitor = monitor
        self._layout = layout
        self._display = open_display(display)
        self.x_client = self._display.display.info.resource_id_base
        self._readers = KeyReaders(self._display)
        self._keyboard = XKeyboard(self._display, self._readers, self._check_stall, is_fixed=bool(layout))
        self._barrier = XBarrier(display)
        self._owner = OwnerActivity(display)
        self._root = self._display.screen().root
        self._cover = self._root.create_window(0, 0, SIDE_MAX, SIDE_MAX, 0, 0, X.InputOnly, override_redirect=True)
        self._focused = self._top_level = 0
        self._hovered: object = None
        self._earlier_drag_source: object = None
        self._pressed_window = 0
        self._is_dragging = False
        self._drop_movements = 0

    @property
    def owner_is_active(self) -> bool:
        """Whether the owner is using the desktop's own mouse or keyboard. Does not block."""
        return self._owner.is_active

    def act_for(self, guest: str) -> None:
        """Name the guest, whose number the requests then carry (pipeline/sources/activity/input_origins)."""
        with self._lock:
            super().act_for(guest)
            self._keyboard.guest_number = self._guest_number

    def monitors(self) -> list[Monitor]:
        """List the monitors, or none if a single monitor is shared."""
        with self._lock:
            return [] if self._monitor else monitors(self._display)

    def close(self) -> None:
        """Cancel a drag, and unmap the spare keys."""
        self._owner.close()
        with self._lock:
            self.cancel()
            deadline = time.monotonic() + CLOSING_S
            while not self._keyboard.spare.settle() and time.monotonic() < deadline:
                time.sleep(RETRY_S)
            self._keyboard.close()
            self._display.sync()
            self._display.close()
            self._barrier.close()

    def _area(self) -> tuple[int, int, int, int] | None:
        """Return the left, top, width and height of the shared area, or None while its monitor is missing."""
        if not self._monitor:
            return 0, 0, SIDE_MAX, SIDE_MAX
        try:
            return select_monitor(monitors(self._display), self._monitor, self._name)[1:5]
        except NoDisplayError:  # it was unplugged
            return None

    def _observe(self) -> DesktopState:
        if self.owner_is_active:  # a guest's Alt must not apply to the owner's keys
            self._keyboard.release_modifiers()
        self._keyboard.spare.settle()
        is_settled = self._barrier.is_passed()
        is_visible = self._area() is not None
        programs = self._barrier.busy_program, self._barrier.copying_program()
        return DesktopState(self._focus(), self.owner_is_active, self._owner.clicks, is_visible, is_settled, *programs)

    def _focus(self) -> int:
        """Return the top-level window that has the focus, which programs move between their inner windows."""
        if (focused := self._readers.focus()) != self._focused:
            window = self._display.create_resource_object("window", focused)
            with suppress(error.XError):
                while (parent := window.query_tree().parent) and parent != self._root:
                    window = parent
            self._focused, self._top_level = focused, window.id
        return self._top_level

    def _apply(self, event: InputEvent, coming: Sequence[int]) -> bool:
        # GTK sees no double click if the window manager replays the first press while the second is down.
        if event.is_press and self._barrier.is_press_unread:
            return False
        if event.kind in {"m", "b"} and self._barrier.is_drag_unread:
            return False
        if self._keyboard.lingering or self._prepare_drop(event) or not super()._apply(event, coming):
            return False
        if not self._pressed:
            self._is_dragging = False
        elif event.kind == "m" and self._drag_origin:
            self._is_dragging |= dist(event.values, self._drag_origin) > NEAR_PIXELS
            self._drop_movements = 0
        if event.kind == "k":
            if may_move_focus(event):
                self._barrier.after_shortcut(self._keyboard.release_modifiers)
            if event.is_paste_key or event.values in _COPY_KEYS:
                self._barrier.after_clipboard_key(is_paste=event.is_paste_key)
        return True

    def _prepare_drop(self, event: InputEvent) -> bool:
        """Repeat the last movement if the event would end a drag too early, and return whether it has to wait."""
        is_drop = self._is_dragging and event.kind == "b" and not event.values[1]
        if not (is_drop and self._aim and self._drop_movements < DROP_MOVEMENTS):
            return False
        if self._barrier.is_passed():  # Openbox ignores movements that were made before it had handled the press
            self._point(*self._aim)
            self._drop_movements += 1
            self._barrier.after_drag(self._pressed_window)
        return True

    def _type_batch(self, keysyms: Sequence[int], coming: Sequence[int]) -> int:
        if self._keyboard.lingering or not (typed := self._keyboard.strokes(keysyms, "")):
            return super()._type_batch(keysyms, coming)
        self._display.sync()
        for keysym in keysyms[:typed]:
            self._count("key", key_class(keysym), held=False)
        return typed

    def _is_incomplete(self) -> bool:
        return bool(self._keyboard.lingering)

    def _give_up(self) -> None:
        self._keyboard.release_modifiers()
        self._cover.unmap()
        self._barrier.clear()
        if self._is_dragging:  # Openbox merges movements across a release, and would take the window along
            self._is_dragging = False
            self._barrier.after_drag()
        self._readers.forget_unfocused()

    def _abort_drag(self) -> None:
        self._keyboard.release_modifiers()
        # Escape cancels drag and drop. In any other drag it would reach the program, and might close a dialog.
        if (source := self._drag_source()) and source != self._earlier_drag_source:
            self._keyboard.stroke(XK.XK_Escape, "")
        # Under an invisible window the pointer has left the pressed widget, so the release is neither click nor drop.
        self._cover.configure(stack_mode=X.Above)
        self._cover.map()
        super()._abort_drag()

    def _drag_source(self) -> object:
        return self._display.get_selection_owner(self._display.get_atom("XdndSelection"))

    def _point(self, x: int, y: int) -> None:
        if area := self._area():
            left, top, width, height = area
            x = left + max(0, min(x, width - 1))
            y = top + max(0, min(y, height - 1))
            self._check_stall()
            xtest.fake_input(self._display, X.MotionNotify, x=x, y=y)
            if (hovered := self._root.query_pointer().child) != self._hovered and not self._pressed:
                self._hovered = hovered
                self._barrier.after_focus_change()

    def _roll(self, down: int, right: int) -> None:
        with self._keyboard.holding(""):
            for number in wheel_buttons(down, right):
                for kind in (X.ButtonPress, X.ButtonRelease):
                    xtest.fake_input(self._display, kind, number, x=self._guest_number)
        self._display.sync()

    def _button(self, number: int, modifiers: str, *, down: bool) -> None:
        window = self._barrier.window_under_pointer()
        if not self._pressed:
            self._earlier_drag_source = self._drag_source()
            self._pressed_window = window
        # Pressing the keys again for the release would be a double tap of Shift or Ctrl, which programs act on.
        with self._keyboard.holding(modifiers, with_keys=down):
            xtest.fake_input(self._display, X.ButtonPress if down else X.ButtonRelease, number, x=self._guest_number)
        self._display.sync()
        # Waiting for the program after the press as well would lengthen the click.
        if down:
            self._barrier.after_press()
        else:
            self._barrier.after_release(window)

    def _stroke(self, keysym: int, modifiers: str, coming: Sequence[int]) -> bool:
        if not self._keyboard.stroke(keysym, modifiers):
            if not self._layout:
                self._keyboard.borrow(keysym, modifiers, coming)
                return False
            if set(modifiers) - {"s"} or not self._keyboard.compose(composition(keysym)):
                raise InputRefusedError(
                    f"the keyboard layout “{self._layout}” has no key for a character, so paste such text instead"
                )
        self._display.sync()
        return True
