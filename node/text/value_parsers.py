"""Parsers for the values that users type, paste and save. Each kind of value is parsed in one place.

Any unambiguous notation is accepted; an ambiguous one is rejected with both readings. The parsers raise
ArgumentTypeError with the value and the fix, and the caller adds the option or the line number.
"""

import os
import re
import unicodedata
from argparse import ArgumentTypeError
from codecs import BOM_UTF16_BE, BOM_UTF16_LE
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from datetime import UTC, date, datetime, time, timedelta, tzinfo
from itertools import dropwhile
from typing import Any, Final

from consensus.time_units import DAY_S, HOUR_S, WEEK_S, YEAR_S
from node.exits import ErrorId, IdentifiedError
from node.text.ordinary_text import is_ordinary_line, normalise_text

_MARKS: Final = re.compile("[\u00ad\u200b\u200e\u200f\u202a-\u202e\u2060\u2066-\u2069\ufeff]")
"""Invisible characters that are often copied along with text from windows, emails and web pages."""
_CONTROL: Final = re.compile(r"[\x00-\x08\x0e-\x1f\x7f]")
_ORDERS: Final = ("utf-16-le", "utf-16-be")
_ALPHABETS_MAX: Final = 4
"""The most distinct high bytes that UTF-16 text is expected to have. Random data has many more."""
SCREEN_MAX: Final = 8192
NAME_CHARACTERS_MAX: Final = 40
InvalidValueError = ArgumentTypeError
"""The parsers' error, for callers that have no command line."""


class _IdentifiedValueError(IdentifiedError, ArgumentTypeError):
    """An invalid value for which the web UI has its own wording."""


def decode_text(data: bytes) -> str:
    """Decode a text file in UTF-8 or UTF-16, with or without a byte order mark, or else raise ValueError."""
    if data.startswith((BOM_UTF16_LE, BOM_UTF16_BE)):
        return data.decode("utf-16")
    try:
        text = data.decode("utf-8-sig")
    except UnicodeDecodeError as error:
        wide = _decode_utf16(data)
        if wide is None and _CONTROL.search(data.decode("ascii", "ignore")):
            raise ValueError("it contains binary data, not text") from error
        if wide is None:
            raise ValueError(f"it is neither UTF-8 nor UTF-16 (byte {error.start}): save it as UTF-8") from error
        return wide
    return (_decode_utf16(data) or text) if _CONTROL.search(text) else text


def decode_message(data: bytes) -> str:
    """Decode a file that contains a link or a code. These are ASCII, so the words around them may have any encoding."""
    try:
        return decode_text(data)
    except ValueError:
        return data.decode("latin-1")


def _decode_utf16(data: bytes) -> str | None:
    """Decode UTF-16 that has no byte order mark. Return None if the data does not look like UTF-16."""
    highs = {order: set(data[1 - at :: 2]) for at, order in enumerate(_ORDERS)}
    order = min(highs, key=lambda order: (len(highs[order]), 0 not in highs[order]))
    if len(data) % 2 or len(highs[order]) > _ALPHABETS_MAX:
        return None
    try:
        text = data.decode(order)
    except UnicodeDecodeError:
        return None
    return None if _CONTROL.search(text) else text


def line(text: str) -> str:
    """Normalise a line: compose letters (NFC), use plain spaces, and remove invisible marks and outer whitespace."""
    plain = "".join([" " if unicodedata.category(letter) == "Zs" else letter for letter in _MARKS.sub("", text)])
    return unicodedata.normalize("NFC", plain).strip()


def display_name(text: str) -> str:
    """Parse the name under which a guest appears to a desktop's owner."""
    name = line(normalise_text(text))
    if not 0 < len(name) <= NAME_CHARACTERS_MAX or not is_ordinary_line(name):
        raise ArgumentTypeError(f"a name has 1 to {NAME_CHARACTERS_MAX} printable characters on one line")
    return name


def bridges(text: str) -> str:
    """Normalise Tor bridge lines that were copied from a web page or a torrc, one per line."""
    lines = [" ".join(line(row).split()) for row in text.splitlines()]
    plain = [re.sub("(?i)^bridge ", "", row) for row in lines]
    return "\n".join([row for row in plain if row and not row.startswith("#")])


# Numbers

_PART: Final = re.compile(r"(\d+(?:[.,]\d+)?|\.\d+)\s*([^\W\d_]*)\.?\s*")


