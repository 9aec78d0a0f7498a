"""Translations, and locale-specific formats for numbers and times.

Templates are written in English. Each other language is a gettext catalogue, `locale/LANGUAGE.po`.
"""

import re
from collections.abc import Callable, Mapping, Sequence
from datetime import datetime, timedelta
from decimal import Decimal
from functools import cache, lru_cache
from gettext import GNUTranslations, NullTranslations
from io import BytesIO
from pathlib import Path
from typing import Final

from babel import Locale, UnknownLocaleError
from babel.dates import format_date, format_datetime, format_time, format_timedelta
from babel.lists import format_list
from babel.messages.mofile import write_mo
from babel.messages.pofile import read_po
from babel.numbers import get_decimal_symbol, get_group_symbol
from babel.units import format_unit
from markupsafe import Markup

from consensus.time_units import DAY_MS, MINUTE_MS
from node.text.ordinary_text import isolated

CATALOGUES: Final = Path(__file__).parent / "locale"
DEFAULT_LANGUAGE: Final = "en"
LANGUAGES: Final = frozenset({DEFAULT_LANGUAGE, *(file.stem for file in CATALOGUES.glob("*.po"))})
_UNITS: Final = ("B", "kB", "MB", "GB", "TB")
_RANGES_MAX: Final = 16
"""The number of entries of an Accept-Language header that are considered."""


@cache
def _translations(language: str) -> NullTranslations:
    """Load a language's catalogue. It is compiled in memory, so there is no build step and no stale `.mo` file."""
    if language == DEFAULT_LANGUAGE:
        return NullTranslations()
    compiled = BytesIO()
    with (CATALOGUES / f"{language}.po").open("rb") as source:
        write_mo(compiled, read_po(source))
    compiled.seek(0)
    return GNUTranslations(compiled)


def translatable(text: str) -> str:
    """Mark a text for the catalogues. A template translates it when it is shown."""
    return text


def _all_isolated(values: Mapping[str, object]) -> dict[str, object]:
    return {name: isolated(value) if isinstance(value, str) else value for name, value in values.items()}


