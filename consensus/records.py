"""Records: converts frozen dataclasses to canonical bytes and back, validating every field.

A record is encoded as a map from field name to value, plus its version under "v" (`class Head: VERSION: ClassVar = 1`).
Limits are declared in the type: `Annotated[bytes, Size(32)]`, `Annotated[str, Most(200)]`, `Annotated[int, Between(0,
9)]`. A plain int is 0 ≤ n < 2⁶⁴. `unpack` enforces all limits, so callers need not check them again.

A field marked `Added()` is left out of the map while it has its default value. Records that do not use it keep their
bytes, and so their hashes and signatures.

The auditor's page (pipeline/proofs/page/records.mjs) reports the same decoding errors in the same words.
"""

import types
from collections.abc import Callable, Sequence
from dataclasses import dataclass, fields
from enum import IntEnum
from functools import cache
from typing import Annotated, Any, Final, NamedTuple, TypeVar, Union, get_args, get_origin, get_type_hints

from consensus.encoding import DEPTH_MAX, MalformedError, Value, check_end, decode, decode_shallow, encode

Record = TypeVar("Record")
_Reader = Callable[[Value], Any]
_Writer = Callable[[Any], Value]
_Scanner = Callable[[bytes, int, int], tuple[Any, int]]

_SCAN_ABOVE: Final = 1 << 16
"""Longer data is checked while it is decoded, because a value of the wrong shape can take 70 times its size in memory.
Shorter data is decoded first, which gives the more precise error. Both ways accept the same data."""


class _Codec(NamedTuple):
    """The conversions of one type."""

    read: _Reader
    write: _Writer
    scan: _Scanner
    """Takes the arguments of `decode_shallow`, and returns what `read` would, and the next offset."""


@dataclass(frozen=True, slots=True)
class Size:
    """Field limit: exactly `size` bytes."""

    size: int


@dataclass(frozen=True, slots=True)
class Most:
    """Field limit: at most `count` bytes, characters or items."""

    count: int


@dataclass(frozen=True, slots=True)
class Between:
    """Field limit: an integer from `low` to `high`, inclusive."""

    low: int
    high: int


@dataclass(frozen=True, slots=True)
class Added:
    """Field marker: the field was added to a released record, and is encoded only if it differs from its default."""


def pack(record: Any) -> bytes:
    """Return the canonical encoding of a record. Raise MalformedError if a field violates its limits."""
    return encode(to_value(record))


def unpack(kind: type[Record], data: bytes) -> Record:
    """Decode a record of type `kind`. Raise MalformedError unless `data` is its canonical encoding."""
    hashable: Any = kind
    result: Record = _unpack(_codec(hashable), data)
    return result


def unpack_array(kind: type[Record], data: bytes, name: str) -> tuple[Record, ...]:
    """Decode an array of records of type `kind`. Raise MalformedError, which calls the array `name`."""
    result: tuple[Record, ...] = _unpack(_tuple((kind, ...), (), name), data)
    return result


def _unpack(codec: _Codec, data: bytes) -> Any:
    if len(data) <= _SCAN_ABOVE:
        return codec.read(decode(data))
    result, end = codec.scan(data, 0, DEPTH_MAX)
    check_end(data, end)
    return result


def pack_tagged(kinds: Sequence[type], record: Any) -> bytes:
    """Encode a record after one byte for the position of its type in `kinds`."""
    return bytes((kinds.index(type(record)),)) + pack(record)


def unpack_tagged(kinds: Sequence[type], data: bytes, most: int, name: str) -> Any:
    """Decode the result of `pack_tagged`, of at most `most` bytes. Raise MalformedError, which calls it `name`."""
    if len(data) > most:
        raise MalformedError(f"{name} exceeds the limit of {most} bytes")
    if not data or data[0] >= len(kinds):
        raise MalformedError(f"not {name}")
    return unpack(kinds[data[0]], data[1:])


def to_value(record: Any) -> Value:
    """Convert a record to a map of plain values, for embedding in a larger value or for display."""
    kind: Any = type(record)
    return _codec(kind).write(record)


def from_value(kind: type[Record], value: Value) -> Record:
    """Convert a decoded map to a record of type `kind`. Raise MalformedError if it does not match."""
    hashable: Any = kind
    result: Record = _codec(hashable).read(value)
    return result


def field_reader(hint: Any, where: str) -> _Reader:
    """Return the function that checks a decoded value of a field's type. Its MalformedError calls the field `where`."""
    return _field(hint, where).read


@cache
def _codec(kind: Any) -> _Codec:
    hints = get_type_hints(kind, include_extras=True)
    version = kind.VERSION
    plan = [(field.name, *_field(hints[field.name], f"{kind.__name__}.{field.name}")) for field in fields(kind)]
    added = {field.name: field.default for field in fields(kind) if Added() in get_args(hints[field.name])}
    names = {"v", *(name for name, *_ in plan)}
    required = names - added.keys()

    def check_version(spoken: Value) -> None:
        if type(spoken) is not int:
            raise MalformedError(f"the version of a {kind.__name__} is not int")
        if spoken != version:
            raise MalformedError(f"{kind.__name__} of version {spoken}; this program reads version {version}")

    scanners = {"v": _scalar_scanner(check_version)} | {name: scanner for name, _, _, scanner in plan}
    scan_fields = _map_scanner(scanners, required, kind.__name__)

    def read(value: Value) -> Any:
        if not isinstance(value, dict) or not required <= value.keys() <= names:
            raise MalformedError(f"not the fields of a {kind.__name__}")
        check_version(value["v"])
        return build({name: reader(value[name]) for name, reader, _, _ in plan if name in value})

    def scan(data: bytes, at: int, depth: int) -> tuple[Any, int]:
        values, at = scan_fields(data, at, depth)
        del values["v"]
        return build(values), at

    def build(values: dict[str, Any]) -> Any:
        for name, default in added.items():
            if name in values and values[name] == default:
                raise MalformedError(f"{kind.__name__}.{name} must be left out when it has its default value")
        return kind(**values)

    def write(record: Any) -> Value:
        value: dict[int | str, Value] = {name: writer(getattr(record, name)) for name, _, writer, _ in plan}
        for name, default in added.items():
            if getattr(record, name) == default:
                del value[name]
        value["v"] = version
        return value

    return _Codec(read, write, scan)


