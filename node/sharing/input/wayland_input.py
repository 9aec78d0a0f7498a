"""Input injection in a Wayland session, through a virtual keyboard and a virtual pointer.

wlroots compositors support these: labwc (used by Raspberry Pi OS), Sway and Wayfire. The virtual keyboard has its own
US layout, in which the keys F13 to F24 have eight levels for other characters. The owner's layout and locks do not
apply to it. The compositor is also the window manager and handles requests in order, so keys cannot overtake a click.
Only Xwayland has to be waited for, because it receives the keys and the focus over different connections.

Source: virtual-keyboard-unstable-v1.xml, wlr-virtual-pointer-unstable-v1.xml,
wlr-foreign-toplevel-management-unstable-v1.xml; linux/input-event-codes.h.
"""

import os
import struct
import time
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from itertools import chain
from typing import Final

from Xlib import XK, error

from node.sharing.input.events import DesktopState, InputEvent
from node.sharing.input.injector import InputCounter, InputInjector, ignore_input, may_move_focus
from node.sharing.input.key_readers import KeyReaders
from node.sharing.input.keysyms import FUNCTION_KEYS, VOID
from node.sharing.input.spare_keys import LEARN_S, Slot, SpareKeys
from node.sharing.input.x11_barrier import XBarrier
from pipeline.linux_calls import memfd_create
from pipeline.sources.wayland import OUTPUT, WaylandSession
from pipeline.sources.x11.display import NoDisplayError, open_display
from pipeline.sources.x11.monitors import Monitor
from pipeline.sources.x11.viewport import X_SESSION, CaptureTarget

SEAT = "wl_seat"
KEYBOARDS = "zwp_virtual_keyboard_manager_v1"
POINTERS = "zwlr_virtual_pointer_manager_v1"
WINDOWS = "zwlr_foreign_toplevel_manager_v1"
ACTIVATED: Final = 2
"""The state of the window that has the focus."""

ROWS: Final = {
    2: ("1234567890-=", "!@#$%^&*()_+"),
    16: ("qwertyuiop[]", "QWERTYUIOP{}"),
    30: ("asdfghjkl;'`", 'ASDFGHJKL:"~'),
    43: ("\\zxcvbnm,./", "|ZXCVBNM<>?"),
    57: (" ", ""),
}
"""The rows of a US keyboard by their first key code, without and with Shift."""
NAMES: Final = {
    "Escape": 1,
    "BackSpace": 14,
    "Tab": 15,
    "Return": 28,
    "Menu": 127,
    "F11": 87,
    "F12": 88,
    **{f"F{number}": 58 + number for number in range(1, 11)},
    "Home": 102,
    "Up": 103,
    "Prior": 104,
    "Left": 105,
    "Right": 106,
    "End": 107,
    "Down": 108,
    "Next": 109,
    "Insert": 110,
    "Delete": 111,
    "Print": 99,
    "Pause": 119,
    "Alt_L": 56,
    "Super_L": 125,
}
KEY_POSITIONS: Final = {
    ord(letter): (first + at, level)
    for first, levels in ROWS.items()
    for level, letters in enumerate(levels)
    for at, letter in enumerate(letters)
} | {XK.string_to_keysym(name): (code, 0) for name, code in NAMES.items()}
"""Maps each keysym to its key code and whether it requires Shift."""
BORROWED: Final = range(183, 195)
"""F13 to F24."""
LEVELS: Final = (0, 1, 128, 129, 16, 17, 144, 145)
"""The modifiers that select each level of those keys: Shift, Mod5 and Mod2, none of which makes a shortcut."""
WHEEL: Final = {4: (-1, 0), 5: (1, 0), 6: (0, -1), 7: (0, 1)}
"""Maps X's wheel buttons to steps down and right."""
BITS: Final = {"s": 1, "c": 4, "a": 8, "m": 64}
"""The modifier bits, which are the same in every layout."""
BUTTONS: Final = {1: 0x110, 2: 0x112, 3: 0x111, 8: 0x113, 9: 0x114}
LAYOUT: Final = """xkb_keymap {
xkb_keycodes { include "evdev+aliases(qwerty)" };
xkb_types { include "complete" type "SPARE" {
    modifiers = Shift+Mod5+Mod2;
    map[Shift] = 2; map[Mod5] = 3; map[Shift+Mod5] = 4;
    map[Mod2] = 5; map[Shift+Mod2] = 6; map[Mod5+Mod2] = 7; map[Shift+Mod5+Mod2] = 8;
    level_name[1] = "1"; level_name[2] = "2"; level_name[3] = "3"; level_name[4] = "4";
    level_name[5] = "5"; level_name[6] = "6"; level_name[7] = "7"; level_name[8] = "8";
}; };
xkb_compat { include "complete" };
xkb_symbols { include "pc+us+inet(evdev)" %s };
};"""
BATCH_BYTES: Final = 2048
"""Half of what libwayland buffers for a program."""
STEP: Final = 15 << 8
"""One wheel step, in 1/256 pixels."""


