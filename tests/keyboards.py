"""Keyboards of X displays for tests: their layouts and locks, physical keys, and what xev receives."""

import random
import re
import struct
from collections.abc import AsyncIterator, Iterable, Sequence
from contextlib import asynccontextmanager
from itertools import product
from pathlib import Path
from typing import NamedTuple

import trio
from Xlib import X
from Xlib.ext import xinput, xtest
from Xlib.protocol import rq

from node.sharing.input.keysyms import of_character
from node.sharing.input.xkb import LockState, Xkb
from pipeline.child import child
from pipeline.sources.x11.display import open_display
from tests.system.waiting import within
from tests.windowed import xdotool

SHIFT, CTRL, ALT, SUPER, ALT_GR, CAPS_LOCK = 50, 37, 64, 133, 108, 66
HELD = {"c": CTRL, "a": ALT, "m": SUPER, "s": SHIFT}
BITS = {"ctrl": X.ControlMask, "alt": X.Mod1Mask, "super": X.Mod4Mask, "shift": X.ShiftMask}
DEAD_CIRCUMFLEX = 0xFE52
COMPOSED = dict(zip("âêîôû", "aeiou", strict=True))

_LATIN = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789 !\"#$%&'()*+,-./:;<=>?@[\\]_{|}"
_CYRILLIC = "абвгдеёжзийклмнопрстуфхцчшщъыьэюя"
_ALPHABETS = {
    "us": _LATIN + "^`~",
    "de": _LATIN + "äöüÄÖÜß€§°²µâêîôû",
    "fr": _LATIN + "éèàçù€£§²âêîôû",
    "ru": _CYRILLIC + _CYRILLIC.upper() + '0123456789 !"№;%:?*()-_=+.,/\\',
}


def _text(alphabet: str) -> str:
    """Return each character in random order, and every tenth twice in a row, which must not count as auto-repeat."""
    characters = sorted(set(alphabet))
    random.Random(alphabet).shuffle(characters)
    return "".join(character * (1 if number % 10 else 2) for number, character in enumerate(characters))


TEXTS = {layout: _text(alphabet) for layout, alphabet in _ALPHABETS.items()}
"""A text for each layout, containing its whole alphabet."""
MIXED_TEXT = _text("".join(_ALPHABETS.values()))
"""A text with the alphabets of all layouts."""


class Shortcut(NamedTuple):
    modifiers: str
    key: str
    """The key's name as the viewer sends it."""
    code: int
    """The physical key on a US keyboard."""
    arrives: str


SHORTCUTS = (
    Shortcut("c", "a", 38, "ctrl+a"),
    Shortcut("c", "c", 54, "ctrl+c"),
    Shortcut("c", "x", 53, "ctrl+x"),
    Shortcut("c", "v", 55, "ctrl+v"),
    Shortcut("c", "s", 39, "ctrl+s"),
    Shortcut("c", "z", 52, "ctrl+z"),
    Shortcut("c", "m", 58, "ctrl+m"),
    Shortcut("cs", "v", 55, "ctrl+shift+V"),
    Shortcut("cs", "z", 52, "ctrl+shift+Z"),
    Shortcut("a", "f", 41, "alt+f"),
    Shortcut("as", "b", 56, "alt+shift+B"),
    Shortcut("ca", "k", 45, "ctrl+alt+k"),
    Shortcut("m", "l", 46, "super+l"),
    Shortcut("c", ",", 59, "ctrl+comma"),
    Shortcut("c", " ", 65, "ctrl+space"),
    Shortcut("s", "Tab", 23, "shift+ISO_Left_Tab"),
    Shortcut("cs", "ArrowLeft", 113, "ctrl+shift+Left"),
    Shortcut("c", "Backspace", 22, "ctrl+BackSpace"),
    Shortcut("s", "F5", 71, "shift+F5"),
    Shortcut("", "Super_L", SUPER, "Super_L"),
)


class Setting(NamedTuple):
    layouts: str
    group: int = 0
    caps_lock: bool = False
    num_lock: bool = False

    @property
    def active(self) -> str:
        return self.layouts.split(",")[self.group]

    @property
    def state(self) -> LockState:
        return LockState(X.LockMask * self.caps_lock | X.Mod2Mask * self.num_lock, self.group)


SETTINGS = tuple(
    Setting(*layout, *locks)
    for layout in (("us", 0), ("de", 0), ("fr", 0), ("ru", 0), ("us,ru", 0), ("us,ru", 1))
    for locks in product((False, True), repeat=2)
)


class _DeviceInput(rq.Request):
    """XTEST's FakeInput in the form that names a device."""

    _request = rq.Struct(rq.Card8("opcode"), rq.Opcode(2), rq.RequestLength(), rq.Binary("event"))