def _number(text: str) -> float:
    """Parse a number with a decimal point or comma. Reject it if the comma could be a thousands separator."""
    if re.search(r",\d{3}$", text):
        raise ArgumentTypeError(
            f"{text} could be {text.replace(',', '')} or {text.replace(',', '.')}: write one of these"
        )
    return float(text.replace(",", "."))


def _parts(text: str) -> list[tuple[float, str]]:
    """Split a text into numbers with their lower-case units. Return an empty list if it contains anything else."""
    parts = list[tuple[float, str]]()
    at = 0
    while at < len(text):
        part = _PART.match(text, at)
        if part is None:
            return []
        parts.append((_number(part[1]), part[2].lower()))
        at = part.end()
    return parts


def integer(text: str, low: int, high: int, what: str, unit: str = "") -> int:
    """Parse an integer within bounds, optionally followed by its unit."""
    plain = line(text).lower().removesuffix(unit).strip().removesuffix(".0")
    if not re.fullmatch(r"[+-]?\d{1,18}", plain) or not low <= int(plain) <= high:
        raise ArgumentTypeError(f"{text!r} is not {what}: write a whole number from {low} to {high}")
    return int(plain)


_SECONDS: Final = {
    **dict.fromkeys(("s", "sec", "secs", "second", "seconds"), 1),
    **dict.fromkeys(("m", "min", "mins", "minute", "minutes"), 60),
    **dict.fromkeys(("h", "hr", "hrs", "hour", "hours"), HOUR_S),
    **dict.fromkeys(("d", "day", "days"), DAY_S),
    **dict.fromkeys(("w", "week", "weeks"), WEEK_S),
}
_BELOW: Final = {WEEK_S: DAY_S, DAY_S: HOUR_S, HOUR_S: 60, 60: 1}
"""The implied unit of a bare number after each unit: 1h30 is one hour and 30 minutes."""


def duration(text: str) -> float:
    """Parse a duration into seconds: 90, 90s, 5 min, 1h30m, 2 days, 1:30 (minutes and seconds) or 1:02:03."""
    plain = line(text)
    if clock := re.fullmatch(r"(?:(\d+):)?(\d+):([0-5]\d(?:\.\d+)?)", plain):
        seconds = int(clock[1] or 0) * HOUR_S + int(clock[2]) * 60 + float(clock[3])
    elif re.fullmatch(r"\d+(\.\d*)?(e\d+)?", plain, re.IGNORECASE):
        seconds = float(plain)
    else:
        seconds = 0.0
        last = 0
        for number, unit in _parts(plain) or [(0, "")]:
            last = _SECONDS.get(unit, 0) if unit else _BELOW.get(last, 0)
            if not last:
                raise _IdentifiedValueError(
                    f"{text!r} is not a duration: write 90s, 5 min, 1h30m, 1:30 (minutes and seconds) or 2 days",
                    ErrorId.DURATION_INVALID,
                )
            seconds += number * last
    if not 0 < seconds < 1e9:
        raise ArgumentTypeError(f"{text!r} is out of range: write a duration above 0 and below 30 years")
    return seconds


def lease(text: str) -> int:
    """Parse the length of a lease into seconds, such as 2y, 6 months (of 30 days) or 90d. `none` is 0."""
    plain = line(text).lower()
    if plain in {"none", "off", "never"}:
        return 0
    units = _SECONDS | dict.fromkeys(("y", "year", "years"), YEAR_S)
    units |= dict.fromkeys(("mo", "month", "months"), 30 * DAY_S)
    match _parts(plain):
        case [(number, unit)] if 1 <= number * units.get(unit, 0) <= 100 * YEAR_S:
            return round(number * units[unit])
        case _:
            raise ArgumentTypeError(f"{text!r} is not a lease: write 180d, 6mo, 2y (at most 100y) or none")


def stages(text: str) -> list[tuple[int, int]]:
    """Parse a staged rollout such as "5% 0h, 25% 24h, 100% 3 days" into (hours after publication, percent of nodes)."""
    steps = []
    for part in line(text).split(","):
        match = re.fullmatch(r"\s*(\d{1,3})\s*%(?:\s*(?:after|at))?\s*(.+)", part)
        if match is None or int(match[1]) > 100:
            raise ArgumentTypeError(f"{part.strip()!r} is not a rollout stage: write 5% 0h, 25% 24h, 100% 72h")
        steps.append(
            (0 if re.fullmatch(r"0\s*\w*", match[2].strip()) else round(duration(match[2]) / HOUR_S), int(match[1]))
        )
    if steps != sorted(steps) or [share for _, share in steps] != sorted({share for _, share in steps}):
        raise ArgumentTypeError(
            f"{text!r} is not in increasing order: each stage must be later than the previous one and cover more nodes"
        )
    return steps


