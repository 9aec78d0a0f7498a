"""How one reader's language and country write texts, numbers and times.

Templates have their texts in English. `german.toml` has a German one for each; a further language is a further file.
"""

import re
import tomllib
from collections.abc import Mapping
from datetime import datetime, timedelta
from decimal import Decimal
from functools import cache
from pathlib import Path
from string import Formatter
from typing import Any, Final

from babel import Locale, UnknownLocaleError
from babel.dates import format_date, format_datetime, format_timedelta
from babel.numbers import get_decimal_symbol, get_group_symbol
from markupsafe import Markup

LANGUAGES: Final = {"en": "", "de": "german.toml"}
"""The file of each language; of English there is none to read."""
USUAL: Final = "en"
_UNITS: Final = ("B", "kB", "MB", "GB", "TB")
_RANGES_MAX: Final = 16
"""Languages that a browser names before the others are passed over."""


@cache
def texts(language: str) -> Mapping[str, str]:
    """The translation of each English text."""
    name = LANGUAGES[language]
    return tomllib.loads((Path(__file__).parent / name).read_text()) if name else {}


class _Counting(Formatter):
    """`{count:copy|copies}` is the first of the two where the count is 1."""

    def format_field(self, value: Any, format_spec: str) -> str:
        one, _, several = format_spec.partition("|")
        return (one if str(value) == "1" else several) if several else format(value, format_spec)


class Wording:
    """That of whoever sends this `Accept-Language`."""

    def __init__(self, accepted: str = "") -> None:
        self.locale = next(iter(_known(accepted)), Locale.parse(USUAL))
        self.language = self.locale.language
        self._texts = texts(self.language)

    def text(self, english: str, **values: Any) -> str:
        """A text of the table, with values in its places; whoever renders it escapes it as a whole."""
        said = self._texts.get(english, english)
        return _Counting().format(said, **values) if values else said

    def number(self, value: float | Decimal, digits: int = 0) -> str:
        """1,234.50 or 1.234,50; babel itself loses the apostrophes of Swiss numbers that have two."""
        marks = get_group_symbol(self.locale) + get_decimal_symbol(self.locale)
        return f"{value:,.{digits}f}".translate(str.maketrans(",.", marks))

    def percent(self, ppm: int) -> str:
        """Millionths as 12.34 %."""
        return f"{self.number(Decimal(ppm) / 10_000, digits=2)}\u00a0%"

    def size(self, count: float) -> str:
        """Bytes as 12.3 MB."""
        unit = 0
        while count >= 1000 and unit < len(_UNITS) - 1:
            count, unit = count / 1000, unit + 1
        return f"{self.number(count, digits=1 if unit else 0)}\u00a0{_UNITS[unit]}"

    def coins(self, units: int | str, decimals: int = 18) -> str:
        """An amount in a currency's smallest units, to the cent; it is rounded down, as no one has more than he has."""
        return self.number(Decimal(int(units) * 100 // 10**decimals) / 100, digits=2)

    def time(self, ms: int) -> str:
        """A point in time, in this machine's zone."""
        return str(format_datetime(_at(ms), "medium", locale=self.locale))

    def day(self, ms: int) -> str:
        """Its day alone."""
        return str(format_date(_at(ms), "medium", locale=self.locale))

    def length(self, ms: int) -> str:
        """How long something took: 3 minutes."""
        return str(format_timedelta(timedelta(milliseconds=ms), threshold=1.5, locale=self.locale))


def commands(text: str) -> Markup:
    """A text in which `commands` stand out; all else in it is text, whatever it looks like."""
    code, parts = Markup("<code>{}</code>"), re.split("`([^`]+)`", text)
    return Markup("").join(code.format(part) if at % 2 else part for at, part in enumerate(parts))


def iso(ms: int) -> str:
    """A point in time for programs, as `<time datetime>` wants it."""
    return _at(ms).isoformat(timespec="seconds")


def zone() -> str:
    """What this machine calls its time zone."""
    return datetime.now().astimezone().tzname() or ""


def _at(ms: int) -> datetime:
    return datetime.fromtimestamp(ms / 1000).astimezone()


def _known(accepted: str) -> list[Locale]:
    """The locales of a header that we have texts for, those first that its reader likes best."""
    wanted = []
    for part in accepted.split(",")[:_RANGES_MAX]:
        name, _, weight = part.partition(";")
        try:
            locale = Locale.parse(name.strip(), sep="-")
            liking = float(weight.partition("=")[2] or 1)
        except (ValueError, TypeError, UnknownLocaleError):
            continue
        if locale.language in LANGUAGES and liking > 0:
            wanted.append((liking, locale))
    return [locale for _, locale in sorted(wanted, key=lambda one: -one[0])]
