"""Checks and names for the fields of a request, which a Python program fills in without the command line's parsers."""

import re
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import fields, is_dataclass
from functools import wraps
from inspect import iscoroutinefunction
from pathlib import PurePath
from typing import Any, Final, TypeVar, cast

from node.exits import CommandError, ErrorId, UsageError
from node.text.value_parsers import InvalidValueError

_Action = TypeVar("_Action", bound=Callable[..., Any])
_RENAMED: Final = {
    "--to": "recipients",
    "--in-page": 'page="embedded"',
    "--page": 'page="beside"',
    "--no-audit": "audit=False",
}
"""The options whose fields have other names."""
_OPTION: Final = r"(?<![^\s(])(?P<option>--[a-z]+(?:-[a-z]+)*)(?: (?:FILE|DIR|KEY|:N)\b)?"


def naming_fields(action: _Action) -> _Action:
    """Wrap an action, so that its errors name the request's fields where a command's would name options.

    The messages are rewritten here because some come from the daemon or a capture process, which do not know the
    caller.
    """

    @wraps(action)
    def call(*args: object, **keywords: object) -> object:
        with _renaming_options([*args, *keywords.values()]):
            return action(*args, **keywords)

    @wraps(action)
    async def call_async(*args: object, **keywords: object) -> object:
        with _renaming_options([*args, *keywords.values()]):
            return await action(*args, **keywords)

    return cast("_Action", call_async if iscoroutinefunction(action) else call)


@contextmanager
def _renaming_options(arguments: Sequence[object]) -> Iterator[None]:
    try:
        yield
    except CommandError as error:
        given = {
            field.name: getattr(argument, field.name)
            for argument in arguments
            if is_dataclass(argument)
            for field in fields(argument)
        }
        names = {f"--{name.replace('_', '-')}": f"request.{name}" for name in given}
        names |= {option: f"request.{name}" for option, name in _RENAMED.items() if name.partition("=")[0] in given}
        names = {"--home": "the argument home", "--passphrase-file": "the argument passphrase"} | names
        # Commands, titles and the caller's own file names stay as they are.
        texts = [str(value) for value in (*arguments, *given.values()) if isinstance(value, str | PurePath)]
        pattern = "|".join(["`[^`]*`", "“[^”]*”", *(re.escape(text) for text in texts if "--" in text), _OPTION])
        error.args = (re.sub(pattern, lambda match: names.get(match["option"], match[0]), str(error)),)
        raise


def check_type(name: str, value: object, kind: type) -> None:
    """Raise UsageError unless an argument or a field has this type. A whole number counts as a float."""
    if not isinstance(value, (int, float) if kind is float else kind):
        raise UsageError(
            f"{name} must be of type {kind.__name__}, not {type(value).__name__}", ErrorId.INVALID_FIELD, field=name
        )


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
        raise UsageError(f"{name}: {error}", ErrorId.INVALID_FIELD, field=name) from None


def check_choices(name: str, values: Collection[object], known: Collection[str]) -> None:
    """Raise UsageError unless each value is None or known."""
    if isinstance(values, str):
        raise UsageError(f"{name} must be a tuple: write ({str(values)!r},)", ErrorId.INVALID_FIELD, field=name)
    for value in values:
        if value is not None and value not in known:
            raise UsageError(f"{name}: {value!r} is not one of {', '.join(known)}", ErrorId.INVALID_FIELD, field=name)