_BYTES: Final = {"": 1, "b": 1, "byte": 1, "bytes": 1} | {
    letter + ending: int(base**power)
    for power, letter in enumerate("kmgt", 1)
    for ending, base in (("", 1000), ("b", 1000), ("ib", 1024))
}


def _size(text: str, bare: str) -> int | None:
    """Return the bytes of a size, or None if the text is not one. `bare` is the unit of a number that has none."""
    match _parts(line(text).replace("_", "")):
        case [(number, unit)] if (unit or bare) in _BYTES and number < 1e19:
            return round(number * _BYTES[unit or bare])
        case _:
            return None


def size(text: str, bare: str = "b") -> int:
    """Parse a size into bytes: 16000000, 16 MB or 16MiB. `bare` is the unit of a number that has none."""
    if (amount := _size(text, bare)) is None:
        raise ArgumentTypeError(f"{text!r} is not a size: write 16 MB, 50 GB or 1.5 TB")
    return amount


def chunk_bytes(text: str) -> tuple[int, int]:
    """Parse chunk size limits: LOW:HIGH, or LOW alone for LOW:2×LOW."""
    low, _, high = text.partition(":")
    bounds = size(low), size(high) if high.strip() else 2 * size(low)
    if not 4096 <= bounds[0] < bounds[1] <= 64_000_000:
        raise ArgumentTypeError(
            f"{text!r} is not a valid chunk size range: write LOW:HIGH with 4096 ≤ LOW < HIGH ≤ 64000000"
        )
    return bounds


def quota(text: str) -> int:
    """Parse a disk quota or an offer of space in whole gigabytes, with or without a unit."""
    amount = _size(text, "gb")
    if amount is None or amount % 10**9 or amount > 10**15:
        raise ArgumentTypeError(f"{text!r} is not a valid number of gigabytes: write a whole number, 0 to 1000000")
    return amount // 10**9


def screen(text: str) -> tuple[int, int]:
    """Parse a width and height in pixels: 1280x720, 1280 × 720 or 1280*720."""
    match re.split(r"\s*[x×*,:/ ]\s*", line(text).lower()):
        case [width, height] if width.isdecimal() and height.isdecimal():
            if 320 <= int(width) <= SCREEN_MAX and 200 <= int(height) <= SCREEN_MAX:
                return int(width), int(height)
        case _:
            pass
    raise ArgumentTypeError(
        f"{text!r} is not a valid screen size: write a size such as 1280x720, from 320x200 to {SCREEN_MAX}x{SCREEN_MAX}"
    )


def fps(text: str) -> int:
    """Parse a frame rate."""
    return integer(text, 1, 60, "a valid frame rate", "fps")


def count(text: str) -> int:
    """Parse a positive number of sessions."""
    return integer(text, 1, 10**9, "a number of sessions")


def payout_period(text: str) -> int:
    """Parse the number of a payout period. The error explains the numbering, because users often type a date."""
    try:
        return integer(text, 0, 10**9, "the number of a payout period")
    except ArgumentTypeError as error:
        hint = "Periods are numbered from the start of the network; `lucid-node payroll show` shows the last one"
        raise ArgumentTypeError(f"{error}. {hint}") from None


def port(text: str) -> int:
    """Parse a TCP port. 0 selects any free port."""
    return integer(text, 0, 65_535, "a port")


def words_of(*known: str) -> Callable[[str], list[str]]:
    """Return a parser for a list of the given words, separated by commas or spaces."""

    def read(text: str) -> list[str]:
        words = line(text).lower().replace(",", " ").split()
        if not words or (wrong := [word for word in words if word not in known]):
            raise ArgumentTypeError(f"{text if not words else wrong[0]!r} is not one of {', '.join(known)}")
        return words

    return read


def setting(text: str) -> tuple[str, int]:
    """Parse an argument of the form NAME=N, where N is an integer."""
    name, _, number = text.partition("=")
    return line(name), integer(number, -(10**15), 10**15, "a valid value in NAME=N")


