"""The fake portal's Notify methods. Source: xdg-desktop-portal 1.20 (src/remote-desktop.c), and GNOME 48."""

from collections.abc import Callable
from functools import partial
from typing import Any

from tests.desktops.fake.portal import Portal
from tests.desktops.fake.session import KEYBOARD, POINTER, Session
from tests.desktops.service import FAILED, Call, CallError, Variants

_PIXELS_PER_STEP = 10
_EVDEV_OFFSET = 8


class Input:
    """The portal passes events on without waiting, so an event that the compositor rejects causes no error."""

    def __init__(self, portal: Portal) -> None:
        self._portal, self._shell = portal, portal.shell
        self.refusals = 0
        """How many of the next events fail without a reason."""
        for name, takes, device, play in (
            ("PointerMotion", "dd", POINTER, self._move_by),
            ("PointerMotionAbsolute", "udd", POINTER, self._move_to),
            ("PointerButton", "iu", POINTER, self._button),
            ("PointerAxis", "dd", POINTER, self._scroll),
            ("PointerAxisDiscrete", "ui", POINTER, self._scroll_steps),
            ("KeyboardKeycode", "iu", KEYBOARD, self._keycode),
            ("KeyboardKeysym", "iu", KEYBOARD, self._keysym),
        ):
            portal.offer(f"RemoteDesktop.Notify{name}", "oa{sv}" + takes, "", partial(self._notify, device, play))
        portal.on_end.append(self._release)

    def _notify(
        self, device: int, play: Callable[..., None], call: Call, handle: str, _: Variants, *event: Any
    ) -> None:
        session = self._portal.session_of(call, handle)
        if session.wanted_devices is None or session.consent is None or not session.consent.devices & device:
            kind = "Pointer" if device == POINTER else "Keyboard"
            raise CallError(FAILED, f"Session is not allowed to call Notify{kind} methods")
        if self.refusals:
            self.refusals -= 1
            raise CallError(FAILED, "Invalid position")
        if not session.is_orphan:
            play(session, *event)

    def _move_by(self, _session: Session, right: float, down: float) -> None:
        self._shell.move_pointer(self._shell.pointer[0] + right, self._shell.pointer[1] + down)

    def _move_to(self, session: Session, node: int, x: float, y: float) -> None:
        # The portal compares with the logical size of any stream, but Mutter takes the position as pixels.
        sizes = [cast.geometry[2] if cast.geometry else cast.producer.size for cast in session.casts]
        if not any(0 <= x < width and 0 <= y < height for width, height in sizes):
            raise CallError(FAILED, "Invalid position")
        version = self._portal.version
        node = session.casts[-1].node if version.points_at_last_stream else node
        for cast in session.casts:
            if cast.node == node and cast.geometry and version.is_plasma:
                self._shell.move_pointer(cast.geometry[1] + x, y)
            elif cast.node == node and cast.monitor:
                self._shell.move_pointer(cast.monitor.x + x / cast.monitor.scale, y / cast.monitor.scale)

    def _button(self, session: Session, code: int, state: int) -> None:
        if _changes(session.buttons_down, code, bool(state)):
            self._shell.button(code, bool(state))

    def _scroll(self, _session: Session, right: float, down: float) -> None:
        self._shell.log("scroll", right / _PIXELS_PER_STEP, down / _PIXELS_PER_STEP)

    def _scroll_steps(self, _session: Session, axis: int, steps: int) -> None:
        if axis in {0, 1}:
            amount = steps / _PIXELS_PER_STEP if self._portal.version.is_plasma else steps
            self._shell.log("scroll", *((amount, 0) if axis else (0, amount)))

    def _keycode(self, session: Session, code: int, state: int) -> None:
        self._key(session, code + _EVDEV_OFFSET, bool(state))

    def _keysym(self, session: Session, keysym: int, state: int) -> None:
        codes = self._shell.keyboard.codes_for(keysym)
        if codes and (codes[-1] in session.keys_down) != bool(state):
            keys = [*(-modifier for modifier in codes[:-1]), codes[-1]]
            for code in keys if state else reversed(keys):
                self._key(session, code, bool(state))

    def _key(self, session: Session, code: int, is_down: bool) -> None:
        """Press or release a key. A negative code is a modifier that Mutter adds: a key is down while either is."""
        if _changes(session.keys_down, code, is_down) and -code not in session.keys_down:
            self._shell.key(abs(code), is_down)

    def _release(self, session: Session) -> None:
        for code in tuple(session.keys_down):
            self._key(session, code, False)
        for code in tuple(session.buttons_down):
            self._button(session, code, 0)


def _changes(down: list[int], code: int, is_down: bool) -> bool:
    """Record a press or release. Return False for a repeated one, which Mutter ignores."""
    if (code in down) == is_down:
        return False
    (down.append if is_down else down.remove)(code)
    return True