class Keyboard:
    """The keyboard of a display, operated as a local user would."""

    def __init__(self, display: str) -> None:
        self._name, self.connection = display, open_display(display)
        self.xkb, self._layouts = Xkb(self.connection), ("", "")

    async def set(self, setting: Setting, option: str = "") -> None:
        if self._layouts != (setting.layouts, option):
            self._layouts = setting.layouts, option
            options = ["-option", "", "-option", option]
            await trio.run_process(["setxkbmap", "-display", self._name, setting.layouts, *options])
        self.xkb.lock(setting.state)
        self.connection.sync()

    def send(self, kind: int, *codes: int) -> None:
        for code in codes:
            xtest.fake_input(self.connection, kind, code)
        self.connection.sync()

    def press(self, *chord: int) -> None:
        self.send(X.KeyPress, *chord)
        self.send(X.KeyRelease, *reversed(chord))

    def device(self, name: str) -> int:
        devices = self.connection.xinput_query_device(xinput.AllDevices).devices
        return next(device.deviceid for device in devices if device.name == name)

    def physically(self, kind: int, detail: int) -> None:
        """Send a key or button event from Xvfb's own keyboard or mouse, which are not XTEST's devices."""
        device = self.device("Xvfb keyboard" if kind in {X.KeyPress, X.KeyRelease} else "Xvfb mouse")
        number = self.connection.query_extension(xinput.extname).first_event + kind - 1
        opcode = self.connection.display.get_extension_major(xtest.extname)
        event = struct.pack("=BB29xB", number, detail, device)
        _DeviceInput(display=self.connection.display, opcode=opcode, event=event)
        self.connection.sync()

    def down(self) -> list[int]:
        keys = self.connection.query_keymap()
        return [code for code in range(256) if keys[code >> 3] >> (code & 7) & 1]

    def chords(self, character: str) -> list[Sequence[int]]:
        """Return the keys with which a person types a character in the current state."""
        if character in COMPOSED:
            return [self._chord(DEAD_CIRCUMFLEX), *self.chords(COMPOSED[character])]
        if self.xkb.state().locked & X.LockMask and character in "éèàçùßµ":  # these cannot be typed with Caps Lock on
            return [[CAPS_LOCK], self._chord(of_character(character), X.LockMask), [CAPS_LOCK]]
        return [self._chord(of_character(character))]

    def shortcut(self, shortcut: Shortcut) -> Sequence[int]:
        """Return the keys of a shortcut: by its character on a Latin layout, and by its US position on others."""
        keymap, group = self.xkb.snapshot().keymap, self.xkb.state().group
        codes = [
            code
            for code in range(9, 66)
            if len(shortcut.key) == 1 and keymap.keysym(code, group, 0) == ord(shortcut.key)
        ]
        return [*(HELD[letter] for letter in shortcut.modifiers), codes[0] if codes else shortcut.code]

    def _chord(self, keysym: int, unlocked: int = 0) -> Sequence[int]:
        keymap, state = self.xkb.snapshot().keymap, self.xkb.state()
        for bits, held in ((0, []), (X.ShiftMask, [SHIFT]), (X.Mod5Mask, [ALT_GR])):
            for code in keymap.codes(keysym):
                if code < 95 and keymap.keysym(code, state.group, state.locked & ~unlocked | bits) == keysym:
                    return [*held, code]
        raise AssertionError(f"no key for the keysym {keysym:#x}")


class Received(NamedTuple):
    name: str
    """Such as ctrl+shift+V, or ctrl+4 for a button."""
    text: str


class Receiver:
    """An xev window with the focus, which reports how Xlib interprets each key and button."""

    def __init__(self, log: Path, process: trio.Process) -> None:
        self._log, self._at, self.process = log, 0, process

    async def take(self, last: str) -> list[Received]:
        """Return the presses up to the one with this name, without that one."""
        events = list[Received]()
        with within(lambda: f"{last} did not arrive after {events}"):
            while True:
                start = self._at
                for event in re.finditer(
                    rb"(?s)(Key|Button)Press event.*?(?:returns: \w+|button \d+)[,\n]", self._unread()
                ):
                    self._at = start + event.end()
                    if (received := _received(event[0].decode(errors="replace"))).name == last:
                        return events
                    events.append(received)
                await trio.sleep(0.02)

    def _unread(self) -> bytes:
        with self._log.open("rb") as log:
            log.seek(self._at)
            return log.read()


def _received(event: str) -> Received:
    match = re.search(r"state (0x\w+), (?:keycode \d+ \(keysym \w+, |button )(\w+)", event)
    assert match, event
    is_composing = "XFilterEvent returns: True" in event
    text = None if is_composing else re.search(r"XmbLookupString gives \d+ bytes: \(([\w ]+)\)", event)
    held = [name for name, bit in BITS.items() if int(match[1], 16) & bit]
    return Received("+".join([*held, match[2]]), bytes.fromhex(text[1]).decode() if text else "")


def text_of(presses: Iterable[Received]) -> str:
    return "".join(press.text for press in presses)


def names_of(presses: Sequence[Received]) -> list[str]:
    """Return the names without those of modifiers that were pressed for the key after them."""
    modifiers = {"Control_L": "ctrl+", "Alt_L": "alt+", "Super_L": "super+", "Shift_L": "shift+"}
    names = [press.name for press in presses]
    return [
        name
        for name, following in zip(names, [*names[1:], ""], strict=False)
        if modifiers.get(name.rpartition("+")[2], "none") not in following
    ]


@asynccontextmanager
async def receiver(display: str, folder: Path) -> AsyncIterator[Receiver]:
    """Start xev on a display without a window manager, where it fills the screen and so receives all input."""
    command = ["env", f"DISPLAY={display}", "LC_ALL=C.UTF-8", "XMODIFIERS=@im=none", "stdbuf", "-oL", "xev"]
    with (log := folder / "xev.log").open("wb") as file:
        async with child(
            [*command, "-geometry", "2000x2000+0+0", "-event", "keyboard", "-event", "button"], stdout=file.fileno()
        ) as process:
            with within(lambda: "xev has no window"):
                await xdotool(
                    display, "search", "--sync", "--onlyvisible", "--name", "Event Tester", "windowfocus", "--sync"
                )
            yield Receiver(log, process)