def flag(text: str) -> bool:
    """Parse a boolean: true, yes, on or 1, and their opposites."""
    words = {"true": True, "yes": True, "on": True, "1": True, "false": False, "no": False, "off": False, "0": False}
    if (value := words.get(line(text).lower())) is None:
        raise ArgumentTypeError(f"{text!r} is not a boolean: write true or false")
    return value


# Settings

_SECTION: Final = re.compile(r"\[\s*(\w+)\s*\]\s*(?:#.*)?")
_ASSIGNED: Final = re.compile(r"([\w-]+)\s*[=:]\s*(\S.*)")
_QUOTED: Final = re.compile(r"[\"'`“”„‘’«»](.*?)[\"'`“”„‘’«»]\s*(?:#.*)?")


def settings(text: str) -> dict[str, Any]:
    """Parse a settings file into sections: as TOML or, if it is not valid TOML, leniently as NAME = VALUE lines.

    The lenient parser returns every value as a string, for the caller to convert. Raise ArgumentTypeError with the line
    number.
    """
    from tomllib import TOMLDecodeError, loads

    with suppress(TOMLDecodeError, RecursionError):
        return loads(text)
    return loads(_lenient_as_toml(text))


def settings_as_toml(text: str) -> str:
    """Return a settings file as valid TOML with the same values and comments. Raises as `settings` does."""
    from tomllib import TOMLDecodeError, loads

    with suppress(TOMLDecodeError, RecursionError):
        loads(text)
        return text
    return _lenient_as_toml(text)


def _lenient_as_toml(text: str) -> str:
    """Quote each value, and join the sections that have the same name."""
    sections: dict[str, list[str]] = {"": []}
    current, names = "", set[tuple[str, str]]()
    for number, row in enumerate([line(row) for row in text.splitlines()], 1):
        if section := _SECTION.fullmatch(row):
            current = section[1].lower()
            header = "" if current in sections else f"[{_toml_key(current)}]"
            sections.setdefault(current, []).append(f"{header}  {_comment_in(row)}".strip())
        elif row and row[0] not in "#;":
            assigned = _ASSIGNED.fullmatch(row)
            if assigned is None:
                shown = "invalid" if "://" in row or "key" in row else repr(row)  # it may contain an API key
                raise ArgumentTypeError(f"line {number} is {shown}: write NAME = VALUE, or start a comment with #")
            if (current, assigned[1]) in names:
                raise ArgumentTypeError(f"line {number} sets {assigned[1]} again: remove one of the two")
            names.add((current, assigned[1]))
            quoted = _QUOTED.fullmatch(assigned[2])
            value = quoted[1] if quoted else assigned[2].partition("#")[0].rstrip()
            comment = _comment_in(assigned[2][quoted.end(1) if quoted else 0 :])
            sections[current].append(f"{_toml_key(assigned[1])} = {toml_value(value)}  {comment}".rstrip())
        else:
            sections[current].append(row and _comment_in(f"#{row[1:]}"))
    if clashes := [name for name in sections if ("", name) in names]:
        raise ArgumentTypeError(f"{clashes[0]} is both a setting and a section: remove the setting")
    return "".join(f"{row}\n" for rows in sections.values() for row in rows)


def toml_value(value: int | str) -> str:
    """Spell a value in TOML 1.0, which is all that `tomllib` reads."""
    import json

    return json.dumps(value, ensure_ascii=False).replace("\x7f", r"\u007f")


def _toml_key(name: str) -> str:
    return name if name.isascii() else toml_value(name)


def _comment_in(text: str) -> str:
    _, mark, comment = text.partition("#")
    return mark + "".join(character if character.isprintable() else " " for character in comment)


# Dates

_DAY: Final = re.compile(r"(\d{1,2})([./])(\d{1,2})\2(\d{4})(?=$|[\sT,])")
_DATES: Final = "write 2026-12-31, 2026-12-31 14:30, yesterday, or 7 days (ago)"
_DATE_WITH_ZONE: Final = re.compile(r"(?:\d{4}-\d\d-\d\d|[./]\d{4}[ ,].*:\d\d|\d{4},? \d+:\d\d).*(?:[a-z]{2}| [+-]\d)")
_MONTH: Final = re.compile(r"\b(?:jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec)")
_OFFSET: Final = re.compile(r"(?:utc|gmt)?([+-])(0?\d|1[0-4])(?::?([0-5]\d))?")
LOCAL_ZONE: Final = "local"
"""The name for this computer's time zone."""


