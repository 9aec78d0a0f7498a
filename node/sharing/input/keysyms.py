"""Convert the characters and key names that a guest sends to X keysyms.

Source: X11/keysymdef.h; W3C UI Events (key values).
"""

import ctypes
import unicodedata
from collections.abc import Callable
from functools import cache
from typing import Final

from Xlib import XK

UNICODE: Final = 0x1000000
"""Marks a keysym whose lower bits are a code point."""
VOID: Final = 0xFFFFFF
"""Produces nothing."""
FUNCTION_KEYS: Final = range(0xFD00, 0x10000)
"""Keysyms that are not characters. The keypad's are among them, because programs may treat those as commands."""

_NAMES: Final = {
    "Enter": "Return",
    "Backspace": "BackSpace",
    "ArrowLeft": "Left",
    "ArrowRight": "Right",
    "ArrowUp": "Up",
    "ArrowDown": "Down",
    "PageUp": "Prior",
    "PageDown": "Next",
    "ContextMenu": "Menu",
    "PrintScreen": "Print",
    "AllCandidates": "MultipleCandidate",
    "Alphanumeric": "Eisu_Shift",
    "CodeInput": "Codeinput",
    "Convert": "Henkan",
    "NonConvert": "Muhenkan",
    "Eisu": "Eisu_toggle",
    "HiraganaKatakana": "Hiragana_Katakana",
    "KanaMode": "Kana_Lock",
    "KanjiMode": "Kanji",
    "ZenkakuHankaku": "Zenkaku_Hankaku",
}
_KOREAN: Final = {"HangulMode": 0xFF31, "HanjaMode": 0xFF34, "JunjaMode": 0xFF38}
"""Xlib knows their names only after `load_keysym_group`, which changes it for the whole process."""
_LATIN: Final = str.maketrans("йцукенгшщзхъфывапролджэячсмитьбюё", "qwertyuiop[]asdfghjkl;'zxcvbnm,.`")
"""The viewer of release 7bd35fb names a shortcut by its Cyrillic letter; programs expect that key's Latin letter."""


def of_character(character: str) -> int:
    """Return the keysym that types a character, or 0 for a control character that no key types."""
    if character in "\n\r\t":
        return int(XK.XK_Tab if character == "\t" else XK.XK_Return)
    if unicodedata.category(character) in {"Cc", "Cs"}:
        return 0
    return ord(character) if ord(character) < 256 else UNICODE | ord(character)


def of_key(name: str, modifiers: str) -> int:
    """Return the keysym of a key as a browser names it, or 0. The case of a letter follows Shift, never Caps Lock."""
    if len(name) != 1:
        return _KOREAN.get(name) or int(XK.string_to_keysym(_NAMES.get(name, name)))
    if set(modifiers) - {"s"}:
        name = name.lower()[0].translate(_LATIN)
    if "s" in modifiers and len(name.upper()) == 1:
        name = name.upper()
    return of_character(name)


def is_letter(keysym: int) -> bool:
    """Return whether a keysym is a character that has an upper and a lower case."""
    if keysym >= 256 and keysym >> 24 != 1:
        return False
    character = chr(keysym & ~UNICODE)
    return character.lower() != character.upper()


@cache
def canonical(keysym: int) -> int:
    """Normalise a keysym to the one that `of_character` returns. Layouts use legacy ones, such as Cyrillic_a."""
    if keysym < 256 or keysym in FUNCTION_KEYS:
        return keysym
    point = _to_unicode()(keysym)
    return of_character(chr(point)) if point else keysym


@cache
def _to_unicode() -> Callable[[int], int]:
    """Load libxkbcommon's table. Without it such characters are still typed exactly, on spare keys."""
    try:
        convert = ctypes.CDLL("libxkbcommon.so.0").xkb_keysym_to_utf32
    except OSError:
        return lambda _keysym: 0
    convert.argtypes = [ctypes.c_uint32]
    convert.restype = ctypes.c_uint32
    return convert
