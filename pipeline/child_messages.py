"""The messages between a process and its children. Both ends check them on receipt.

A frozen dataclass travels as an object, which its first field identifies, and a NamedTuple as an array. Each is a line
of JSON, or a frame of u32 length ‖ CBOR where binary data must be fast. After an upgrade the two ends are of different
releases, so a released message keeps its form, and unknown messages and fields are ignored.

This module is separate from pipeline.child_channel so that a child need not import trio.
"""

import json
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import cache
from typing import IO, Annotated, Any, Final, NamedTuple, TypeVar, get_args, get_origin, get_type_hints

from consensus.encoding import MalformedError, decode, encode
from consensus.records import Between, field_reader

Message = TypeVar("Message")

FRAME_BYTES_MAX: Final = 64 << 20
READ_BYTES: Final = 1 << 16
REST: Final = object()
"""Field marker: the last field holds the items or the keys that no other field takes."""
_LENGTH_BYTES: Final = 4


@dataclass(frozen=True, slots=True)
class AsText:
    """Field marker: the value travels as a string, and is left out if it is None or False."""

    write: Callable[[Any], str]
    read: Callable[[str], Any]


class ChildProgress(NamedTuple):
    """How much of its work a child has done. The total is 0 if it is unknown."""

    done: int
    total: int


class ScreenText(NamedTuple):
    """A frame's time and new text. It is not in pipeline.video.screen_text, because that loads FFmpeg."""

    ms: Annotated[int, Between(-(1 << 63), 1 << 63)]
    text: str


@dataclass(frozen=True, slots=True)
class ChildFailure:
    """Why a child has failed, and its exit status."""

    error: str
    code: int = 1
    error_id: str | None = None
    error_values: dict[str, Any] = field(default_factory=dict)


def dump_message(message: Any, *, is_binary: bool = False) -> bytes:
    """Encode a message as a line, or as a frame."""
    content: Any = [] if isinstance(message, tuple) else {}
    for name, (_, marker) in _fields(message.__class__).items():
        value = getattr(message, name)
        if isinstance(content, list):
            content += value if marker is REST else [value]
        elif not isinstance(marker, AsText):
            content |= value if marker is REST else {name: value}
        elif value is not None and value is not False:
            content[name] = marker.write(value)
    if not is_binary:
        return json.dumps(content).encode() + b"\n"
    data = encode(content)
    return len(data).to_bytes(_LENGTH_BYTES, "big") + data


def send_message(stream: IO[bytes], message: object) -> None:
    """Write a message as a line, without delay. Blocks."""
    stream.write(dump_message(message))
    stream.flush()


def take_message(unread: bytearray, kinds: Sequence[type[Message]], *, is_binary: bool = False) -> Message | None:
    """Remove the data up to the first complete message of these kinds, and return it, if any. Raises MalformedError."""
    while (end := _frame_end(unread) if is_binary else unread.find(b"\n") + 1) and end <= len(unread):
        data = bytes(unread[_LENGTH_BYTES if is_binary else 0 : end])
        del unread[:end]
        try:
            content = decode(data) if is_binary else json.loads(data)
            for kind in kinds:
                if _is_kind(kind, content):
                    return _build(kind, content)
        except (TypeError, ValueError) as error:  # a required field is missing, or some text cannot be parsed
            raise MalformedError(f"a message between two processes is invalid: {error}") from error
    return None


def _frame_end(unread: bytearray) -> int:
    size = int.from_bytes(unread[:_LENGTH_BYTES], "big")
    if size > FRAME_BYTES_MAX:
        raise MalformedError("a message between two processes exceeds the size limit")
    return _LENGTH_BYTES + size


def _is_kind(kind: Any, content: Any) -> bool:
    if issubclass(kind, tuple):
        return isinstance(content, list)
    return isinstance(content, dict) and next(iter(_fields(kind))) in content


def _build(kind: Callable[..., Message], content: Any) -> Message:
    fields = _fields(kind)
    if isinstance(content, list):
        return kind(
            *[
                read(content[at:] if marker is REST else content[at])
                for at, (read, marker) in enumerate(fields.values())
                if at < len(content) or marker is REST
            ]
        )
    rest = {name: value for name, value in content.items() if name not in fields}
    given = content | {name: rest for name, (_, marker) in fields.items() if marker is REST}
    return kind(**{name: read(given[name]) for name, (read, _) in fields.items() if name in given})


@cache
def _fields(kind: Any) -> dict[str, tuple[Callable[[Any], Any], object]]:
    """Return the reader and the marker of each field."""
    return {
        name: (_reader(hint, f"{kind.__name__}.{name}"), getattr(hint, "__metadata__", [None])[0])
        for name, hint in get_type_hints(kind, include_extras=True).items()
    }


def _reader(hint: Any, where: str) -> Callable[[Any], Any]:
    """Return the function that checks and converts a field. Those of a record are checked as in a record."""
    origin, arguments = get_origin(hint), get_args(hint)

    def checked(kind: type, value: Any) -> Any:
        if not isinstance(value, kind):
            raise MalformedError(f"{where} is not {kind.__name__}")
        return value

    if hint is Any:
        return lambda value: value
    if origin is Annotated and isinstance(arguments[1], AsText):
        return lambda value: arguments[1].read(checked(str, value))
    if origin is Annotated and arguments[1] is REST:
        return _reader(arguments[0], where)
    if origin is dict:
        read = _reader(arguments[1], where)
        return lambda value: {key: read(item) for key, item in checked(dict, value).items()}
    if origin is tuple:
        read = _reader(arguments[0], where)
        return lambda value: tuple(map(read, checked(list, value)))
    if hasattr(hint, "_fields"):
        return lambda value: _build(hint, checked(list, value))
    return field_reader(hint, where)
