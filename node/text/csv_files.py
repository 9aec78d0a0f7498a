"""CSV files that scripts and spreadsheets read alike: numbers are numbers, and everything else stays text."""

import re
from collections.abc import Iterable, Mapping, Sequence
from datetime import UTC, datetime, tzinfo
from typing import Final, NamedTuple

from node.text.amounts import format_amount
from node.text.spreadsheets import defuse_formulas

_MONTHS: Final = (
    *("january", "february", "march", "april", "may", "june", "july", "august", "september", "october", "november"),
    *("december", "januar", "februar", "märz", "mrz", "mai", "juni", "juli", "oktober", "dezember"),
    *("janvier", "février", "mars", "avril", "juin", "juillet", "août", "septembre", "octobre", "novembre", "décembre"),
)
_UNITS: Final = frozenset({"e", "t", "am", "pm", "eur", "usd"})
"""The other words that an English, German or French spreadsheet accepts in a number or a time."""
_TRUTHS: Final = frozenset({"true", "false", "wahr", "falsch", "vrai", "faux"})
_SWISS: Final = frozenset({"CH", "LI"})
"""Their spreadsheets use a decimal point and semicolons in every language, although French prose has a comma."""


class Value(str):
    """A number or a date, which a spreadsheet is meant to convert."""

    __slots__ = ()


Cell = str | int | None
"""A plain string is text, and None is an empty cell."""


class DateRange(NamedTuple):
    """The times of the rows to export, in Unix milliseconds. Consecutive ranges contain each row once."""

    since: int = 0
    until: int | None = None
    """The first millisecond after the range."""
    zone: tzinfo | None = UTC
    """The time zone of the rows' dates. None is this computer's."""

    def includes(self, ms: int) -> bool:
        """Return whether a time is in the range."""
        return self.since <= ms and (self.until is None or ms < self.until)

    def day(self, ms: int) -> Value:
        """Format the date of a time, such as 2026-12-31."""
        return Value(datetime.fromtimestamp(ms // 1000, UTC).astimezone(self.zone).date())

    def cells(self, ms: int) -> dict[str, Cell]:
        """Return a row's `date`, and its `time` in UTC."""
        return {"date": self.day(ms), "time": Value(f"{datetime.fromtimestamp(ms // 1000, UTC):%Y-%m-%dT%H:%M:%SZ}")}


def usdt_cell(millionths: int) -> Value:
    """Return the cell for an amount of USDT."""
    return Value(format_amount(millionths, fixed=True))


class CsvDialect(NamedTuple):
    """How a file writes numbers, and what it puts between cells."""

    decimal_mark: str = "."
    separator: str = ","


def spreadsheet_dialect(locale: str) -> CsvDialect:
    """Return what spreadsheets expect in a locale such as de or en_GB. Raises ValueError."""
    from babel import Locale, UnknownLocaleError, numbers  # slow to load, and only exports need it

    try:
        parsed = Locale.parse(locale.strip().replace("-", "_") or "?")
    except UnknownLocaleError as error:
        raise ValueError(str(error)) from error
    if parsed.territory in _SWISS:
        return CsvDialect(".", ";")
    return CsvDialect(",", ";") if numbers.get_decimal_symbol(parsed) == "," else CsvDialect()


def encode_csv(
    columns: Sequence[str], rows: Iterable[Mapping[str, Cell]], locale: str | None = None, *, line_end: str = "\r\n"
) -> bytes:
    """Encode a table for a spreadsheet in a locale, or else for a script. Missing cells are empty.

    A spreadsheet needs a byte order mark to recognise UTF-8, but a script would read it as part of the first heading.
    """
    mark, separator = CsvDialect() if locale is None else spreadsheet_dialect(locale)
    lines = [separator.join(columns)]
    lines += [separator.join(_encode(row.get(column), mark) for column in columns) for row in rows]
    return "".join(line + line_end for line in lines).encode("utf-8" if locale is None else "utf-8-sig")


def keep_as_text(text: str) -> str:
    """Put an apostrophe before a text that a spreadsheet would run, or turn into a number or a date, such as 007."""
    words = re.findall(r"[^\W\d_]+", text.casefold())
    is_value = re.search(r"\d", text) and all(
        word in _UNITS or (len(word) > 2 and any(name.startswith(word) for name in _MONTHS)) for word in words
    )
    return defuse_formulas(f"'{text}" if is_value or text.casefold() in _TRUTHS else text)


def _encode(cell: Cell, mark: str) -> str:
    if isinstance(cell, Value):
        text = cell.replace(".", mark)
    elif isinstance(cell, str):
        text = keep_as_text(cell)
    else:
        text = "" if cell is None else str(cell)
    # LibreOffice splits at all of these by default, whereas the `csv` module quotes only its own separator.
    return '"' + text.replace('"', '""') + '"' if re.search(r'[,;\t"\r\n]', text) else text
