"""The layout and state of an X display's keyboard, through the XKB requests that python-xlib does not have.

Source: The X Keyboard Extension: Protocol Specification, chapter 7 and appendix D; the core protocol.
"""

import struct
from functools import lru_cache
from typing import Any, Final, NamedTuple

from Xlib.protocol import rq

from node.sharing.input.keysyms import canonical
from pipeline.sources.x11.display import NoDisplayError
from pipeline.sources.x11.x11_requests import use_xkb

CORE_KEYBOARD: Final = 0x100
_GET_STATE = 4
_LATCH_LOCK_STATE = 5
_GET_MAP = 8
_QUERY_KEYMAP = 44
_GET_KEYBOARD_CONTROL = 103
_TYPES_SYMBOLS_MODIFIERS: Final = 0b111
_CLAMP = 0x40
_REDIRECT = 0x80
_BODY: Final = rq.Struct(rq.Card8("opcode"), rq.Card8("minor"), rq.RequestLength(), rq.Binary("body"))


class _Command(rq.Request):  # type: ignore[misc]
    _request = _BODY


class _Query(rq.ReplyRequest):  # type: ignore[misc]
    _request = _BODY
    _reply = rq.Struct(
        rq.ReplyCode(), rq.Card8("detail"), rq.Card16("sequence_number"), rq.ReplyLength(), rq.Binary("data", pad=0)
    )


class LockState(NamedTuple):
    """The part of a keyboard's state that lasts while no key is down."""

    locked: int
    """Modifier bits, such as those of Caps Lock and Num Lock."""
    group: int
    """The active layout."""
    latched: int = 0
    """Modifier bits that apply to the next key only (sticky keys)."""


class _KeyType(NamedTuple):
    mask: int
    levels: dict[int, int]


class _Key(NamedTuple):
    types: tuple[_KeyType, ...]
    """One for each group."""
    out_of_range: int
    width: int
    keysyms: tuple[int, ...]


class Keymap:
    """The keysym of each key, for each layout group and combination of modifiers."""

    def __init__(self, reply: bytes) -> None:
        """Parse a GetMap reply without its first eight bytes."""
        at = 32
        types = list[_KeyType]()
        for _ in range(reply[7]):
            mask, count, preserves = struct.unpack_from("=B4xBBx", reply, at)
            entries = struct.iter_unpack("=BBB5x", reply[at + 8 : at + 8 + 8 * count])
            types.append(_KeyType(mask, {bits: level for active, bits, level in reversed([*entries]) if active}))
            at += 8 + count * (12 if preserves else 8)
        self._keys = dict[int, _Key]()
        for code in range(reply[9], reply[9] + reply[12]):
            indices, info, width, count = struct.unpack_from("=4sBBH", reply, at)
            keysyms = tuple(map(canonical, struct.unpack_from(f"={count}I", reply, at + 8)))
            self._keys[code] = _Key(tuple(types[index] for index in indices[: info & 0xF]), info, width, keysyms)
            at += 8 + 4 * count
        self.modifiers: dict[int, int] = dict(struct.iter_unpack("=BB", reply[at : at + 2 * reply[25]]))
        """The modifier bits of each modifier key."""
        self.groups = max(1, *(len(key.types) for key in self._keys.values()))
        meaningless = (code for code, key in self._keys.items() if not any(key.keysyms))
        self.unused = tuple(code for code in meaningless if code > 8 and code not in self.modifiers)
        """The keys that have no meaning. Toolkits ignore keycode 8, which is the kernel's "no key"."""
        self._codes = dict[int, list[int]]()
        for code, key in self._keys.items():
            for keysym in set(key.keysyms):
                self._codes.setdefault(keysym, []).append(code)

    def keysym(self, code: int, group: int, modifiers: int) -> int:
        """Return the keysym that a key produces with this layout group and these modifiers, or 0."""
        key = self._keys.get(code)
        if key is None or not key.types:
            return 0
        if group >= (count := len(key.types)):
            if key.out_of_range & _REDIRECT:
                group = target if (target := key.out_of_range >> 4 & 3) < count else 0
            else:
                group = count - 1 if key.out_of_range & _CLAMP else group % count
        kind = key.types[group]
        return key.keysyms[group * key.width + kind.levels.get(modifiers & kind.mask, 0)]

    def codes(self, keysym: int) -> list[int]:
        """Return the keys that have a keysym at any level."""
        return self._codes.get(keysym, [])

    def bit(self, keysym: int) -> int:
        """Return the modifier bit that a keysym such as Alt_L stands for, or 0."""
        return next((self.modifiers[code] for code in self.codes(keysym) if code in self.modifiers), 0)


_parsed: Final = lru_cache(4)(Keymap)


class KeyboardSnapshot(NamedTuple):
    """All that decides what a key would type."""

    keymap: Keymap
    state: LockState
    down: list[int]
    repeats: bool


class Xkb:
    """The XKB extension on one connection."""

    def __init__(self, connection: Any) -> None:
        """Initialise the extension. Raises NoDisplayError if it is missing."""
        if (opcode := use_xkb(connection)) is None:
            raise NoDisplayError("this X server has no XKEYBOARD extension, which typing requires: use Xorg or --fresh")
        self._to = {"display": connection.display, "opcode": opcode}

    def snapshot(self) -> KeyboardSnapshot:
        """Fetch the keyboard's layout and state in one round trip, because every key needs them."""
        keymap = self._query(_GET_MAP, struct.pack("=HH20x", CORE_KEYBOARD, _TYPES_SYMBOLS_MODIFIERS))
        keys, control = (self._query(0, b"", opcode=opcode) for opcode in (_QUERY_KEYMAP, _GET_KEYBOARD_CONTROL))
        state = self.state()  # replies arrive in order, so the others are here as well
        down = [8 * at + bit for at, byte in enumerate(_data(keys)) if byte for bit in range(8) if byte >> bit & 1]
        control.reply()
        return KeyboardSnapshot(_parsed(_data(keymap)), state, down, bool(control.detail))

    def state(self, device: int = CORE_KEYBOARD) -> LockState:
        """Fetch the current locks of the display, or of one input device."""
        reply = _data(self._query(_GET_STATE, struct.pack("=H2x", device)))
        return LockState(locked=reply[3], group=reply[5], latched=reply[2])

    def lock(self, state: LockState) -> None:
        """Set the keyboard's lock state, such as Caps Lock. The request is sent with the connection's next flush."""
        body = struct.pack("=H6B4x", CORE_KEYBOARD, 0xFF, state.locked, True, state.group, 0xFF, state.latched)
        _Command(**self._to, minor=_LATCH_LOCK_STATE, body=body)

    def _query(self, minor: int, body: bytes, **core: int) -> _Query:
        """Queue a request of this extension, or of the core protocol if an `opcode` is given."""
        return _Query(**self._to | core, defer=True, minor=minor, body=body)


def _data(query: _Query) -> bytes:
    query.reply()
    return bytes(query.data)