def zone_name(text: str) -> str:
    """Parse a name from the time zone database, in any case."""
    from difflib import get_close_matches
    from zoneinfo import available_timezones

    wanted = "_".join(line(text).split()).lower()
    names = {name.lower(): name for name in sorted(available_timezones())}
    if wanted in names:
        return names[wanted]
    names |= {lower.rpartition("/")[2]: name for lower, name in names.items()}
    closest = get_close_matches(wanted, [word for word in names if len(word) > 3], n=1, cutoff=0.8)
    raise ArgumentTypeError(
        f"{text!r} is not a time zone: write one such as {names[closest[0]] if closest else 'Europe/Berlin'} "
        "(`timedatectl list-timezones` lists them)"
    )


def time_zone(text: str) -> str:
    """Parse the time zone of dates: a name such as Australia/Sydney, `local`, UTC, or an offset such as UTC+10."""
    plain = line(text).lower().replace(" ", "").replace("−", "-")
    if plain == LOCAL_ZONE:
        return LOCAL_ZONE
    if plain in {"utc", "gmt", "z"}:
        return "UTC"
    if offset := _OFFSET.fullmatch(plain):
        return f"{offset[1]}{int(offset[2]):02}:{offset[3] or '00'}"
    if re.fullmatch(r"[a-z]{2,3}t|etc/gmt[+-]\d+", plain):  # EST ignores summer time, and Etc/GMT+10 is UTC-10
        raise ArgumentTypeError(
            f"{text!r} is ambiguous: write a name such as Europe/Berlin, an offset such as UTC+10, or {LOCAL_ZONE}"
        )
    return zone_name(text)


def zone_rules(zone: str) -> tzinfo | None:
    """Return the rules for a result of `time_zone`. `datetime` takes None for local time."""
    if zone in {"UTC", LOCAL_ZONE}:
        return UTC if zone == "UTC" else None
    if zone[0] in "+-":
        return time.fromisoformat(f"00:00{zone}").tzinfo
    from zoneinfo import ZoneInfo

    return ZoneInfo(zone)


def period(text: str, now: datetime, zone: str = "UTC", *, strict: bool = True) -> tuple[int, int]:
    """Parse a day, a month, a minute or FROM..TO into a half-open range of Unix milliseconds.

    Times are in `zone`, unless the text has an offset. A duration means that long ago. If `strict`, reject a reversed
    range, and a time of day that a change of the clocks skips or repeats.
    """
    first, dots, last = line(text).partition("..")
    try:
        begin = _period(first.strip(), now, zone_rules(zone), strict=strict)[0].timestamp()
        end = _period((last if dots else first).strip(), now, zone_rules(zone), strict=strict)[1].timestamp()
    except (OverflowError, ValueError):
        raise ArgumentTypeError(f"{text!r} is out of range: write a date between the years 1970 and 9998") from None
    if strict and end < begin:
        raise ArgumentTypeError(f"{text!r} ends before it starts: write FROM..TO")
    return round(begin * 1000), round(end * 1000)


def span(text: str) -> tuple[int, int]:
    """Parse a date or a range, relative to the current time."""
    return period(text, datetime.now(UTC))


def _period(text: str, now: datetime, zone: tzinfo | None, *, strict: bool) -> tuple[datetime, datetime]:
    day = timedelta(days=1)
    plain = text.lower()
    today = datetime.combine(now.astimezone(zone), time(), zone)
    if plain in {"today", "yesterday"}:
        begin = today if plain == "today" else today - day
        return begin, begin + day
    if plain == "now":
        return now, now
    if month := re.fullmatch(r"(\d{4})-(0[1-9]|1[0-2])", plain):
        begin = datetime(int(month[1]), int(month[2]), 1, tzinfo=zone)
        return begin, (begin + 31 * day).replace(day=1)
    with_time = re.sub(r"^([\d./-]+)\+", r"\1T00+", text)  # `fromisoformat` would take a day's offset for its time
    try:
        moment = datetime.fromisoformat(_iso(with_time.removesuffix(" UTC")))
    except ValueError as error:
        if _DATE_WITH_ZONE.search(plain):
            raise ArgumentTypeError(
                f"{text!r} is not a date: write 2026-12-31 14:30+01:00, or 2026-12-31 14:30 with the zone in "
                "--time-zone, such as Europe/Berlin"
            ) from error
        if re.search(r"\d.*[^\W\d]$", plain) and not _MONTH.search(plain):
            return (ago := now - timedelta(seconds=duration(plain.removesuffix("ago")))), ago
        raise ArgumentTypeError(f"{text!r} is not a date: {_DATES}") from error
    begin = moment if moment.tzinfo else moment.replace(tzinfo=UTC if text.endswith(" UTC") else zone)
    colons = (re.sub(r"[+-][\d:]+$", "", text) if moment.tzinfo else text).count(":")
    if not colons:
        return begin, begin + day
    if strict and begin.timestamp() != begin.replace(fold=1).timestamp():
        raise ArgumentTypeError(
            f"{text!r} is skipped or repeated when the clocks change: add the offset from UTC, such as +02:00"
        )
    return begin, begin.astimezone(UTC) + timedelta(seconds=60 if colons == 1 else 1)


