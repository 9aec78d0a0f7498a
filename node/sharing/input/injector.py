"""The interface through which the input queue applies events to a desktop.

An injector holds nothing back and discards nothing: it applies an event, asks to be called again, or refuses.
`node.sharing.input.devices` chooses the implementation.
"""

import threading
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import ClassVar, Final

from Xlib import XK

from node.sharing.input.events import DesktopState, InputEvent, InputRefusedError
from pipeline.sources.activity.audit_buffer import key_class
from pipeline.sources.x11.display import DisplayClosedError, NoDisplayError
from pipeline.sources.x11.monitors import Monitor

RETRY_S: Final = 0.02
STALL_S: Final = 1.0
"""An event whose preparation took longer returns to the queue, which decides whether it may still be applied."""
FOCUS_S: Final = 0.03
"""The time allowed for a change of focus to reach an Xwayland that cannot be asked."""
COMPLETION_S: Final = 0.2
"""The interval at which an incomplete event is continued if the queue does not call."""
RETURN_S: Final = 0.1
"""The pause before a cancelled drag is released. Toolkits look for the drop target only when they are idle."""
_COMMAND_KEYS: Final = frozenset({*range(XK.XK_F1, XK.XK_F35 + 1), XK.XK_Super_L, XK.XK_Super_R, XK.XK_Print})
"""Keys that window managers bind without a modifier."""

InputCounter = Callable[..., None]
"""`AuditBuffer.count` of an audit trail that cannot observe keys and buttons itself, as on Wayland."""


def ignore_input(*_event: object, **_options: object) -> None:
    """Count nothing."""


class _StalledError(Exception):
    """The window system stalled while an event was being prepared."""


