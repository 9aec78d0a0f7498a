"""Reads the types of call declarations at run time, and checks decoded JSON against them."""

import json
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from functools import cache
from types import NoneType, UnionType
from typing import (
    Annotated,
    Any,
    Final,
    NotRequired,
    Required,
    TypeVar,
    Union,
    get_args,
    get_origin,
    get_type_hints,
    is_typeddict,
)

from node.control.declaration import SOCKET_ONLY
from node.exits import UsageError

Content = TypeVar("Content")

_EXPECTED: Final = {
    str: "a string",
    int: "an integer",
    float: "a number",
    bool: "true or false",
    NoneType: "null",
    list: "a list",
    dict: "an object",
}


@dataclass(frozen=True, slots=True)
class DeclaredField:
    """One field of a TypedDict."""

    name: str
    annotation: Any
    required: bool
    description: str
    socket_only: bool


@cache
def fields_of(record: Any) -> tuple[DeclaredField, ...]:
    """Return the fields of a TypedDict, in the order of their declaration."""
    fields = []
    for name, hint in get_type_hints(record, include_extras=True).items():
        annotation = get_args(hint)[0] if get_origin(hint) in {Required, NotRequired} else hint
        _, metadata = split_metadata(annotation)
        description = " ".join(item for item in metadata if isinstance(item, str))
        required = name in record.__required_keys__
        fields.append(DeclaredField(name, annotation, required, description, SOCKET_ONLY in metadata))
    return tuple(fields)


def split_metadata(annotation: Any) -> tuple[Any, tuple[object, ...]]:
    """Return an annotation's type and its `Annotated` metadata."""
    if get_origin(annotation) is Annotated:
        return annotation.__origin__, annotation.__metadata__
    return annotation, ()


def non_null(annotation: Any) -> Any | None:
    """Return X for `X | None`, the only kind of union that declarations use. Return None for any other type."""
    if get_origin(annotation) not in {Union, UnionType}:
        return None
    (member,) = (member for member in get_args(annotation) if member is not NoneType)
    return member


def mismatches(annotation: Any, value: object, path: str, *, exact: bool = False) -> Iterator[str]:
    """Yield a message for each part of a decoded JSON value that does not have its declared type.

    With `exact`, undeclared fields are reported too.
    """
    kind, _ = split_metadata(annotation)
    if (member := non_null(kind)) is not None:
        if value is not None:
            yield from mismatches(member, value, path, exact=exact)
        return
    expected = dict if is_typeddict(kind) else get_origin(kind) or kind
    if not _is_instance(value, expected):
        yield f"{path} must be {_EXPECTED[expected]}"
    elif isinstance(value, list):
        for index, item in enumerate(value):
            yield from mismatches(get_args(kind)[0], item, f"{path}[{index}]", exact=exact)
    elif isinstance(value, dict) and is_typeddict(kind):
        yield from _field_mismatches(kind, value, f"{path}.", exact=exact)
    elif isinstance(value, dict):
        for key, item in value.items():
            yield from mismatches(get_args(kind)[1], item, f"{path}.{key}", exact=exact)


def json_as(kind: type[Content]) -> Callable[[bytes], Content]:
    """Return a parser for JSON of a declared type, such as a TypedDict. The parser raises ValueError."""

    def parse(data: bytes) -> Content:
        content: Content = json.loads(data)
        for message in mismatches(kind, content, "content"):
            raise ValueError(message)
        return content

    return parse


def check_arguments(declared: Any, arguments: Mapping[str, object]) -> None:
    """Raise UsageError if a required argument is missing or an argument has the wrong type.

    Unknown arguments are ignored, because the client may be newer than the daemon.
    """
    for message in _field_mismatches(declared, arguments, "", exact=False):
        raise UsageError(f"the argument {message}")


def _field_mismatches(record: Any, value: Mapping[str, object], prefix: str, *, exact: bool) -> Iterator[str]:
    fields = fields_of(record)
    for field in fields:
        if field.name in value:
            yield from mismatches(field.annotation, value[field.name], prefix + field.name, exact=exact)
        elif field.required:
            yield f"{prefix}{field.name} is required"
    if exact:
        for name in sorted(value.keys() - {field.name for field in fields}):
            yield f"{prefix}{name} is not declared"


def _is_instance(value: object, expected: type) -> bool:
    """Apply JSON's rules: a boolean is not an integer, and an integer is a number."""
    if isinstance(value, bool):
        return expected is bool
    return isinstance(value, (int, float) if expected is float else expected)