def _iso(text: str) -> str:
    """Convert a day-first or month-first date to ISO order. Reject one that could be either."""
    written = _DAY.match(text)
    if written is None:
        return text
    one = int(written[1])
    other = int(written[3])
    year = int(written[4])
    day, month = (one, other) if written[2] == "." or one > 12 else (other, one)
    if written[2] == "/" and one <= 12 and other <= 12 and one != other:
        ways = " or ".join([f"{date(year, *pair):%Y-%m-%d}" for pair in ((one, other), (other, one))])
        raise ArgumentTypeError(f"{text!r} is ambiguous: write {ways}")
    return f"{year}-{month:02}-{day:02}{text[written.end() :]}"


# Names and keys

_AROUND: Final = "\"'`“”„‘’«»….,;()"
_QUOTES: Final = {'"': '"', "'": "'", "`": "`", "“": "”", "„": "“", "‘": "’", "«": "»"}


def key(text: str) -> str:
    """Parse 64 hex digits, ignoring grouping, 0x, colons, case, line breaks and a leading label."""
    digits = "".join(_hex_words(text))
    if not re.fullmatch("[0-9a-f]{64}", digits):
        length = len(digits) if re.fullmatch("[0-9a-f]*", digits) else "other characters"
        raise ArgumentTypeError(f"{text!r} is not a key: expected 64 hex digits, found {length}; copy the whole key")
    return digits


def signer(text: str) -> str:
    """Parse a public key of 64 hex digits."""
    return key(text)


LAST: Final = "last"
"""The name for the newest session."""


def session(text: str) -> str:
    """Extract a session ID or ID prefix from a copied line. Return the text unchanged if it contains none."""
    if line(text).lower() == LAST:
        return LAST
    words = _hex_words(text)
    if re.fullmatch("[0-9a-f]{64}", joined := "".join(words)):
        return joined
    return words[0] if words and 4 <= len(words[0]) <= 64 else text


def _hex_words(text: str) -> list[str]:
    """Return the words of a line, starting at the first hexadecimal one. Earlier words are a label."""
    parts = re.split(r"[\s:=\-]+", line(text).lower())
    words = [part.strip(_AROUND).removeprefix("0x") for part in parts]
    return list(dropwhile(lambda word: not re.fullmatch("[0-9a-f]+", word), words))


def account(text: str) -> str:
    """Parse an account address of 40 hex digits. A mixed-case address must have a valid EIP-55 checksum."""
    digits = line(text).strip(_AROUND).removeprefix("0x").removeprefix("0X")
    if not re.fullmatch("[0-9a-fA-F]{40}", digits):
        raise ArgumentTypeError(
            f"{text!r} is not an account address: expected 0x and 40 hex digits; copy the whole address"
        )
    if has_bad_checksum(digits):
        raise _IdentifiedValueError(
            f"{text!r} has an invalid checksum, so it probably contains a typo: copy the address again",
            ErrorId.ADDRESS_CHECKSUM,
        )
    return digits.lower()


def has_bad_checksum(digits: str) -> bool:
    """Return whether a mixed-case address fails its EIP-55 checksum. An address in a single case has no checksum."""
    from consensus.ids import keccak256

    check = keccak256(digits.lower().encode()).hex()
    right = [digit.upper() if at > "7" else digit for digit, at in zip(digits.lower(), check, strict=False)]
    return digits not in (digits.lower(), digits.upper(), "".join(right))


