"""The events of a guest's input, and what a desktop reports to the queue that delivers them."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final, NamedTuple

from Xlib import XK

from consensus.errors import LucidError
from node.sharing.input import keysyms
from pipeline.proofs.rights import Right

STEPS_MAX: Final = 20
"""Maximum wheel steps in one event."""
BUTTONS_MAX: Final = 9
COORDINATE_MAX: Final = 32_767
_WHEEL_BUTTONS: Final = range(4, 8)
_RIGHTS: Final = {"k": Right.KEYBOARD, "u": Right.KEYBOARD, "p": Right.PASTE}
_PASTE_KEYS: Final = {(keysyms.of_key(key, held), held) for key, held in (("v", "c"), ("v", "cs"), ("Insert", "s"))}


class InputRefusedError(LucidError):
    """The desktop cannot apply an event. The message is shown to the guest, and never names a key."""


class DesktopState(NamedTuple):
    """What decides whether a desktop can take input at this moment."""

    focus: int = 0
    """The window that receives keys, or 0 if that is unknown."""
    owner_is_active: bool = False
    owner_clicks: int = 0
    """How often the owner has pressed a mouse button."""
    is_visible: bool = True
    """Whether the guest's video shows the screen as it is."""
    is_settled: bool = True
    """Whether the window manager has handled the last click or shortcut."""
    busy_program: str = ""
    """The program that has kept the desktop from settling for a while, if any."""
    copying_program: str = ""
    """The program that hangs and has yet to read a copy shortcut, if any."""


class Stamp(NamedTuple):
    """The circumstances of one entry. Times are in seconds, on the desktop's clock except for `made_at`."""

    arrived_at: float
    seen_at: float
    """When the frame that the guest saw was recorded. The input cannot be older."""
    refusals: Mapping[Right, str]
    """Why each right could not be used on arrival. A later grant does not revive the input."""
    held: set[Right]
    made_at: float | None = None
    shown_s: float = 0.0
    """How old that frame was when the guest acted, at least. Video that stalls or lags does not make input older."""
    waived: frozenset[Right] = frozenset()
    """The rights whose events are ignored without a loss."""

    @property
    def time(self) -> float:
        """The time by which intervals between entries are measured. For an older viewer that is the arrival."""
        return self.arrived_at if self.made_at is None else self.made_at


class InputEvent(NamedTuple):
    """One action of `parse_actions`. A key has its keysym in place of its name."""

    kind: str
    values: tuple[Any, ...]

    @property
    def right(self) -> Right:
        """The right that it needs."""
        return _RIGHTS.get(self.kind, Right.MOUSE)

    @property
    def is_press(self) -> bool:
        """Whether it starts a click or a drag."""
        return self.kind == "b" and self.values[1] and self.values[0] not in _WHEEL_BUTTONS

    @property
    def is_enter(self) -> bool:
        """Whether it can submit a line."""
        return self.kind == "k" and self.values[0] in {XK.XK_Return, XK.XK_KP_Enter}

    @property
    def is_escape(self) -> bool:
        """Whether a terminal's program takes it for Alt if the next key follows within milliseconds."""
        return self.kind == "k" and self.values[0] == XK.XK_Escape

    @property
    def is_shortcut(self) -> bool:
        """Whether it is a key with a modifier."""
        return self.kind == "k" and bool(self.values[1])

    @property
    def is_command_key(self) -> bool:
        """Whether it is a key that can open or close a window."""
        return self.is_shortcut or (self.kind == "k" and self.values[0] in keysyms.FUNCTION_KEYS)

    @property
    def is_character(self) -> bool:
        """Whether it is a key that only types text."""
        return self.kind == "k" and bool(self.values[0]) and not self.is_command_key

    @property
    def is_typing(self) -> bool:
        """Whether it types a character or deletes the last one."""
        return self.is_character or self == ("k", (XK.XK_BackSpace, ""))

    @property
    def is_paste_key(self) -> bool:
        """Whether it makes a program fetch the clipboard."""
        return self.kind == "k" and self.values in _PASTE_KEYS


def parse_actions(actions: Sequence[Any]) -> Iterator[InputEvent]:
    """Yield the events in a guest's message, ignoring malformed actions. Text is split into keystrokes.

    [m, x, y]                        move the mouse
    [b, number, is down, modifiers]  press or release a button
    [w, steps, steps]                turn the wheel; down and right are positive
    [t, text]                        type characters; one that no key can type has the keysym 0
    [k, key, modifiers]              one stroke of a shortcut, or of a key that types no character; 0 if unknown
    [p, text], [p, text, true]       put text on the clipboard; `true` if another part follows
    [u, has succeeded]               the upload of a pasted image or of pasted files has ended; `false` also stands
                                     for any other input that the viewer could not send
    """
    for action in actions:
        match action:
            case ["m", int(x), int(y)]:
                yield InputEvent("m", tuple(max(0, min(pixel, COORDINATE_MAX)) for pixel in (x, y)))
            case ["b", int(number), bool(is_down), str(modifiers)] if 1 <= number <= BUTTONS_MAX:
                yield InputEvent("b", (number, is_down, _known(modifiers)))
            case ["w", int(down), int(right)]:
                yield InputEvent("w", tuple(max(-STEPS_MAX, min(steps, STEPS_MAX)) for steps in (down, right)))
            case ["t", str(text)]:
                for character in text.replace("\r\n", "\n"):
                    yield InputEvent("k", (keysyms.of_character(character) or 0, ""))
            case ["k", str(name), str(modifiers)]:
                yield InputEvent("k", (keysyms.of_key(name, _known(modifiers)), _known(modifiers)))
            case ["p", str(text), *more]:
                yield InputEvent("p", (text.encode(errors="replace").decode(), more == [True]))
            case ["u", bool(has_succeeded)]:
                yield InputEvent("u", (has_succeeded,))
            case _:
                pass


def _known(modifiers: str) -> str:
    return "".join(letter for letter in "casm" if letter in modifiers)
