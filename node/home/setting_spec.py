"""The declaration of one setting, and how it reads a value from config.toml."""

import re
from argparse import ArgumentTypeError
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from typing import Any, TypeVar

from node.text import value_parsers

_Value = TypeVar("_Value", bool, int, str)


@dataclass(frozen=True, slots=True)
class TextFormat:
    """The values that a string setting accepts. No format allows a connection off this machine except through tor."""

    pattern: str
    description: str
    choices: tuple[str, ...] = ()
    """All values, if they are a fixed list."""
    is_secret: bool = False
    """Whether a value may contain a key, so that an error must not repeat it."""


@dataclass(frozen=True, slots=True)
class SettingSpec:
    """The declaration of one setting. Its type is that of its default."""

    section: str
    name: str
    label: str
    """What the web UI calls it. `tools/catalogues.py` collects these for translation."""
    default: bool | int | str
    description: str
    accepts: range | TextFormat | None
    parse: Callable[[str], Any]
    separator: str | None
    """The separator of a setting with several values, which may also be written as a TOML array."""

    @property
    def path(self) -> str:
        """The name by which users know the setting: SECTION.NAME."""
        return f"{self.section}.{self.name}"

    @property
    def accepted(self) -> str:
        """A description of the valid values."""
        match self.accepts:
            case range():
                return f"{self.accepts[0]} to {self.accepts[-1]}"
            case TextFormat():
                return self.accepts.description
            case None:
                return "true or false" if isinstance(self.default, bool) else "any text"

    def read(self, value: object) -> Any:
        """Convert a value from the file to this setting's type. Raise ArgumentTypeError if it is invalid."""
        kind = type(self.default)
        if isinstance(value, list) and self.separator is not None:
            value = self.separator.join(map(str, value))
        if type(value) is not kind or kind is str:
            if not isinstance(value, (str, int, float)):
                raise ArgumentTypeError(f"must be one value of type {kind.__name__}")
            try:
                value = self.parse(str(value))
            except ArgumentTypeError as error:
                raise ArgumentTypeError(f"is invalid: {error}") from error
        if isinstance(self.accepts, range) and value not in self.accepts:
            raise ArgumentTypeError(f"is {value} and must be {self.accepted}")
        if not isinstance(self.accepts, TextFormat):
            return value
        text = str(value)
        for variant in (text, text.lower(), text.upper(), text.lower().replace("localhost", "127.0.0.1")):
            if re.fullmatch(self.accepts.pattern, variant):
                return variant
        if self.accepts.is_secret:
            raise ArgumentTypeError(f"must be {self.accepted}")
        raise ArgumentTypeError(f"is {text!r} and must be {self.accepted}")


def _parser(name: str, default: object, accepts: range | TextFormat | None) -> Callable[[str], Any]:
    """Return the parser for a setting that is written as text. Every number has a range, which its errors name."""
    if isinstance(accepts, range):
        unit = "gb" if "gb" in name.split("_") else ""
        return partial(value_parsers.integer, low=accepts[0], high=accepts[-1], what="a valid value", unit=unit)
    return value_parsers.flag if isinstance(default, bool) else value_parsers.line


def setting(
    path: str,
    label: str,
    default: _Value,
    description: str,
    accepts: range | TextFormat | None = None,
    *,
    parse: Callable[[str], Any] | None = None,
    separator: str | None = None,
) -> _Value:
    """Declare a field of `Config`. `path` is its SECTION.NAME in the file."""
    section, name = path.split(".")
    spec = SettingSpec(
        section, name, label, default, description, accepts, parse or _parser(name, default, accepts), separator
    )
    return field(default=default, metadata={"spec": spec})
