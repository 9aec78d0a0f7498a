"""The fake's keyboard: a real XKB keymap and state, driven as Mutter drives them."""

import ctypes
from collections.abc import Iterator
from ctypes import POINTER, c_char_p, c_int, c_size_t, c_uint32, c_void_p
from functools import cache

SHIFT, LEVEL_3 = 0xFFE1, 0xFE03
_MODIFIERS = {"ctrl": b"Control", "alt": b"Mod1", "super": b"Mod4", "shift": b"Shift"}
_EFFECTIVE = 8
_COMPOSING, _COMPOSED, _CANCELLED = 1, 2, 3

_SIGNATURES = {
    "context_new": (c_void_p, c_int),
    "keymap_new_from_names": (c_void_p, c_void_p, c_void_p, c_int),
    "keymap_get_as_string": (c_char_p, c_void_p, c_int),
    "keymap_num_levels_for_key": (c_uint32, c_void_p, c_uint32, c_uint32),
    "keymap_key_get_syms_by_level": (c_int, c_void_p, c_uint32, c_uint32, c_uint32, c_void_p),
    "state_new": (c_void_p, c_void_p),
    "state_update_key": (c_int, c_void_p, c_uint32, c_int),
    "state_update_mask": (c_int, c_void_p, *[c_uint32] * 6),
    "state_key_get_one_sym": (c_uint32, c_void_p, c_uint32),
    "state_mod_name_is_active": (c_int, c_void_p, c_char_p, c_int),
    "keysym_to_utf32": (c_uint32, c_uint32),
    "compose_table_new_from_locale": (c_void_p, c_void_p, c_char_p, c_int),
    "compose_state_new": (c_void_p, c_void_p, c_int),
    "compose_state_feed": (c_int, c_void_p, c_uint32),
    "compose_state_get_status": (c_int, c_void_p),
    "compose_state_get_utf8": (c_int, c_void_p, c_char_p, c_size_t),
}


@cache
def _xkb() -> ctypes.CDLL:
    """Load the library on first use, so that the tests can be collected without it."""
    library = ctypes.CDLL("libxkbcommon.so.0")
    for name, (result, *arguments) in _SIGNATURES.items():
        function = getattr(library, f"xkb_{name}")
        function.restype, function.argtypes = result, arguments
    return library


class Keyboard:
    """A keyboard with the given layouts. Key codes are XKB's, which are evdev's plus 8."""

    def __init__(self, layouts: str, active: int) -> None:
        context = _xkb().xkb_context_new(0)
        # GNOME Shell appends the layout of the locale, so that menu accelerators work.
        names = (c_char_p * 5)(b"evdev", b"pc105+inet", f"{layouts},us".encode(), b"", b"")
        self._keymap, self._group = _xkb().xkb_keymap_new_from_names(context, names, 0), active
        assert self._keymap, f"no such layout: {layouts}"
        self.keymap_text: bytes = _xkb().xkb_keymap_get_as_string(self._keymap, 1)
        self._state = _xkb().xkb_state_new(self._keymap)
        _xkb().xkb_state_update_mask(self._state, 0, 0, 0, 0, 0, active)
        self._compose = _xkb().xkb_compose_state_new(
            _xkb().xkb_compose_table_new_from_locale(context, b"en_US.UTF-8", 0), 0
        )

    def codes_for(self, keysym: int) -> list[int]:
        """Return the keys that Mutter presses for a keysym: none if the active layout lacks it."""
        for code, level in self._positions(keysym):
            modifier = {1: SHIFT, 2: LEVEL_3}.get(level)  # Mutter has no modifiers for higher levels
            return [*(self.codes_for(modifier) if modifier else ()), code]
        return []

    def update(self, code: int, is_down: bool) -> tuple[int, str]:
        """Press or release a key. Return its keysym and the modifiers that were held before."""
        keysym = _xkb().xkb_state_key_get_one_sym(self._state, code)
        held = [
            name
            for name, real in _MODIFIERS.items()
            if _xkb().xkb_state_mod_name_is_active(self._state, real, _EFFECTIVE)
        ]
        _xkb().xkb_state_update_key(self._state, code, is_down)
        return keysym, "+".join(held)

    def text_of(self, keysym: int) -> str:
        """Return the text that an application makes of a key press, with dead keys applied."""
        is_accepted = _xkb().xkb_compose_state_feed(self._compose, keysym)
        status = _xkb().xkb_compose_state_get_status(self._compose)
        if not is_accepted or status in {_COMPOSING, _CANCELLED}:
            return ""
        if status == _COMPOSED:
            text = ctypes.create_string_buffer(64)
            _xkb().xkb_compose_state_get_utf8(self._compose, text, len(text))
            return text.value.decode()
        character = chr(_xkb().xkb_keysym_to_utf32(keysym)).replace("\r", "\n")
        return character if character in "\n\t" or (character >= " " and character != "\x7f") else ""

    def _positions(self, keysym: int) -> Iterator[tuple[int, int]]:
        keysyms = POINTER(c_uint32)()
        for code in range(8, 256):
            for level in range(_xkb().xkb_keymap_num_levels_for_key(self._keymap, code, self._group)):
                count = _xkb().xkb_keymap_key_get_syms_by_level(
                    self._keymap, code, self._group, level, ctypes.byref(keysyms)
                )
                if count and keysym in keysyms[:count]:
                    yield code, level