def _map_scanner(scanners: dict[str, _Scanner], required: set[str], record_name: str) -> _Scanner:
    keys = sorted((encode(name), name) for name in scanners)
    mismatch = f"not the fields of a {record_name}"

    def scan(data: bytes, at: int, depth: int) -> tuple[Any, int]:
        container, count, at = decode_shallow(data, at, depth)
        if not isinstance(container, dict):
            raise MalformedError(mismatch)
        values: dict[str, Any] = {}
        for key, name in keys:
            if len(values) < count and data[at : at + len(key)] == key:
                values[name], at = scanners[name](data, at + len(key), depth - 1)
        if len(values) != count or not required <= values.keys():
            raise MalformedError(mismatch)
        return values, at

    return scan


def _scalar_scanner(read: _Reader) -> _Scanner:
    def scan(data: bytes, at: int, depth: int) -> tuple[Any, int]:
        value, _, at = decode_shallow(data, at, depth)
        return read(value), at

    return scan


def _field(hint: Any, where: str) -> _Codec:
    limits: tuple[Any, ...] = ()
    while True:
        if get_origin(hint) is Annotated:
            hint, *more = get_args(hint)
            limits += tuple(limit for limit in more if limit != Added())
        elif hasattr(hint, "__supertype__"):
            hint = hint.__supertype__
        else:
            break
    if get_origin(hint) in (Union, types.UnionType):
        return _optional(hint, limits, where)
    if get_origin(hint) is tuple:
        return _tuple(get_args(hint), limits, where)
    if hint in (int, bytes, str, bool):
        return _plain(hint, limits, where)
    if isinstance(hint, type) and issubclass(hint, IntEnum):
        return _enum(hint, where)
    return _codec(hint)


def _plain(kind: Any, limits: tuple[Any, ...], where: str) -> _Codec:
    if kind is int and not limits:
        limits = (Between(0, (1 << 64) - 1),)
    ranges = [(limit, *_range(limit, where)) for limit in limits]

    def check(value: Any) -> Any:
        if type(value) is not kind:
            raise MalformedError(f"{where} is not {kind.__name__}")
        for limit, of_length, low, high in ranges:
            if not low <= (len(value) if of_length else value) <= high:
                raise MalformedError(f"{where} breaks its limit {limit}")
        return value

    return _Codec(check, check, _scalar_scanner(check))


def _range(limit: object, where: str) -> tuple[bool, int, int]:
    """Return whether a limit applies to a value's length, and the lowest and highest number that it allows."""
    match limit:
        case Size(size):
            return True, size, size
        case Most(count):
            return True, 0, count
        case Between(low, high):
            return False, low, high
        case _:
            raise TypeError(f"{where}: {limit!r} is not a limit")


def _enum(kind: type[IntEnum], where: str) -> _Codec:
    def read(value: Value) -> Any:
        if type(value) is not int or value not in kind.__members__.values():
            raise MalformedError(f"{where} is no {kind.__name__}")
        return kind(value)

    return _Codec(read, lambda value: int(read(int(value))), _scalar_scanner(read))


def _optional(hint: Any, limits: tuple[Any, ...], where: str) -> _Codec:
    (inner,) = (arm for arm in get_args(hint) if arm is not type(None))
    read, write, scan = _field(Annotated[(inner, *limits)] if limits else inner, where)
    null = encode(None)
    return _Codec(
        lambda value: None if value is None else read(value),
        lambda value: None if value is None else write(value),
        lambda data, at, depth: (None, at + 1) if data[at : at + 1] == null else scan(data, at, depth),
    )


def _tuple(arms: tuple[Any, ...], limits: tuple[Any, ...], where: str) -> _Codec:
    if len(arms) != 2 or arms[1] is not Ellipsis:
        raise TypeError(f"{where}: only tuple[T, ...] has an encoding")
    read, write, scan = _field(arms[0], where)
    most = next((limit.count for limit in limits if isinstance(limit, Most)), None)

    def check(count: int) -> None:
        if most is not None and count > most:
            raise MalformedError(f"{where} has {count} items, {most} at most")

    def read_all(value: Value) -> Any:
        if not isinstance(value, list):
            raise MalformedError(f"{where} is not an array")
        check(len(value))
        return tuple(read(item) for item in value)

    def write_all(items: Any) -> Value:
        check(len(items))
        return [write(item) for item in items]

    def scan_all(data: bytes, at: int, depth: int) -> tuple[Any, int]:
        container, count, at = decode_shallow(data, at, depth)
        if not isinstance(container, list):
            raise MalformedError(f"{where} is not an array")
        check(count)
        items = []
        for _ in range(count):
            item, at = scan(data, at, depth - 1)
            items.append(item)
        return tuple(items), at

    return _Codec(read_all, write_all, scan_all)