class _Input(WaylandSession):
    """The virtual devices, the size of their monitor and the focus."""

    wanted: Mapping[str, int] = {OUTPUT: 4, SEAT: 1, KEYBOARDS: 1, POINTERS: 2, WINDOWS: 1}

    def __init__(self, path: str, monitor: str) -> None:
        self._sizes = dict[int, tuple[int, int]]()
        self._strokes = bytearray()
        """Unsent keystrokes. A compositor disconnects a busy program after a few hundred writes, however small."""
        self._window_list = 0
        self._windows = dict[int, int]()
        """A serial number for each window, because the compositor reuses their IDs."""
        self._windows_seen = 0
        self.focus = 0
        """The serial number of the active window, or 0."""
        super().__init__(path, CaptureTarget(monitor, ""))

    @property
    def size(self) -> tuple[int, int]:
        """The size of the upright monitor in pixels."""
        self._process_events(wait=False)
        width, height = self._sizes[self._output]
        return (height, width) if self._outputs[self._output][1] % 2 else (width, height)

    @property
    def has_unsent_keys(self) -> bool:
        """Whether a batch of keystrokes has been started."""
        return bool(self._strokes)

    def _begin(self) -> None:
        if not all(self._globals[name] for name in (SEAT, KEYBOARDS, POINTERS)):
            raise NoDisplayError(f"the compositor of {self._name} does not support virtual input devices: {X_SESSION}")
        seat, keyboards, pointers = (
            self._bind_global(name, self._globals[name][0]) for name in (SEAT, KEYBOARDS, POINTERS)
        )
        self._keyboard, self._pointer = self._new(), self._new()
        self._send(keyboards, 0, struct.pack("=II", seat, self._keyboard))
        self._send(pointers, 2, struct.pack("=III", seat, self._output, self._pointer))
        if self._globals[WINDOWS]:
            self._window_list = self._bind_global(WINDOWS, self._globals[WINDOWS][0])
        self._round_trip()

    def _event(self, thing: int, opcode: int, body: bytes) -> None:
        super()._event(thing, opcode, body)
        if thing in self._outputs and opcode == 1 and body[0] & 1:  # the current mode
            self._sizes[thing] = struct.unpack_from("=ii", body, 4)
        elif thing == self._window_list and opcode == 0:
            self._windows_seen += 1
            self._windows[struct.unpack("=I", body)[0]] = self._windows_seen
        elif thing in self._windows and opcode in {4, 6}:  # its states, or it has closed
            if (ACTIVATED,) in struct.iter_unpack("=I", body[4:]):
                self.focus = self._windows[thing]
            elif self.focus == self._windows[thing]:
                self.focus = 0
            if opcode == 6:
                del self._windows[thing]
                self._send(thing, 7)

    def layout(self, text: str) -> None:
        """Upload a new keymap."""
        data = text.encode() + b"\0"
        fd = memfd_create("lucid-layout")
        os.write(fd, data)
        self._send(self._keyboard, 0, struct.pack("=II", 1, len(data)), fd)
        os.close(fd)

    def key(self, code: int, modifiers: int) -> None:
        """Add a keystroke to the batch, which is sent with the next other request at the latest."""
        stroke = b"".join(struct.pack("=5I", self._keyboard, 20 << 16 | 1, _now(), code, down) for down in (1, 0))
        press, release = (struct.pack("=6I", self._keyboard, 24 << 16 | 2, bits, 0, 0, 0) for bits in (modifiers, 0))
        self._strokes += press + stroke + release
        if len(self._strokes) >= BATCH_BYTES:
            self.sync()

    def _send(self, thing: int, opcode: int, body: bytes = b"", *fds: int) -> None:
        if self._strokes:
            self._socket.sendall(self._strokes)
            self._strokes.clear()
        super()._send(thing, opcode, body, *fds)

    def set_modifiers(self, modifiers: int) -> None:
        """Set exactly these modifiers as pressed."""
        self._send(self._keyboard, 2, struct.pack("=IIII", modifiers, 0, 0, 0))

    def pointer(self, opcode: int, body: bytes) -> None:
        """Send one pointer event, followed by a frame event."""
        self._send(self._pointer, opcode, struct.pack("=I", _now()) + body)
        self._send(self._pointer, 4)

    def sync(self) -> None:
        """Wait until the compositor has processed all requests."""
        self._round_trip()


