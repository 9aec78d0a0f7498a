"""A faster `unpack` for records that have only unsigned integers, fixed-size byte strings and short arrays of those.

The canonical encodings of such a record form a regular language, so one pattern, derived from its field types, replaces
the recursive decoder. A restore reads dozens of these records for each chunk. Anything that the pattern or a limit
rejects goes to `unpack`, which names the error.
"""

import re
from collections.abc import Callable
from dataclasses import fields
from functools import cache
from typing import Any, Final, get_args, get_type_hints

from consensus.encoding import encode
from consensus.records import Between, Most, Record, Size, unpack

_UNSIGNED: Final = rb"[\x00-\x17]|\x18[\x18-\xff]|\x19(?!\x00).{2}|\x1a(?!\x00{2}).{4}|\x1b(?!\x00{4}).{8}"
"""An unsigned integer with the shortest possible head."""
_Convert = Callable[[bytes], object]
"""Converts a field's matched bytes to its value, or to None if that breaks its limit."""


def unpack_flat(kind: type[Record], data: bytes) -> Record:
    """Return or raise what `unpack` does. Raise TypeError if `kind` has a field of an unsupported type."""
    hashable: Any = kind
    pattern, names, conversions = _compile(hashable)
    if (match := pattern.fullmatch(data)) is not None:
        values: list[Any] = [*map(match.group, names)]
        for position, convert in conversions:
            values[position] = convert(values[position])
        if None not in values:
            return kind(*values)
    return unpack(kind, data)


@cache
def _compile(kind: Any) -> tuple[re.Pattern[bytes], list[str], list[tuple[int, _Convert]]]:
    hints = get_type_hints(kind, include_extras=True)
    names = [field.name for field in fields(kind)]
    entries = {encode("v"): re.escape(encode(kind.VERSION))}
    conversions = []
    for position, name in enumerate(names):
        head, body, convert = _field(hints[name])
        entries[encode(name)] = b"%b(?P<%b>%b)" % (re.escape(head), name.encode(), body)
        if convert is not None:
            conversions.append((position, convert))
    parts = [re.escape(key) + entries[key] for key in sorted(entries)]
    return re.compile(re.escape(_head(0xA0, len(entries))) + b"".join(parts), re.DOTALL), names, conversions


def _head(major: int, count: int) -> bytes:
    number = encode(count)
    return bytes((major | number[0],)) + number[1:]


def _field(hint: Any) -> tuple[bytes, bytes, _Convert | None]:
    """Return a field's constant first bytes, the pattern of the rest, and its conversion."""
    base, *limits = get_args(hint) or (hint, Between(0, (1 << 64) - 1))
    while hasattr(base, "__supertype__"):
        base = base.__supertype__
    match limits, get_args(base):
        case [Size(size)], () if base is bytes:
            return _head(0x40, size), b".{%d}" % size, None
        case [Between(low, high)], () if base is int:
            return b"", _UNSIGNED, _integer(low, high)
        case [Most(count)], (item, _) if _field(item)[2] is None:
            return _full_array(count, get_args(item)[1].size)
        case _:
            raise TypeError(f"{hint} is not a field of a flat record")


def _integer(low: int, high: int) -> _Convert:
    def convert(data: bytes) -> int | None:
        value = int.from_bytes(data[1:] or data, "big")
        return value if low <= value <= high else None

    return convert


def _full_array(count: int, size: int) -> tuple[bytes, bytes, _Convert]:
    """Describe an array of exactly `count` byte strings. Shorter ones are rare, and are left to `unpack`."""
    item = re.escape(_head(0x40, size)) + b"(.{%d})" % size
    split = re.compile(item, re.DOTALL).findall
    return _head(0x80, count), item * count, lambda data: tuple(split(data))
