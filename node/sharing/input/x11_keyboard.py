"""Type on an X display through XTEST, whatever state its keyboard is in.

The layout and the state are read before every write. Locks, the active group and modifiers that the owner holds are
set aside for the stroke and restored after it, all in one write, so that nothing stays changed if this process ends.
Only the modifiers of a shortcut with Alt or Super stay down, until `release_modifiers`: a window switcher has to grab
the keyboard before it can see the release that closes it.
"""

import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, nullcontext
from itertools import chain
from typing import Any, Final, NamedTuple

from Xlib import XK, X
from Xlib.ext import xtest

from node.sharing.input.events import InputRefusedError
from node.sharing.input.key_readers import KeyReaders
from node.sharing.input.keysyms import FUNCTION_KEYS, VOID, is_letter
from node.sharing.input.spare_keys import LEARN_S, Slot, SpareKeys
from node.sharing.input.xkb import KeyboardSnapshot, Keymap, LockState, Xkb

LEVEL_3 = 0xFE03
LEVEL_5 = 0xFE11
"""ISO_Level3_Shift (AltGr) and ISO_Level5_Shift."""
NO_KEY: Final = 8
NO_SPARE_KEY: Final = "the owner's keyboard layout has no spare key for a character, so paste such text instead"
_CHARACTER_KEYS: Final = frozenset({*range(10, 62), 65, 94, 97, 132})
"""The codes of the character keys of US, ISO and Japanese keyboards."""
_DEAD_KEYS: Final = range(0xFE50, 0xFE70)
_RIGHT_ALT: Final = 108
_LOCKS: Final = frozenset({XK.XK_Caps_Lock, XK.XK_Shift_Lock, XK.XK_Num_Lock})
_MODIFIERS: Final = (
    *(XK.XK_Control_L, XK.XK_Control_R, XK.XK_Alt_L, XK.XK_Alt_R, XK.XK_Super_L, XK.XK_Super_R),
    *(LEVEL_3, LEVEL_5, XK.XK_Shift_L, XK.XK_Shift_R),
)
"""In the order in which they are pressed."""


class _KeyPosition(NamedTuple):
    code: int
    group: int
    modifiers: int