_GROUPED: Final = re.compile(r"(\d{1,3}(?:([ ',.’])\d{3})(?:\2\d{3})*)([.,]\d+)?")
_AMBIGUOUS: Final = re.compile(r"(?!0)(\d{1,3}|\d+(?=[.,]000$))[.,](\d{3})")
"""An amount whose only separator is a decimal point in some countries and separates thousands in others."""


def coins(text: str, digits: int = 18) -> int:
    """Parse an amount of money, such as 0.05, into base units with `digits` decimal places."""
    plain = line(text)
    if ambiguous := _AMBIGUOUS.fullmatch(plain):
        whole, part = ambiguous.groups()
        small = f"{whole}.{part}0" if part[-1] != "0" else f"{whole}.{part}".rstrip("0").rstrip(".")
        raise ArgumentTypeError(f"{plain} could be {whole}{part} or {small}: write one of these")
    if grouped := _GROUPED.fullmatch(plain):
        whole, by, part = grouped.groups("")
        if by in " '’" or ((whole.count(by) > 1 or part) and not part.startswith(by)):  # `by` separates thousands
            plain = whole.replace(by, "") + part
    if not re.fullmatch(rf"\d{{1,12}}([.,]\d{{1,{digits}}})?", plain):
        raise ArgumentTypeError(
            f"{text!r} is not an amount: write a number such as 0.05, with at most {digits} decimal places"
        )
    whole, _, part = plain.replace(",", ".").partition(".")
    return int(whole + part.ljust(digits, "0"))


def dollars(text: str, unit: str = "usdt") -> int:
    """Parse a positive amount such as 12.50 into millionths of `unit`. Reject an amount in another currency."""
    if (amount := coins(line(text).lower().removesuffix(unit).strip() or text, 6)) == 0:
        raise ArgumentTypeError(f"{text!r} is zero: give an amount above 0")
    return amount


def dollars_or_all(text: str, unit: str = "usdt") -> int | None:
    """Parse an amount like `dollars`, or return None for `all`."""
    return None if line(text).lower().removesuffix(unit).strip() == "all" else dollars(text, unit)


def withdrawal(text: str) -> tuple[str, int | None]:
    """Parse a withdrawal into its currency and amount. The currency is usdt unless the text ends in trx."""
    unit = "trx" if line(text).lower().endswith("trx") else "usdt"
    return unit, dollars_or_all(text, unit)


def file_name(text: str) -> str:
    """Normalise a pasted file name as a shell would: remove quotes and file://, and expand ~.

    A name that exists exactly as typed is returned unchanged.
    """
    if os.path.lexists(text):
        return text
    name = text.strip("\r\n\t \u00a0\u200e\u202a\u202c\ufeff")
    if len(name) > 1 and _QUOTES.get(name[0]) == name[-1]:
        name = name[1:-1]
    if name.lower().startswith(("file:///", "file://localhost/")):
        from urllib.parse import unquote_to_bytes

        name = os.fsdecode(unquote_to_bytes(name[name.index("/", 7) :]))
    return os.path.expanduser(name)


def session_or_file(text: str) -> str:
    """Return the name of an existing file, else a session ID prefix, else the normalised file name."""
    name = file_name(text)
    if os.path.lexists(name):
        return os.path.join(".", name) if name == LAST else name
    prefix = session(text)
    return name if prefix == text else prefix


def offer_or_file(text: str) -> str:
    """Return the text of a pairing offer unchanged, or else a normalised file name."""
    return text if line(text).lower().startswith("lucid-pair:") else file_name(text)


NORMALISERS: Final[Mapping[object, Callable[[str], str]]] = {
    "FILE": file_name,
    "DIR": file_name,
    "BUNDLE": file_name,
    "SESSION": session,
    "SESSION|BUNDLE|VISIT": session_or_file,
    "FILE|TEXT": offer_or_file,
    "NODE": key,
}
"""The normaliser for each metavar. It is applied to an argument before the argument's `type`."""

_SYNONYMS: Final = {
    "--older-than": "--until",
    "--before": "--until",
    "--newer-than": "--since",
    "--after": "--since",
    "status": "list",
}
"""Words of other programs. By spelling alone, `--older-than` would suggest `--longer-than`."""


def suggest(typed: str, known: Iterable[str]) -> str:
    """Return a question that names the known word closest to a mistyped one, or "" if none is close."""
    from difflib import get_close_matches  # only needed after a mistake

    closest = get_close_matches(_SYNONYMS.get(typed, typed.lower()), known, n=1)
    return f": did you mean `{closest[0]}`?" if closest else ""