class InputInjector(ABC):
    """Injects input into one desktop. Its methods are thread-safe, and block while the window system is halted."""

    needs_video: ClassVar[bool] = False
    """Whether the video can freeze while input still arrives, so that not even a movement may pass during a gap."""

    def __init__(self, count: InputCounter = ignore_input) -> None:
        self._lock = threading.RLock()
        self._count = count
        self.guests = list[str]()
        """The keys of the guests whose input has been applied."""
        self._guest_number = 0
        self.x_client: int | None = None
        """The connection by which an X server's RECORD extension knows this injector."""
        self._pressed = set[int]()
        self._aim: tuple[int, int] | None = None
        """The pixel of the picture at which a guest pointed last."""
        self._drag_origin: tuple[int, int] | None = None
        self._deadline: float | None = None
        self._focus_moves_until = 0.0
        self._is_completing = False

    @property
    def owner_is_active(self) -> bool:
        """Whether the owner is using the desktop's own mouse or keyboard. Does not block."""
        return False

    def act_for(self, guest: str) -> None:
        """Name the guest to whom the audit trail ascribes the following events."""
        with self._lock:
            if guest not in self.guests:
                self.guests.append(guest)
            self._guest_number = self.guests.index(guest) + 1
            self._count = partial(self._count, origin=guest)

    def observe(self) -> DesktopState:
        """Return the desktop's state once the window system responds.

        Call it before each event, and repeatedly until the desktop has settled, which also completes a shortcut.
        """
        with self._lock:
            return self._observe()

    def apply(self, event: InputEvent, coming: Sequence[int] = ()) -> bool:
        """Apply an event, or return False if it has to be retried. Raises InputRefusedError.

        `coming` lists the keysyms of the next queued keys, so that one keymap change or one write can serve several.
        """
        return bool(self._attempt(lambda: self._apply(event, coming)))

    def type_batch(self, keysyms: Sequence[int], coming: Sequence[int] = ()) -> int:
        """Like `apply`, type the first character, and the next ones that can share its write. Return their number."""
        return self._attempt(lambda: self._type_batch(keysyms, coming))

    def _attempt(self, inject: Callable[[], int]) -> int:
        """Return how many events `inject` has applied, which is none if the window system stalled before the write."""
        with self._lock:
            self._deadline = time.monotonic() + STALL_S
            try:
                return inject()
            except _StalledError:
                return 0
            finally:
                self._deadline = None
                if self._is_incomplete() and not self._is_completing:
                    self._is_completing = True
                    threading.Thread(target=self._complete, name="guest input", daemon=True).start()

    def cancel(self) -> None:
        """Take a drag back to where it began, release all that is held, and stop waiting for busy programs."""
        with self._lock:
            if self._pressed:
                self._abort_drag()
            for number in tuple(self._pressed):
                with suppress(InputRefusedError):
                    self._button(number, "", down=False)
            self._pressed.clear()
            self._give_up()

    @abstractmethod
    def monitors(self) -> list[Monitor]:
        """List the monitors in the shared picture, or none if a single monitor is shared."""

    @abstractmethod
    def close(self) -> None:
        """Cancel a drag, and leave the desktop as it was."""

    def _apply(self, event: InputEvent, coming: Sequence[int]) -> bool:
        match event:
            case "k", (keysym, modifiers):
                if not self._stroke(keysym, modifiers, coming):
                    return False
                self._count("key", key_class(keysym), held=bool(set(modifiers) - {"s"}))
            case "m", (x, y):
                self._point(x, y)
                self._aim = x, y
            case "w", (down, right):
                self._roll(down, right)
                for number in wheel_buttons(down, right):
                    self._count("button", str(number))
            case "b", (number, True, modifiers):
                if not self._pressed:
                    self._drag_origin = self._aim
                self._button(number, modifiers, down=True)
                self._pressed.add(number)
                self._count("button", str(number))
            case "b", (number, False, modifiers) if number in self._pressed:
                self._button(number, modifiers, down=False)
                self._pressed.remove(number)
            case _:
                pass
        if may_move_focus(event):
            self._focus_moves_until = time.monotonic() + FOCUS_S
        return True

    def _type_batch(self, keysyms: Sequence[int], coming: Sequence[int]) -> int:
        return int(self._apply(InputEvent("k", (keysyms[0], "")), coming))

    def _complete(self) -> None:
        """Complete the last event even if its guest has disconnected, and so nobody calls `observe`."""
        with suppress(DisplayClosedError, NoDisplayError, OSError):  # the next call raises it again
            while True:
                time.sleep(COMPLETION_S)
                with self._lock:
                    if not self._is_incomplete():
                        self._is_completing = False
                        return
                    self._observe()

    def _is_incomplete(self) -> bool:
        """Return whether a part of an applied event is left for `_observe` to send."""
        return False

    def _has_focus_had_time(self) -> bool:
        return time.monotonic() >= self._focus_moves_until

    def _check_stall(self) -> None:
        """Abandon the current event if the window system has stalled. Call it just before the event's first write."""
        if self._deadline is not None and time.monotonic() > self._deadline:
            raise _StalledError

    def _abort_drag(self) -> None:
        """Return the pointer to the press, where a dragged file, window or slider came from."""
        if self._drag_origin is not None:
            with suppress(InputRefusedError):
                self._point(*self._drag_origin)
                time.sleep(RETURN_S)
                self._point(*self._drag_origin)  # the owner may be moving the mouse
            self._aim = self._drag_origin

    def _give_up(self) -> None:  # noqa: B027 - optional
        """Complete the last event without waiting for any program."""

    @abstractmethod
    def _observe(self) -> DesktopState:
        """Wait for a reply from the window system, and return its state."""

    @abstractmethod
    def _stroke(self, keysym: int, modifiers: str, coming: Sequence[int]) -> bool:
        """Press and release a key, or return False if the keymap has to change first."""

    @abstractmethod
    def _point(self, x: int, y: int) -> None:
        """Move the pointer to a position within the shared area of the screen."""

    @abstractmethod
    def _roll(self, down: int, right: int) -> None:
        """Scroll with the mouse wheel."""

    @abstractmethod
    def _button(self, number: int, modifiers: str, *, down: bool) -> None:
        """Press or release a button. Buttons 4 to 7 are steps of the wheel."""


def may_move_focus(event: InputEvent) -> bool:
    """Return whether an event is a press of a button, or a shortcut that may belong to the window manager."""
    if event.kind != "k":
        return event.is_press
    keysym, modifiers = event.values
    return bool(set(modifiers) - {"s"}) or keysym in _COMMAND_KEYS


def wheel_buttons(down: int, right: int) -> list[int]:
    """Return X's button for each step of the wheel."""
    return [5 if down > 0 else 4] * abs(down) + [7 if right > 0 else 6] * abs(right)