class XKeyboard:
    """The guest's keyboard on one X display."""

    def __init__(
        self, connection: Any, readers: KeyReaders, before_write: Callable[[], None], *, is_fixed: bool = False
    ) -> None:
        """Initialise XKB on the connection. Raises NoDisplayError.

        `before_write` may raise to abandon an event. With `is_fixed`, only the keys of a real keyboard are used.
        """
        self._find = _find_physical if is_fixed else _find
        self._before_write = before_write
        self._display = connection
        self._xkb = Xkb(connection)
        self._readers = readers
        self.guest_number = 0
        self.spare = SpareKeys(readers.caught_up)
        self._written = dict[int, tuple[int, int]]()
        """The two levels of each spare key that has been given a meaning."""
        self._keymap: Keymap | None = None
        """The layout to which the spare keys were last matched."""
        self._restored = list[int]()
        """The owner's modifiers that XTEST pressed again, and still counts as down."""
        self.lingering = list[int]()
        """The modifier keys of the last shortcut that are still down."""

    def stroke(self, keysym: int, modifiers: str) -> bool:
        """Press and release a key, or return False if the layout has none for the keysym."""
        return bool(self.strokes([keysym], modifiers))

    def strokes(self, keysyms: Iterable[int], modifiers: str) -> int:
        """Press and release keys in one write, up to the first that the layout lacks, and return their number."""
        keymap, state, held, repeats = self._read()
        keys = list[_KeyPosition]()
        for keysym in keysyms:
            key = self._find(keymap, state, keysym, modifiers)
            # Programs take a release and a press of one key at the same instant for auto-repeat.
            if key is None or (keys and key.code == keys[-1].code):
                break
            keys.append(key)
            if key.code in self._written:
                for level in (0, 1):
                    if keysym == self.spare.meanings[Slot(key.code, level)]:
                        self.spare.use(Slot(key.code, level))
        if not keys:
            return 0
        self._readers.key_sent()
        if any(key.code in self._written for key in keys):
            self._readers.note()
        lingers = ("a" in modifiers or "m" in modifiers) and not held
        self._before_write()
        with self._uninterrupted(), self._without_repeat() if repeats else nullcontext():
            for key in keys:
                during = LockState(state.locked & keymap.bit(XK.XK_Num_Lock), key.group)
                with self._only(key.modifiers, keymap, state, during, held, lingers=lingers):
                    self._keys(X.KeyPress, [key.code])
                    self._keys(X.KeyRelease, [key.code])
        return len(keys)

    def compose(self, keysyms: Sequence[int]) -> bool:
        """Type a dead key and its character, or neither: a lone dead key would change the next character."""
        keymap, state, *_ = self._read()
        codes = {key.code for keysym in keysyms if (key := self._find(keymap, state, keysym, ""))}
        return len(codes) == len(keysyms) and bool(self.strokes(keysyms, ""))

    def release_modifiers(self) -> None:
        """Complete the last shortcut."""
        if self.lingering:
            state = self._xkb.state()
            with self._uninterrupted():
                self._keys(X.KeyRelease, reversed(self.lingering))
                self._xkb.lock(state)
            self.lingering = []
            self._display.sync()

    @contextmanager
    def holding(self, modifiers: str, *, with_keys: bool = True) -> Iterator[None]:
        """Apply exactly these modifiers to the block's pointer events, by pressing their keys or by locking them."""
        keymap, state, held, _ = self._read()
        bits = _bits(keymap, modifiers)
        pressed, locked = (bits, 0) if with_keys else (0, bits)
        during = LockState(state.locked | locked, state.group)
        self._before_write()
        with self._uninterrupted(), self._only(pressed, keymap, state, during, held):
            yield

    def close(self) -> None:
        """Remove the characters that were temporarily mapped to unused keys."""
        self._read()
        for code in self._written:
            self._display.change_keyboard_mapping(code, [[X.NoSymbol]])
        self._keys(X.KeyRelease, self._restored)

    def _read(self) -> KeyboardSnapshot:
        """Return the keyboard's layout and state. Of the keys that are down, it lists only the modifiers."""
        # Each keyboard has its own layout, and programs see that of the one used last. This makes it XTEST's.
        self._keys(X.KeyRelease, [NO_KEY])
        keymap, state, down, repeats = self._xkb.snapshot()
        held = list[int]()
        for code in down:
            if (keysym := keymap.keysym(code, 0, 0)) in _LOCKS:  # pressing it again would toggle the lock
                self._keys(X.KeyRelease, [code])
            elif keysym in {*_MODIFIERS, XK.XK_Mode_switch} or code in keymap.modifiers:
                held.append(code)
        self._keys(X.KeyRelease, [code for code in self._restored if code not in held])
        if down or self._restored:  # a release may have changed it
            state = self._xkb.state()
        self._restored = [code for code in self._restored if code in held]
        if keymap is not self._keymap:
            self._update_spare(keymap)
        return KeyboardSnapshot(keymap, state, held, repeats)

    def _update_spare(self, keymap: Keymap) -> None:
        """After a layout change, forget the temporary key mappings that it removed, and note newly unused keys."""
        self._keymap = keymap
        self._written = {
            code: levels
            for code, levels in self._written.items()
            if levels == (keymap.keysym(code, 0, 0), keymap.keysym(code, 0, X.ShiftMask))
        }
        kept = {slot: keysym for slot, keysym in self.spare.meanings.items() if slot.code in self._written}
        self.spare.meanings = {Slot(code, level): 0 for level in (0, 1) for code in keymap.unused} | kept

    def borrow(self, keysym: int, modifiers: str, coming: Iterable[int]) -> None:
        """Map a keysym, and as many queued ones as fit, to unused keys if the programs are ready for that."""
        keymap, state, *_ = self._read()
        if not self.spare.meanings:
            raise InputRefusedError(NO_SPARE_KEY)
        if not self._readers.allow_keymap_change():
            return
        # A keysym on a spare key counts as missing, because an earlier one may be about to take its place.
        borrowed = set(self.spare.meanings.values())
        missing = (later for later in coming if later in borrowed or _find(keymap, state, later, "") is None)
        level = int("s" in modifiers) if modifiers or keysym in FUNCTION_KEYS else None
        if not (changed := self.spare.assign(chain([keysym], missing), level=level)):
            return
        with self._uninterrupted():
            for code in {slot.code for slot in changed}:
                # The server would fill an empty level with the other case of a letter.
                plain, shifted = (self.spare.meanings[Slot(code, level)] or VOID for level in (0, 1))
                self._written[code] = plain, shifted
                self._display.change_keyboard_mapping(code, [self._written[code]])
        self._keymap = None
        self._display.sync()
        time.sleep(LEARN_S)

    @contextmanager
    def _only(
        self,
        modifiers: int,
        keymap: Keymap,
        before: LockState,
        during: LockState,
        held: list[int],
        *,
        lingers: bool = False,
    ) -> Iterator[None]:
        """Set exactly the given layout group and modifiers during the block. Use it within `_uninterrupted`."""
        codes = list[int]()
        pressed = 0
        for keysym in _MODIFIERS:
            for code in keymap.codes(keysym):
                bit = keymap.modifiers.get(code, 0) or keymap.bit(keysym)
                # With options such as grp:alt_shift_toggle, the second modifier would switch the layout instead.
                if bit & modifiers & ~pressed and keymap.keysym(code, during.group, during.locked | pressed) == keysym:
                    codes.append(code)
                    pressed |= bit
        keyless = modifiers & ~pressed
        is_changed = during != before or bool(held)
        self._keys(X.KeyRelease, held)
        if is_changed:
            self._xkb.lock(during)
        self._keys(X.KeyPress, codes)
        if keyless:
            self._xkb.lock(during._replace(locked=during.locked | keyless))
        yield
        if keyless:
            self._xkb.lock(during)
        if lingers:
            self.lingering = codes
        else:
            self._keys(X.KeyRelease, reversed(codes))
        self._keys(X.KeyPress, held, are_owners=True)
        if is_changed:
            self._xkb.lock(before)
        self._restored = held

    @contextmanager
    def _without_repeat(self) -> Iterator[None]:
        """Keep a server that stalls between a press and its release from repeating the key."""
        self._display.change_keyboard_control(auto_repeat_mode=X.AutoRepeatModeOff)
        try:
            yield
        finally:
            self._display.change_keyboard_control(auto_repeat_mode=X.AutoRepeatModeOn)

    @contextmanager
    def _uninterrupted(self) -> Iterator[None]:
        """Keep other programs from seeing or changing an intermediate state. The block must not wait for a reply."""
        self._display.grab_server()
        try:
            yield
        finally:
            self._display.ungrab_server()
            self._display.flush()

    def _keys(self, kind: int, codes: Iterable[int], *, are_owners: bool = False) -> None:
        for code in codes:
            xtest.fake_input(self._display, kind, code, x=0 if are_owners else self.guest_number)


