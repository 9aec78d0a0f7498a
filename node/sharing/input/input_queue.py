"""The interface for input injection: it delivers a guest's input in order, and only while it is allowed.

Input is normally delivered at once. Keys wait while the owner uses the desktop, and while a change of the keymap
waits for a program to read earlier keys. A thread then delivers them, so that the caller is not held up.
`node.sharing.input.devices` chooses the implementation.
"""

import threading
import time
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import islice, takewhile
from typing import Any, ClassVar, Final, NamedTuple

from Xlib import XK, error

from node.sharing.input import keysyms
from pipeline.proofs.rights import Right
from pipeline.sources.activity.audit_buffer import key_class
from pipeline.sources.x11.display import NoDisplayError
from pipeline.sources.x11.monitors import Monitor

STEPS_MAX: Final = 20
"""Maximum wheel steps in one event."""
BUTTONS_MAX: Final = 9
WAITING_MAX: Final = 300_000
"""Maximum events in the queue, which is more than the longest message contains."""
BUSY_MAX_S: Final = 60.0
"""How long keys wait for a program that is not reading them."""
RETRY_S: Final = 0.02
LOOKAHEAD: Final = 500
"""The number of upcoming keys that one keymap change provides for."""

OWNER_MOVED_ON: Final = "the owner switched to another window while they were waiting"
NOT_RESPONDING: Final = "the program is not responding, or the owner's keyboard layout has no spare key for them"
TOO_MANY: Final = "too many were already waiting"
NOT_ALLOWED: Final = "keyboard access was interrupted while they were waiting"
NO_VIDEO: Final = "there was no live video of the desktop"


class LostKeys(NamedTuple):
    """The keys that were accepted but could not be typed."""

    total: int = 0
    """The number lost since the session started."""
    reason: str = ""
    """The reason for the most recent loss."""


class _Event(NamedTuple):
    kind: str
    values: tuple[Any, ...]
    allowed: Callable[[Right], bool]

    @property
    def right(self) -> Right:
        return Right.KEYBOARD if self.kind == "k" else Right.MOUSE


InputCounter = Callable[..., None]
"""`AuditBuffer.count` of an audit trail that cannot observe keys and buttons itself, as on Wayland."""


def ignore_input(*_event: object, **_options: object) -> None:
    """Count nothing."""


