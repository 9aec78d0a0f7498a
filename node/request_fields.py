"""Checks for the fields of a request, which a Python program fills in without the command line's parsers."""

from collections.abc import Callable, Collection

from node.exits import UsageError
from node.value_parsers import InvalidValueError


def check_type(name: str, value: object, kind: type) -> None:
    """Raise UsageError unless an argument or a field has this type. A whole number counts as a float."""
    if not isinstance(value, (int, float) if kind is float else kind):
        raise UsageError(f"{name} must be of type {kind.__name__}, not {type(value).__name__}")


def check_field(name: str, value: object, kind: type, parse: Callable[[str], object], separator: str = "") -> None:
    """Raise UsageError unless the value is None, or has this type and passes the parser of the matching option.

    `separator` joins the parts of a tuple, as they are typed on the command line.
    """
    if value is None:
        return
    check_type(name, value, kind)
    try:
        parse(separator.join(map(str, value)) if isinstance(value, tuple) else str(value))
    except InvalidValueError as error:
        raise UsageError(f"{name}: {error}") from None


def check_choices(name: str, values: Collection[object], known: Collection[str]) -> None:
    """Raise UsageError unless each value is None or known."""
    if isinstance(values, str):
        raise UsageError(f"{name} must be a tuple: write ({str(values)!r},)")
    for value in values:
        if value is not None and value not in known:
            raise UsageError(f"{name}: {value!r} is not one of {', '.join(known)}")
