"""Finds the keystrokes that produce a keysym in a keymap that cannot be changed, as on GNOME and KDE Plasma.

Mutter accepts keysyms, but silently drops those that are not in the active layout. It takes the first key that has
the keysym, and presses Shift for its second level and AltGr for its third. Source: libxkbcommon's documentation;
Mutter's meta-virtual-input-device-native.c.

Plasma needs key codes. Up to 6.4 it looks for a keysym in the first layout, whichever is active, and 6.5 ignores the
modifiers that are down. Source: xdg-desktop-portal-kde's keycodeFromKeysym; KWin's fakeinputbackend.cpp.
"""

import ctypes
import unicodedata
from collections.abc import Iterator
from functools import cache, partial
from itertools import product
from typing import Any, Final, NamedTuple

from Xlib import XK

from node.sharing.input.keysyms import FUNCTION_KEYS, canonical
from node.sharing.input.x11_keyboard import LEVEL_3

MODIFIERS: Final = {"c": XK.XK_Control_L, "a": XK.XK_Alt_L, "m": XK.XK_Super_L, "s": XK.XK_Shift_L}
"""The keysym of each modifier that a guest can name."""
_LEVELS: Final = {0: (), 0x01: (XK.XK_Shift_L,), 0x80: (LEVEL_3,), 0x81: (XK.XK_Shift_L, LEVEL_3)}
"""Maps the modifier mask of each of the four usual levels to the keys that select it."""
_AUTOMATIC: Final = (0, 0x01, 0x80)
"""The masks that a compositor applies for the first three levels."""
_CODES: Final = range(9, 256)
"""The XKB key codes that reach X programs too."""
_EVDEV_OFFSET: Final = 8
_DEAD_KEYS: Final = {
    "\u0300": 0xFE50,
    "\u0301": 0xFE51,
    "\u0302": 0xFE52,
    "\u0303": 0xFE53,
    "\u0308": 0xFE57,
    "\u030a": 0xFE58,
    "\u0327": 0xFE5B,
}
"""The dead key for each accent of Latin-1. Every locale composes these characters in the same way."""
_SPACING: Final = {"`": " \u0300", "^": " \u0302", "~": " \u0303"}
"""The characters that a dead key and the space bar produce."""


class Stroke(NamedTuple):
    """One key, pressed while the keysyms in `held` are down."""

    key: int
    is_code: bool
    """Whether `key` is an evdev key code instead of a keysym."""
    held: tuple[int, ...]


class _LayoutKey(NamedTuple):
    code: int
    keysym: int
    """The keymap's own keysym, which may be a legacy one such as Cyrillic_zhe."""
    mask: int
    is_automatic: bool
    """Whether a compositor that is sent the keysym finds this key and its level."""


class Layouts:
    """The layouts of one keymap. Raises OSError without libxkbcommon, and ValueError for an invalid keymap."""

    def __init__(self, keymap: bytes) -> None:
        xkb = _library()
        context = xkb.xkb_context_new(1)  # without include paths: a compositor's keymap is complete
        compiled = xkb.xkb_keymap_new_from_string(context, keymap, 1, 0)
        xkb.xkb_context_unref(context)
        if not compiled:
            raise ValueError("invalid keymap")
        self._layouts = [_keys(compiled, layout) for layout in range(xkb.xkb_keymap_num_layouts(compiled))]
        xkb.xkb_keymap_unref(compiled)

    def strokes(self, keysym: int, modifiers: str, *, by_code: bool) -> list[tuple[Stroke, ...]]:
        """Return the strokes that produce a keysym in each layout. They are empty for a layout that cannot."""
        if keysym not in FUNCTION_KEYS and keysym != XK.XK_space:  # the character decides whether Shift is needed
            modifiers = modifiers.replace("s", "")
        held = tuple(MODIFIERS[letter] for letter in modifiers)
        return [self._strokes(keys, keysym, held, by_code=by_code) for keys in self._layouts]

    def _strokes(
        self, keys: dict[int, _LayoutKey], keysym: int, held: tuple[int, ...], *, by_code: bool
    ) -> tuple[Stroke, ...]:
        stroke = partial(_stroke, held=held, by_code=by_code)
        if keysym in keys:
            return (stroke(keys[keysym]),)
        if held:  # programs take Ctrl+С in a Cyrillic layout for Ctrl+C, if another layout has C on that key
            key = next((other[keysym] for other in self._layouts if keysym in other), None)
            return () if key is None else (stroke(key, by_code=True),)
        parts = composition(keysym)
        return tuple(stroke(keys[part]) for part in parts) if all(part in keys for part in parts) else ()


def _stroke(key: _LayoutKey, held: tuple[int, ...], *, by_code: bool) -> Stroke:
    if key.is_automatic and not by_code:
        return Stroke(key.keysym, False, held)
    return Stroke(key.code - _EVDEV_OFFSET, True, tuple(dict.fromkeys(held + _LEVELS[key.mask])))


def composition(keysym: int) -> tuple[int, ...]:
    """Return the dead key and the character that compose a Latin-1 character, or nothing."""
    if keysym >= 256:
        return ()
    parts = _SPACING.get(chr(keysym)) or unicodedata.normalize("NFD", chr(keysym))
    return (_DEAD_KEYS[parts[1]], ord(parts[0])) if parts[1:] in _DEAD_KEYS else ()


def _keys(keymap: int, layout: int) -> dict[int, _LayoutKey]:
    """Map each keysym of a layout, in the form of `canonical`, to its first usable key."""
    keys = dict[int, _LayoutKey]()
    seen = set[int]()
    for code, level, keysym, masks in _levels(keymap, layout):
        if usable := [mask for mask in _LEVELS if mask in masks]:
            is_automatic = keysym not in seen and _AUTOMATIC[level : level + 1] == (usable[0],)
            keys.setdefault(canonical(keysym), _LayoutKey(code, keysym, usable[0], is_automatic))
        seen.add(keysym)
    return keys


def _levels(keymap: int, layout: int) -> Iterator[tuple[int, int, int, list[int]]]:
    """Yield the code, the level, the keysym and the modifier masks of everything on the keys of a layout."""
    xkb = _library()
    keysyms = ctypes.POINTER(ctypes.c_uint32)()
    masks = (ctypes.c_uint32 * 16)()
    for code, level in product(_CODES, range(8)):
        if xkb.xkb_keymap_key_get_syms_by_level(keymap, code, layout, level, ctypes.byref(keysyms)) == 1:
            count = xkb.xkb_keymap_key_get_mods_for_level(keymap, code, layout, level, masks, len(masks))
            yield code, level, keysyms[0], masks[:count]


@cache
def _library() -> Any:
    xkb = ctypes.CDLL("libxkbcommon.so.0")
    pointer, number = ctypes.c_void_p, ctypes.c_uint32
    signatures: dict[str, tuple[Any, list[Any]]] = {
        "xkb_context_new": (pointer, [number]),
        "xkb_context_unref": (None, [pointer]),
        "xkb_keymap_new_from_string": (pointer, [pointer, ctypes.c_char_p, number, number]),
        "xkb_keymap_unref": (None, [pointer]),
        "xkb_keymap_num_layouts": (number, [pointer]),
        "xkb_keymap_key_get_syms_by_level": (number, [pointer, number, number, number, pointer]),
        "xkb_keymap_key_get_mods_for_level": (
            ctypes.c_size_t,
            [pointer, number, number, number, pointer, ctypes.c_size_t],
        ),
    }
    for name, (result, arguments) in signatures.items():
        function = getattr(xkb, name)
        function.restype, function.argtypes = result, arguments
    return xkb