class Localizer:
    """Translates texts and formats values for the best locale in an `Accept-Language` header."""

    def __init__(self, accepted: str = "") -> None:
        locales = [*_accepted_locales(accepted), Locale.parse(DEFAULT_LANGUAGE)]
        self.preferred = locales[0]
        """The reader's own locale, even if there is no translation for it."""
        self.locale = next(locale for locale in locales if locale.language in LANGUAGES)
        self.language = self.locale.language
        self._translations = _translations(self.language)

    def gettext(self, english: str, **values: object) -> str:
        """Translate a text and fill in its `{placeholders}`. The result is plain text, which the template escapes."""
        translated = self._translations.gettext(english)
        return translated.format(**_all_isolated(values)) if values else translated

    def ngettext(self, singular: str, plural: str, count: int, **values: object) -> str:
        """Translate a text in the plural form for `count`, which also fills in `{count}`."""
        translated = self._translations.ngettext(singular, plural, count)
        return translated.format(count=self.number(count), **_all_isolated(values))

    def number(self, value: float | Decimal, digits: int = 0) -> str:
        """Format a number, as 1,234.50 or 1.234,50. Babel's function drops the apostrophes of large Swiss numbers."""
        marks = get_group_symbol(self.locale) + get_decimal_symbol(self.locale)
        return f"{value:,.{digits}f}".translate(str.maketrans(",.", marks))

    def percent(self, ppm: int) -> str:
        """Format parts per million as a percentage."""
        return f"{self.number(Decimal(ppm) / 10_000, digits=2)}\u00a0%"

    def size(self, count: float) -> str:
        """Format a number of bytes, as 12.3 MB."""
        unit = 0
        while count >= 1000 and unit < len(_UNITS) - 1:
            count = count / 1000
            unit = unit + 1
        return f"{self.number(count, digits=1 if unit else 0)}\u00a0{_UNITS[unit]}"

    def coins(self, units: int | str, decimals: int = 18) -> str:
        """Format an amount of a currency's smallest units, rounded down to the cent so as never to overstate it."""
        return self.number(Decimal(int(units) * 100 // 10**decimals) / 100, digits=2)

    def exact_coins(self, units: int, decimals: int) -> str:
        """Format an amount that is about to be signed: like `coins`, but with every digit if that would round it."""
        return self.number(Decimal(units) / 10**decimals, digits=decimals if units * 100 % 10**decimals else 2)

    def time(self, ms: int) -> str:
        """Format a date and time in the node's time zone."""
        return _formatted(format_datetime, _at(ms // 1000 * 1000), "medium", self.locale)

    def day(self, ms: int) -> str:
        """Format a date in the node's time zone."""
        return _formatted(format_date, _at(ms // MINUTE_MS * MINUTE_MS), "medium", self.locale)

    def long_day(self, ms: int) -> str:
        """Format a date with its weekday, in the node's time zone."""
        return _formatted(format_date, _at(ms // MINUTE_MS * MINUTE_MS), "full", self.locale)

    def time_of_day(self, ms: int) -> str:
        """Format hours and minutes in the node's time zone."""
        return _formatted(format_time, _at(ms // MINUTE_MS * MINUTE_MS), "short", self.locale)

    def list(self, items: Sequence[str]) -> str:
        """Join items as "A, B and C"."""
        return str(format_list(items, locale=self.locale))

    def language_name(self, tag: str) -> str:
        """Name the language with a BCP 47 tag, or return the tag if it is unknown."""
        return str(self.locale.languages.get(tag.replace("-", "_"), tag))

    def length(self, ms: int) -> str:
        """Format a duration, such as 3 minutes."""
        return str(format_timedelta(timedelta(milliseconds=ms), threshold=1.5, locale=self.locale))

    def term(self, ms: int) -> str:
        """Format a promised duration in whole years, days or minutes. It is never rounded up."""
        days = ms // DAY_MS
        if not days:
            return str(format_unit(ms // MINUTE_MS, "duration-minute", locale=self.locale))
        count, unit = (days, "duration-day") if days % 365 else (days // 365, "duration-year")
        return str(format_unit(count, unit, locale=self.locale))


def commands(text: str) -> Markup:
    """Escape a text for HTML and mark its backquoted parts as code."""
    code = Markup("<code>{}</code>")
    parts = re.split("`([^`]+)`", text)
    return Markup("").join(code.format(part) if at % 2 else part for at, part in enumerate(parts))


def sentence(message: str) -> Markup:
    """Format a message that was written for a terminal as a sentence."""
    return commands(f"{message[:1].upper()}{message[1:].removesuffix('.')}.")


def iso(ms: int) -> str:
    """Format a time in ISO 8601, for `<time datetime>`."""
    return _at(ms).isoformat(timespec="seconds")


def zone() -> str:
    """Return the name of the node's time zone."""
    return datetime.now().astimezone().tzname() or ""


@lru_cache(maxsize=1024)
def _format(format_: Callable[..., str], at: datetime, _offset: object, length: str, locale: Locale) -> str:
    return str(format_(at, length, locale=locale))


def _formatted(format_: Callable[..., str], at: datetime, length: str, locale: Locale) -> str:
    """Format with Babel, which is slow for a page that repeats its dates. Equal instants may be in different zones."""
    return _format(format_, at, at.utcoffset(), length, locale)


def _at(ms: int) -> datetime:
    return datetime.fromtimestamp(ms / 1000).astimezone()


@lru_cache(maxsize=16)
def _accepted_locales(accepted: str) -> list[Locale]:
    """Return the locales in an Accept-Language header, most preferred first."""
    wanted = []
    for part in accepted.split(",")[:_RANGES_MAX]:
        name, _, weight = part.partition(";")
        try:
            locale = Locale.parse(name.strip(), sep="-")
            quality = float(weight.partition("=")[2] or 1)
        except (ValueError, TypeError, UnknownLocaleError):
            continue
        if quality > 0:
            wanted.append((quality, locale))
    return [locale for _, locale in sorted(wanted, key=lambda entry: -entry[0])]
