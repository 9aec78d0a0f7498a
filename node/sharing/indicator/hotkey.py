"""A global hotkey on X11, as a passive grab on the root window. All calls block.

The keys are the same in every layout. Shift is not required, because Alt+Shift and Ctrl+Shift often switch the layout.
"""

from itertools import combinations
from typing import Any, Final

from Xlib import XK, X, error

from pipeline.sources.x11.monitors import is_xwayland

KEYS: Final = ("End", "Insert", "Pause")
"""The candidate keys, each with Ctrl+Alt. The first one that no other program has taken is used."""
_REQUIRED: Final = X.ControlMask | X.Mod1Mask
_LOCKS: Final = (X.LockMask, X.Mod2Mask, X.Mod3Mask, X.Mod5Mask)
_STATES: Final = [_REQUIRED | sum(locks) for count in range(len(_LOCKS) + 1) for locks in combinations(_LOCKS, count)]


class Hotkey:
    """The global hotkey on one X connection. `name` is empty if none was grabbed; `problem` then gives the cause."""

    def __init__(self, connection: Any) -> None:
        self._connection = connection
        self._root = connection.screen().root
        self._keycode = 0
        self._released_ms = -1
        self.name = self.problem = ""
        if is_xwayland(connection):  # a grab would work only while an X window has the focus
            self.problem = "Wayland does not let programs register one"
            return
        self._key = next((key for key in KEYS if self._grab(key)), "")
        if self._key:
            self.name = f"Ctrl+Alt+{self._key}"
        else:
            self.problem = f"other programs have taken Ctrl+Alt with {', '.join(KEYS)}"

    def is_pressed(self, event: Any) -> bool:
        """Process an X event, and return whether it is a new press of the hotkey."""
        if not self.name:
            return False
        if event.type == X.MappingNotify and event.request == X.MappingKeyboard:
            self._connection.refresh_keyboard_mapping(event)
            if self._connection.keysym_to_keycode(XK.string_to_keysym(self._key)) != self._keycode:
                self._root.ungrab_key(X.AnyKey, X.AnyModifier)
                self._grab(self._key)
        elif event.type == X.KeyRelease:
            self._released_ms = event.time
        # Auto-repeat sends a release and a press with the same time.
        return bool(event.type == X.KeyPress and event.detail == self._keycode and event.time != self._released_ms)

    def _grab(self, key: str) -> bool:
        self._keycode = self._connection.keysym_to_keycode(XK.string_to_keysym(key))
        if not self._keycode:
            return False
        taken = error.CatchError(error.BadAccess)
        for state in _STATES:
            self._root.grab_key(self._keycode, state, False, X.GrabModeAsync, X.GrabModeAsync, onerror=taken)
            # A guest who is typing may hold Shift at that moment.
            self._root.grab_key(self._keycode, state | X.ShiftMask, False, X.GrabModeAsync, X.GrabModeAsync)
        self._connection.sync()
        if taken.get_error():
            self._root.ungrab_key(self._keycode, X.AnyModifier)
        return not taken.get_error()