class InputInjector(ABC):
    """Injects input into one desktop. Its methods are thread-safe, and block briefly."""

    needs_video: ClassVar[bool] = False
    """Whether the video can freeze while input still arrives, so that not even a movement may pass during a gap."""

    def __init__(self, count: InputCounter = ignore_input) -> None:
        self._lock = threading.RLock()
        self._waiting = deque[_Event]()
        self._worker: threading.Thread | None = None
        self._pressed = set[int]()
        self._busy_since: float | None = None
        self._aimed_at: int | None = None
        """The window that had the focus when keys began to wait for the owner."""
        self.lost_keys = LostKeys()
        self._count = count

    @property
    def owner_is_active(self) -> bool:
        """Whether the owner is using the desktop's own mouse or keyboard. Does not block."""
        return False

    @property
    def keys_are_waiting(self) -> bool:
        """Whether input is being held back for the owner or for a busy program. Does not block."""
        return self._worker is not None

    def inject(self, done: Sequence[Any], allowed: Callable[[Right], bool]) -> None:
        """Deliver a list of input events, ignoring malformed ones.

            [m, x, y]                        move the mouse
            [b, number, is down, modifiers]  press or release a button
            [w, steps, steps]                turn the wheel; down and right are positive
            [t, text]                        type characters
            [k, key, modifiers]              one stroke of a shortcut, or of a key that types no character

        `allowed` is called immediately before each event is delivered, which may be after this method has returned.
        """
        with self._lock:
            events = (_Event(kind, values, allowed) for kind, values in _parse(done))
            if not self._is_visible():
                self._lose(events, NO_VIDEO)
                return
            for event in events:
                if self._worker and not allowed(event.right):  # must not be delivered if the right is granted later
                    continue
                if event.kind == "m" and self._waiting and self._waiting[-1].kind == "m":
                    self._waiting.pop()
                if event.right == Right.MOUSE and self.owner_is_active:
                    self._release_buttons()  # the guest's drag must not continue with the owner's mouse
                elif len(self._waiting) < WAITING_MAX:
                    self._waiting.append(event)
                else:
                    self._lose([event], TOO_MANY)
                if event.right == Right.MOUSE and not self._worker:  # every point of a drawn line counts
                    self._deliver()
            if not self._worker:
                self._deliver()
            self._sync()

    def release(self) -> None:
        """Release the pressed mouse buttons, and drop the queued mouse input."""
        with self._lock:
            self._waiting = deque(event for event in self._waiting if event.right == Right.KEYBOARD)
            self._release_buttons()
            self._sync()

    def discard(self) -> None:
        """Drop all queued guest input."""
        with self._lock:
            self._lose_all(NOT_ALLOWED)

    @abstractmethod
    def monitors(self) -> list[Monitor]:
        """List the monitors in the shared picture, or none if a single monitor is shared."""

    @abstractmethod
    def close(self) -> None:
        """Drop pending input, release the buttons, and leave the desktop as it was."""

    def _deliver(self) -> None:
        """Inject queued events in order, stopping at the first that cannot be injected yet."""
        while self._waiting:
            event = self._waiting[0]
            if self.needs_video and not self._is_visible():
                self._lose_all(NO_VIDEO)
                break
            if not event.allowed(event.right):
                self._lose([event] if self._worker else [], NOT_ALLOWED)
            elif event.right == Right.MOUSE:
                self._move(event)
            elif self.owner_is_active:
                self._aimed_at = self._focus() if self._aimed_at is None else self._aimed_at
                self._busy_since = None
                return self._defer()
            elif self._aimed_at is not None:
                if self._aimed_at != self._focus():
                    self._lose_all(OWNER_MOVED_ON)
                self._aimed_at = None
                continue
            elif not self._stroke(*event.values):
                if not self._make_room(event):
                    return self._defer()
                continue  # changing the keymap takes a while, so the right is checked again
            else:
                keysym, modifiers = event.values
                self._count("key", key_class(keysym), held=bool(set(modifiers) - {"s"}))
            self._waiting.popleft()
            self._busy_since = None
        self._busy_since = self._aimed_at = None
        return None

    def _defer(self) -> None:
        if self._worker is None:
            self._worker = threading.Thread(target=self._retry, name="guest input", daemon=True)
            self._worker.start()

    def _retry(self) -> None:
        while True:
            time.sleep(RETRY_S)
            with self._lock:
                try:
                    if self._waiting:
                        self._deliver()
                        self._sync()
                except (
                    error.ConnectionClosedError,
                    OSError,
                    NoDisplayError,
                ):  # the next call to inject input raises it again
                    self._waiting.clear()
                if not self._waiting:
                    self._worker = self._busy_since = self._aimed_at = None
                    return

    def _make_room(self, event: _Event) -> bool:
        """Map a keysym that the layout is missing to an unused key, or drop it. Return False to retry later."""
        self._busy_since = self._busy_since or time.monotonic()
        waited = time.monotonic() - self._busy_since
        keysym, modifiers = event.values
        coming = (later.values[0] for later in islice(self._waiting, 1, LOOKAHEAD) if later.kind == "k")
        if waited > BUSY_MAX_S:
            self._lose_all(NOT_RESPONDING)
            self._give_up()
            return True
        return self._borrow(keysym, modifiers, coming)

    def _move(self, event: _Event) -> None:
        if self.owner_is_active:
            self._release_buttons()
        elif event.kind == "m":
            self._point(*event.values)
        elif event.kind == "w":
            down, right = event.values
            self._roll(down, right)
            for number in wheel_buttons(down, right):
                self._count("button", str(number))
        else:
            number, is_down, modifiers = event.values
            self._click(number, modifiers, down=is_down)
            if is_down:
                self._count("button", str(number))

    def _release_buttons(self) -> None:
        for number in tuple(self._pressed):
            self._click(number, "", down=False)

    def _click(self, number: int, modifiers: str, *, down: bool) -> None:
        if down or number in self._pressed:
            self._button(number, modifiers, down=down)
            (self._pressed.add if down else self._pressed.discard)(number)

    def _lose(self, events: Iterable[_Event], reason: str) -> None:
        if count := sum(event.right == Right.KEYBOARD for event in events):
            self.lost_keys = LostKeys(self.lost_keys.total + count, reason)

    def _skip_key(self, reason: str) -> None:
        """Drop the next key, and the queued input from the next Enter on, which would submit an incomplete line."""
        lost = [self._waiting.popleft()]
        kept = deque(takewhile(lambda event: event.kind != "k" or event.values[0] != XK.XK_Return, self._waiting))
        lost += islice(self._waiting, len(kept), None)
        self._waiting = kept
        self._lose(lost, reason)
        if len(lost) > 1:
            self._release_buttons()

    def _lose_all(self, reason: str) -> None:
        self._lose(self._waiting, reason)
        self._waiting.clear()
        self._release_buttons()

    @abstractmethod
    def _is_visible(self) -> bool:
        """Return whether the guest sees the screen as it is."""

    @abstractmethod
    def _stroke(self, keysym: int, modifiers: str) -> bool:
        """Press and release a key, or return False if that is not possible with the current keymap."""

    @abstractmethod
    def _borrow(self, keysym: int, modifiers: str, coming: Iterable[int]) -> bool:
        """Provide keys for a keysym and as many queued ones as fit, or `_skip_key`. Return False to retry later."""

    def _give_up(self) -> None:  # noqa: B027 - optional
        """Stop waiting for busy programs that no longer have the focus."""

    def _focus(self) -> int:
        """Return a number that identifies the window that receives keys, or 0 if that is unknown."""
        return 0

    @abstractmethod
    def _point(self, x: int, y: int) -> None:
        """Move the pointer to a position within the shared area of the screen."""

    @abstractmethod
    def _roll(self, down: int, right: int) -> None:
        """Scroll with the mouse wheel."""

    @abstractmethod
    def _button(self, number: int, modifiers: str, *, down: bool) -> None:
        """Press or release a button. Buttons 4 to 7 are steps of the wheel."""

    @abstractmethod
    def _sync(self) -> None:
        """Wait until the window system has received everything."""


def wheel_buttons(down: int, right: int) -> list[int]:
    """Return X's button for each step of the wheel."""
    return [5 if down > 0 else 4] * abs(down) + [7 if right > 0 else 6] * abs(right)


def _parse(done: Sequence[Any]) -> Iterator[tuple[str, tuple[Any, ...]]]:
    """Yield the single input events in a guest's message. Text is split into keystrokes."""
    for action in done:
        match action:
            case ["m", int(x), int(y)]:
                yield "m", (x, y)
            case ["b", int(number), bool(down), str(modifiers)] if 1 <= number <= BUTTONS_MAX:
                yield "b", (number, down, modifiers)
            case ["w", int(down), int(right)]:
                yield "w", tuple(max(-STEPS_MAX, min(steps, STEPS_MAX)) for steps in (down, right))
            case ["t", str(text)]:
                typed = map(keysyms.of_character, text.replace("\r\n", "\n"))
                yield from (("k", (keysym, "")) for keysym in typed if keysym)
            case ["k", str(name), str(modifiers)]:
                known = "".join(letter for letter in "casm" if letter in modifiers)
                if keysym := keysyms.of_key(name, known):
                    yield "k", (keysym, known)
            case _:
                pass