def _bits(keymap: Keymap, modifiers: str) -> int:
    alt = keymap.bit(XK.XK_Alt_L) or X.Mod1Mask
    meta = keymap.bit(XK.XK_Super_L) or X.Mod4Mask
    bits = {"c": X.ControlMask, "s": X.ShiftMask, "a": alt, "m": meta}
    return sum({bits[letter] for letter in modifiers if letter in bits})


def _is_command(keysym: int) -> bool:
    return keysym in FUNCTION_KEYS and keysym not in _DEAD_KEYS


def _find_physical(keymap: Keymap, state: LockState, keysym: int, modifiers: str) -> _KeyPosition | None:
    """Like `_find`, but for an RDP target, which lacks the keys and many of the AltGr characters that XKB adds."""
    if _is_command(keysym):
        return _find(keymap, state, keysym, modifiers)
    unavailable = 0 if _RIGHT_ALT in keymap.codes(LEVEL_3) else keymap.bit(LEVEL_3)
    keys = _positions(keymap, state, keysym, modifiers)
    usable = (key for key in keys if key.code in _CHARACTER_KEYS and not key.modifiers & unavailable)
    return min(usable, key=lambda key: (key.modifiers & ~X.ShiftMask, key.code), default=None)


def _find(keymap: Keymap, state: LockState, keysym: int, modifiers: str) -> _KeyPosition | None:
    """Find the key, group and modifiers that produce a keysym, preferring the active group."""
    return next(_positions(keymap, state, keysym, modifiers), None)


def _positions(keymap: Keymap, state: LockState, keysym: int, modifiers: str) -> Iterator[_KeyPosition]:
    wanted = _bits(keymap, modifiers)
    num_lock = state.locked & keymap.bit(XK.XK_Num_Lock)
    shift = wanted & X.ShiftMask
    others = wanted & ~X.ShiftMask
    # Each choice is the modifiers that select the level, and the modifiers that are held.
    if _is_command(keysym):  # Shift+Tab is the Tab key, although it produces another keysym
        choices = [(0, wanted), (shift, wanted)]
    elif (
        others
    ):  # an added Shift or AltGr would make another shortcut, but a symbol may need Shift on the guest's layout only
        choices = [(shift, wanted)] if is_letter(keysym) else [(shift, wanted), (0, others)]
    else:
        levels = (0, keymap.bit(LEVEL_3), keymap.bit(LEVEL_5))
        choices = [(bits, bits) for level in levels for bits in (level | shift, level | shift ^ X.ShiftMask)]
    for group in dict.fromkeys((state.group, *range(keymap.groups))):
        for code in keymap.codes(keysym):
            for selecting, held in choices:
                if keymap.keysym(code, group, selecting | num_lock) == keysym:
                    yield _KeyPosition(code, group, held)