class WaylandInputInjector(InputInjector):
    """Injects input into one monitor of a Wayland session."""

    def __init__(self, path: str, monitor: str = "", xwayland: str = "", count: InputCounter = ignore_input) -> None:
        """Create the devices. `xwayland` is the session's X display, if known. Raises NoDisplayError."""
        super().__init__(count)
        self._input = _Input(path, monitor)
        self._is_batching = False
        # Wayland programs receive each keymap in order with the keys. Only X programs can read a key too late.
        self._display = open_display(xwayland) if xwayland else None
        self._x_readers = KeyReaders(self._display) if xwayland else None
        self._x_barrier = XBarrier(xwayland) if xwayland else None
        self._spare = SpareKeys(self._x_caught_up)
        self._spare.meanings = {Slot(code, level): 0 for level in range(len(LEVELS)) for code in BORROWED}
        self._load_keymap()

    def monitors(self) -> list[Monitor]:
        """Return an empty list, because only a single monitor is shared."""
        return []

    def close(self) -> None:
        """Cancel a drag and close the connection, which removes the devices."""
        with self._lock:
            with suppress(OSError, NoDisplayError):  # the session may be over
                self.cancel()
            self._input.close()
            for connection in filter(None, (self._display, self._x_barrier)):
                with suppress(OSError, error.ConnectionClosedError):
                    connection.close()

    def _observe(self) -> DesktopState:
        if not self._is_batching:
            self._input.sync()
        self._is_batching = False  # if the announced key does not follow, the next call sends the batch
        return DesktopState(focus=self._input.focus, is_settled=self._is_settled())

    def _is_settled(self) -> bool:
        if self._x_barrier:
            with suppress(error.ConnectionClosedError):
                return self._x_barrier.is_passed()
            self._x_barrier = None
        return self._has_focus_had_time()

    def _apply(self, event: InputEvent, coming: Sequence[int]) -> bool:
        if self._x_barrier and self._display and may_move_focus(event):
            self._input.sync()
            with suppress(error.ConnectionClosedError):
                for _ in range(2):  # Xwayland reads earlier keys in one turn of its loop, and routes them in the next
                    self._display.sync()
            self._check_stall()
            self._x_barrier.after_focus_change()
        return super()._apply(event, coming)

    def _is_incomplete(self) -> bool:
        return self._input.has_unsent_keys

    def _give_up(self) -> None:
        self._input.sync()
        if self._x_readers:
            with suppress(error.ConnectionClosedError):
                self._x_readers.forget_unfocused()

    def _x_caught_up(self) -> bool:
        with suppress(error.ConnectionClosedError):  # the session outlives its Xwayland
            return self._x_readers is None or self._x_readers.caught_up()
        return True

    def _point(self, x: int, y: int) -> None:
        width, height = self._input.size
        x = max(0, min(x, width - 1))
        y = max(0, min(y, height - 1))
        self._input.pointer(1, struct.pack("=IIII", x, y, width, height))

    def _roll(self, down: int, right: int) -> None:
        for axis, count in enumerate((down, right)):
            if count:
                self._input.pointer(7, struct.pack("=Iii", axis, count * STEP, count))

    def _button(self, number: int, modifiers: str, *, down: bool) -> None:
        self._input.set_modifiers(_bits(modifiers))
        if number in BUTTONS:
            self._input.pointer(2, struct.pack("=II", BUTTONS[number], down))
        elif down:
            self._roll(*WHEEL[number])
        self._input.set_modifiers(0)
        self._input.sync()

    def _stroke(self, keysym: int, modifiers: str, coming: Sequence[int]) -> bool:
        code, shift = KEY_POSITIONS.get(keysym, (0, 0))
        if code and not (shift and _level(modifiers) == 0):  # an added Shift would make another shortcut
            if (
                keysym not in FUNCTION_KEYS and keysym != XK.XK_space
            ):  # a symbol may need Shift on the guest's layout only
                modifiers = modifiers.replace("s", "")
            self._input.key(code, _bits(modifiers + "s" * shift))
        elif slot := self._spare.find(keysym, level=_level(modifiers)):
            if self._x_readers:
                with suppress(error.ConnectionClosedError):
                    self._x_readers.note()
            self._check_stall()
            self._spare.use(slot)
            self._input.key(slot.code, _bits(modifiers) | LEVELS[slot.level])
        else:
            self._borrow(keysym, modifiers, coming)
            return False
        if self._x_readers:
            self._x_readers.key_sent()
        self._is_batching = bool(coming) and not modifiers
        if not self._is_batching:
            self._input.sync()
        return True

    def _borrow(self, keysym: int, modifiers: str, coming: Iterable[int]) -> None:
        self._input.sync()
        with suppress(error.ConnectionClosedError):
            if self._x_readers and not self._x_readers.allow_keymap_change():
                return
        missing = (later for later in coming if later not in KEY_POSITIONS)
        if self._spare.assign(chain([keysym], missing), level=_level(modifiers)):
            self._load_keymap()

    def _load_keymap(self) -> None:
        rows = list[str]()
        for number, code in enumerate(BORROWED, 13):
            levels = ", ".join(f"{self._spare.meanings[Slot(code, level)] or VOID:#x}" for level in range(len(LEVELS)))
            rows.append(f'replace key <FK{number}> {{ type = "SPARE", [ {levels} ] }};')
        self._input.layout(LAYOUT % " ".join(rows))
        self._input.sync()
        time.sleep(LEARN_S)  # programs that had no keyboard yet ask for it, and Xwayland passes the keymap on


def _level(modifiers: str) -> int | None:
    """Return the shift level that a remapped key must use in a shortcut. Any other would add modifiers."""
    return int("s" in modifiers) if modifiers else None


def _bits(modifiers: str) -> int:
    return sum(BITS[modifier] for modifier in set(modifiers) if modifier in BITS)


def _now() -> int:
    return time.monotonic_ns() // 1_000_000 & 0xFFFFFFFF
