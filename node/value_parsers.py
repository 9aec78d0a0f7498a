"""What people type, paste and save: each kind of value is read in one place, or refused with a sentence that says how it is written.

What has one meaning is taken, however it is spelled; what could mean two things is refused with both. Functions that refuse
raise ArgumentTypeError, which names the value and the mend; the caller knows the option, or the line.
"""

import os
import re
import unicodedata
from argparse import ArgumentTypeError
from base64 import b32decode
from codecs import BOM_UTF16_BE, BOM_UTF16_LE
from collections.abc import Callable, Mapping
from contextlib import suppress
from datetime import UTC, date, datetime, timedelta
from itertools import dropwhile
from typing import Any, Final

_MARKS: Final = re.compile("[\u00ad\u200b\u200e\u200f\u202a-\u202e\u2060\u2066-\u2069\ufeff]")
"""What cannot be seen and comes along when text is copied from windows, mails and pages."""
_CONTROL: Final = re.compile(r"[\x00-\x08\x0e-\x1f\x7f]")
_ORDERS: Final = ("utf-16-le", "utf-16-be")
_ALPHABETS_MAX: Final = 4
"""How many high bytes a text in UTF-16 has at the most; random bytes have many more."""
SCREEN_MAX: Final = 8192


def carried(prefix: str, text: str, most: int) -> bytes:
    """The bytes behind a prefix in base32, also as a mail broke and quoted them; raises ValueError for what is none, or longer."""
    letters = "".join(text.replace(">", " ").split()).lower()
    if not letters.startswith(prefix) or len(letters) > most:
        raise ValueError(f"this does not begin with {prefix}, or is too long")
    coded = letters.removeprefix(prefix).upper().encode("ascii")
    return b32decode(coded + b"=" * (-len(coded) % 8))


def decoded(data: bytes) -> str:
    """The text of a file as editors save it: in UTF-8 or UTF-16, with or without a mark. Raises ValueError for what is neither."""
    if data.startswith((BOM_UTF16_LE, BOM_UTF16_BE)):
        return data.decode("utf-16")
    try:
        text = data.decode("utf-8-sig")
    except UnicodeDecodeError as error:
        wide = _wide(data)
        if wide is None:
            raise ValueError(f"it is neither UTF-8 nor UTF-16 (byte {error.start}): save it as UTF-8") from error
        return wide
    return (_wide(data) or text) if _CONTROL.search(text) else text


def _wide(data: bytes) -> str | None:
    """The text of UTF-16 without a mark, None for what does not look like it."""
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
    """One line as it was meant: letters composed, every kind of blank a blank; invisible marks and blanks around it gone."""
    plain = "".join([" " if unicodedata.category(letter) == "Zs" else letter for letter in _MARKS.sub("", text)])
    return unicodedata.normalize("NFC", plain).strip()


def bridges(text: str) -> str:
    """Tor's bridges, one a line, as a web page or a torrc has them."""
    lines = [" ".join(line(row).split()) for row in text.splitlines()]
    plain = [re.sub("(?i)^bridge ", "", row) for row in lines]
    return "\n".join([row for row in plain if row and not row.startswith("#")])


# --- numbers -----------------------------------------------------------------------------------------------------------------------

_PART: Final = re.compile(r"(\d+(?:[.,]\d+)?|\.\d+)\s*([^\W\d_]*)\.?\s*")


def _number(text: str) -> float:
    """A number with a point or a comma; raises ArgumentTypeError where a comma could part the thousands."""
    if re.search(r",\d{3}$", text):
        raise ArgumentTypeError(
            f"{text} could be {text.replace(',', '')} or {text.replace(',', '.')}: write one of these"
        )
    return float(text.replace(",", "."))


def _parts(text: str) -> list[tuple[float, str]]:
    """The numbers of a text with the unit behind each, in lower case; none where there is anything else in it."""
    found, at = list[tuple[float, str]](), 0
    while at < len(text):
        part = _PART.match(text, at)
        if part is None:
            return []
        found.append((_number(part[1]), part[2].lower()))
        at = part.end()
    return found


def whole(text: str, low: int, high: int, what: str, unit: str = "") -> int:
    """A whole number within bounds, its unit behind it or not."""
    plain = line(text).lower().removesuffix(unit).strip().removesuffix(".0")
    if not re.fullmatch(r"[+-]?\d{1,18}", plain) or not low <= int(plain) <= high:
        raise ArgumentTypeError(f"{text!r} is not {what}: write a whole number, {low} to {high}")
    return int(plain)


_SECONDS: Final = {
    **dict.fromkeys(("s", "sec", "secs", "second", "seconds"), 1),
    **dict.fromkeys(("m", "min", "mins", "minute", "minutes"), 60),
    **dict.fromkeys(("h", "hr", "hrs", "hour", "hours"), 3600),
    **dict.fromkeys(("d", "day", "days"), 86_400),
    **dict.fromkeys(("w", "week", "weeks"), 604_800),
}
_BELOW: Final = {604_800: 86_400, 86_400: 3600, 3600: 60, 60: 1}
"""What a number without a unit counts behind each unit: 1h30 is an hour and 30 minutes."""


def duration(text: str) -> float:
    """Seconds: 90, 90s, 5 min, 1h30m, 2 days, and as this program writes them, 1:30 (minutes) or 1:02:03."""
    plain = line(text)
    if clock := re.fullmatch(r"(?:(\d+):)?(\d+):([0-5]\d(?:\.\d+)?)", plain):
        seconds = int(clock[1] or 0) * 3600 + int(clock[2]) * 60 + float(clock[3])
    elif re.fullmatch(r"\d+(\.\d*)?(e\d+)?", plain, re.IGNORECASE):
        seconds = float(plain)
    else:
        seconds, last = 0.0, 0
        for number, unit in _parts(plain) or [(0, "")]:
            last = _SECONDS.get(unit, 0) if unit else _BELOW.get(last, 0)
            if not last:
                raise ArgumentTypeError(
                    f"{text!r} is no length of time: write 90s, 5 min, 1h30m, 1:30 (minutes and seconds) or 2 days"
                )
            seconds += number * last
    if not 0 < seconds < 1e9:
        raise ArgumentTypeError(f"{text!r} is no length of time to wait for: take one above 0, and below 30 years")
    return seconds


def stages(text: str) -> list[tuple[int, int]]:
    """How a release spreads, as "5% 0h, 25% 24h, 100% 3 days": hours after its publication, and nodes of a hundred."""
    found = []
    for part in line(text).split(","):
        one = re.fullmatch(r"\s*(\d{1,3})\s*%(?:\s*(?:after|at))?\s*(.+)", part)
        if one is None or int(one[1]) > 100:
            raise ArgumentTypeError(f"{part.strip()!r} is no stage: write 5% 0h, 25% 24h, 100% 72h")
        found.append((0 if re.fullmatch(r"0\s*\w*", one[2].strip()) else round(duration(one[2]) / 3600), int(one[1])))
    if found != sorted(found) or [share for _, share in found] != sorted({share for _, share in found}):
        raise ArgumentTypeError(
            f"{text!r} does not rise: each stage comes later than the one before, and is for more nodes"
        )
    return found


_BYTES: Final = {"": 1, "b": 1, "byte": 1, "bytes": 1} | {
    letter + ending: int(base**power)
    for power, letter in enumerate("kmgt", 1)
    for ending, base in (("", 1000), ("b", 1000), ("ib", 1024))
}


def size(text: str, bare: str = "b") -> int:
    """Bytes: 16000000, 16 MB, 16MiB; a number alone counts `bare`."""
    match _parts(line(text).replace("_", "")):
        case [(number, unit)] if (unit or bare) in _BYTES:
            return round(number * _BYTES[unit or bare])
        case _:
            raise ArgumentTypeError(f"{text!r} is no size: write it as 16 MB, 50 GB or 1.5 TB")


def chunk_bytes(text: str) -> tuple[int, int]:
    """LOW:HIGH, or LOW alone for LOW:2×LOW."""
    low, _, high = text.partition(":")
    bounds = size(low), size(high) if high.strip() else 2 * size(low)
    if not 4096 <= bounds[0] < bounds[1] <= 64_000_000:
        raise ArgumentTypeError(f"{text!r} are no bounds of a chunk: LOW:HIGH with 4096 ≤ LOW < HIGH ≤ 64000000")
    return bounds


def quota(text: str) -> int:
    """Gigabytes of disk, with their unit or without."""
    count = size(text, "gb") / 1_000_000_000
    if count != int(count) or not 0 <= count <= 1_000_000:
        raise ArgumentTypeError(f"{text!r} is no room on a disk: write whole gigabytes, 0 to 1000000")
    return int(count)


def screen(text: str) -> tuple[int, int]:
    """Width and height in pixels: 1280x720, 1280 × 720, 1280*720."""
    match re.split(r"\s*[x×*,:/ ]\s*", line(text).lower()):
        case [width, height] if width.isdecimal() and height.isdecimal():
            if 320 <= int(width) <= SCREEN_MAX and 200 <= int(height) <= SCREEN_MAX:
                return int(width), int(height)
        case _:
            pass
    raise ArgumentTypeError(
        f"{text!r} is no size of a screen: write 1280x720; 320x200 to {SCREEN_MAX}x{SCREEN_MAX} work"
    )


def fps(text: str) -> int:
    """Frames a second."""
    return whole(text, 1, 60, "a number of frames a second", "fps")


def count(text: str) -> int:
    """How many, at least one."""
    return whole(text, 1, 10**9, "a number of sessions")


def payout_period(text: str) -> int:
    """Parse the number of a payout period. The error explains the numbering, because users often type a date."""
    try:
        return whole(text, 0, 10**9, "the number of a payout period")
    except ArgumentTypeError as error:
        hint = "Periods are numbered from the start of the network; `lucid-node payroll show` shows the last one"
        raise ArgumentTypeError(f"{error}. {hint}") from None


def port(text: str) -> int:
    """A port of this machine; 0 takes any that is free."""
    return whole(text, 0, 65_535, "a port")


def words_of(*known: str) -> Callable[[str], list[str]]:
    """Reads words of a list, parted by commas or blanks."""

    def read(text: str) -> list[str]:
        words = line(text).lower().replace(",", " ").split()
        if not words or (wrong := [word for word in words if word not in known]):
            raise ArgumentTypeError(f"{text if not words else wrong[0]!r} is none of {', '.join(known)}")
        return words

    return read


def setting(text: str) -> tuple[str, int]:
    """NAME=N."""
    name, _, number = text.partition("=")
    return line(name), whole(number, -(10**15), 10**15, "the value of a parameter, which is written NAME=N")


def flag(text: str) -> bool:
    """Yes or no."""
    words = {"true": True, "yes": True, "on": True, "1": True, "false": False, "no": False, "off": False, "0": False}
    if (found := words.get(line(text).lower())) is None:
        raise ArgumentTypeError(f"{text!r} is neither yes nor no: write true or false")
    return found


# --- settings ----------------------------------------------------------------------------------------------------------------------

_SECTION: Final = re.compile(r"\[\s*(\w+)\s*\]\s*(?:#.*)?")
_ASSIGNED: Final = re.compile(r"([\w-]+)\s*[=:]\s*(\S.*)")
_QUOTED: Final = re.compile(r"[\"'`“”„‘’«»](.*?)[\"'`“”„‘’«»]\s*(?:#.*)?")


def settings(text: str) -> dict[str, Any]:
    """The settings of a file by section: as TOML or, where it is none, line by line as people write NAME = VALUE.

    Without its quotes a value is a text; who knows the setting reads it. Raises ArgumentTypeError naming the line.
    """
    from tomllib import TOMLDecodeError, loads

    with suppress(TOMLDecodeError):
        return loads(text)
    found: dict[str, Any] = {}
    inside = found
    for number, row in enumerate([line(row) for row in text.splitlines()], 1):
        if section := _SECTION.fullmatch(row):
            inside = found.setdefault(section[1].lower(), {})
        elif row and row[0] not in "#;":
            assigned = _ASSIGNED.fullmatch(row)
            if assigned is None:
                raise ArgumentTypeError(f"line {number} is {row!r}: write NAME = VALUE, or # before a remark")
            if assigned[1] in inside:
                raise ArgumentTypeError(f"line {number} sets {assigned[1]} once more: leave one of the two")
            quoted = _QUOTED.fullmatch(assigned[2])
            inside[assigned[1]] = quoted[1] if quoted else assigned[2].partition("#")[0].rstrip()
    return found


# --- dates -------------------------------------------------------------------------------------------------------------------------

_DAY: Final = re.compile(r"(\d{1,2})([./])(\d{1,2})\2(\d{4})(?=$|[\sT,])")
_DATES: Final = "write it as 2026-12-31, 2026-12-31 14:30, yesterday, or 7 days (ago)"


def period(text: str, now: datetime) -> tuple[int, int]:
    """The first millisecond of what a date names, and the first one after it: a day, a month, a minute, or FROM..TO.

    UTC, as the program writes times, unless the text says otherwise. A length of time is the moment so long ago.
    """
    first, dots, last = line(text).partition("..")
    begin, end = _period(first.strip(), now)
    if dots:
        end = _period(last.strip(), now)[1]
    if not begin <= end:
        raise ArgumentTypeError(f"{text!r} ends before it begins: write FROM..TO")
    return round(begin.timestamp() * 1000), round(end.timestamp() * 1000)


def span(text: str) -> tuple[int, int]:
    """The same from now on."""
    return period(text, datetime.now(UTC))


def since(text: str) -> int:
    """The first millisecond of what a date names."""
    return span(text)[0]


def until(text: str) -> int:
    """The first millisecond after what a date names."""
    return span(text)[1]


def _period(text: str, now: datetime) -> tuple[datetime, datetime]:
    day, plain = timedelta(days=1), text.lower()
    today = now.astimezone(UTC).replace(hour=0, minute=0, second=0, microsecond=0)
    if plain in {"today", "yesterday"}:
        begin = today if plain == "today" else today - day
        return begin, begin + day
    if plain == "now":
        return now, now
    if month := re.fullmatch(r"(\d{4})-(0[1-9]|1[0-2])", plain):
        begin = datetime(int(month[1]), int(month[2]), 1, tzinfo=UTC)
        return begin, (begin + 31 * day).replace(day=1)
    try:
        found = datetime.fromisoformat(_iso(text.removesuffix(" UTC")))
    except ValueError as error:
        if re.search(r"\d.*[^\W\d]$", plain):
            return (ago := now - timedelta(seconds=duration(plain.removesuffix("ago")))), ago
        raise ArgumentTypeError(f"{text!r} is no date: {_DATES}") from error
    begin = found if found.tzinfo else found.replace(tzinfo=UTC)
    return begin, begin + (day, timedelta(minutes=1), timedelta(seconds=1))[min(text.partition("+")[0].count(":"), 2)]


def _iso(text: str) -> str:
    """A date with the year first, whichever way round it was written; refuses one that can be read both ways."""
    written = _DAY.match(text)
    if written is None:
        return text
    one, other, year = int(written[1]), int(written[3]), int(written[4])
    day, month = (one, other) if written[2] == "." or one > 12 else (other, one)
    if written[2] == "/" and one <= 12 and other <= 12 and one != other:
        ways = " or ".join([f"{date(year, *pair):%Y-%m-%d}" for pair in ((one, other), (other, one))])
        raise ArgumentTypeError(f"{text!r} can be read both ways: write {ways}")
    return f"{year}-{month:02}-{day:02}{text[written.end() :]}"


# --- names and keys ----------------------------------------------------------------------------------------------------------------

_AROUND: Final = "\"'`“”„‘’«»….,;()"
_QUOTES: Final = {'"': '"', "'": "'", "`": "`", "“": "”", "„": "“", "‘": "’", "«": "»"}


def key(text: str) -> str:
    """64 hex digits, however they were copied: in groups, with 0x, colons, capitals, a line's end or the word before them."""
    digits = "".join(_hex_words(text))
    if not re.fullmatch("[0-9a-f]{64}", digits):
        found = len(digits) if re.fullmatch("[0-9a-f]*", digits) else "other letters"
        raise ArgumentTypeError(f"{text!r} is no key: that has 64 hex digits, and here are {found}: copy it whole")
    return digits


def signer(text: str) -> str:
    """A public key, 64 hex digits."""
    return key(text)


LAST: Final = "last"
"""What the youngest session of a home is called."""


def session(text: str) -> str:
    """The beginning of a session's id, cut out of the line that it was copied with; what holds none stays as it is."""
    if line(text).lower() == LAST:
        return LAST
    words = _hex_words(text)
    if re.fullmatch("[0-9a-f]{64}", joined := "".join(words)):
        return joined
    return words[0] if words and 4 <= len(words[0]) <= 64 else text


def _hex_words(text: str) -> list[str]:
    """The words of a line from the first one that is hex digits on: what stands before it says what it is."""
    parts = re.split(r"[\s:=\-]+", line(text).lower())
    words = [part.strip(_AROUND).removeprefix("0x") for part in parts]
    return list(dropwhile(lambda word: not re.fullmatch("[0-9a-f]+", word), words))


def account(text: str) -> str:
    """An account's address, 40 hex digits; of one in capitals and small letters a slip shows (EIP-55)."""
    digits = line(text).strip(_AROUND).removeprefix("0x").removeprefix("0X")
    if not re.fullmatch("[0-9a-fA-F]{40}", digits):
        raise ArgumentTypeError(f"{text!r} is no account: that is 0x and 40 hex digits: copy it whole")
    if has_slip(digits):
        raise ArgumentTypeError(f"{text!r} has a slip in it, by its capitals: copy the account anew")
    return digits.lower()


def has_slip(digits: str) -> bool:
    """Whether an account's digits are not written with the capitals that they ask for; in one letter case nobody can tell."""
    from consensus.ids import keccak256

    check = keccak256(digits.lower().encode()).hex()
    right = [one.upper() if at > "7" else one for one, at in zip(digits.lower(), check, strict=False)]
    return digits not in (digits.lower(), digits.upper(), "".join(right))


_GROUPED: Final = re.compile(r"(\d{1,3}(?:([ ',.’])\d{3})(?:\2\d{3})*)([.,]\d+)?")


def coins(text: str, digits: int = 18) -> int:
    """An amount of coins or of LUCID, as 0.05, in base units: 10¹⁸ of them are one, or as many as there are digits."""
    plain = line(text)
    if grouped := _GROUPED.fullmatch(plain):
        whole, by, part = grouped.groups("")
        if by in " '’" or whole.count(by) > 1 or (part and part[0] != by):  # no point can stand there
            plain = whole.replace(by, "") + part
        elif by == "," and not plain.startswith("0"):
            _number(plain)  # says both ways in which it can be read
    if not re.fullmatch(rf"\d{{1,12}}([.,]\d{{1,{digits}}})?", plain):
        raise ArgumentTypeError(
            f"{text!r} is no amount: write it as 0.05, with at most {digits} digits behind the point"
        )
    whole, _, part = plain.replace(",", ".").partition(".")
    return int(whole + part.ljust(digits, "0"))


def dollars(text: str, unit: str = "usdt") -> int:
    """An amount of USDT, or of TRX if that is the unit, as 12.50, in millionths; one that names something else is refused."""
    if (found := coins(line(text).lower().removesuffix(unit).strip() or text, 6)) == 0:
        raise ArgumentTypeError(f"{text!r} is nothing: name an amount above 0")
    return found


def dollars_or_all(text: str, unit: str = "usdt") -> int | None:
    """The same, or None for `all`."""
    return None if line(text).lower().removesuffix(unit).strip() == "all" else dollars(text, unit)


def withdrawn(text: str) -> tuple[str, int | None]:
    """The same with its coin, usdt unless the text names trx."""
    unit = "trx" if line(text).lower().endswith("trx") else "usdt"
    return unit, dollars_or_all(text, unit)


def file_name(text: str) -> str:
    """A file's name as a shell would have made it of what was pasted: without quotes or file://, ~ spelled out.

    A name that is there as it was typed is taken as it is.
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
    """A file that is there, else the beginning of a session's id, else a file's name."""
    name = file_name(text)
    if os.path.lexists(name):
        return os.path.join(".", name) if name == LAST else name
    found = session(text)
    return name if found == text else found


def offer_or_file(text: str) -> str:
    """The text of an offer as it is, or a file's name."""
    return text if line(text).lower().startswith("lucid-pair:") else file_name(text)


KINDS: Final[Mapping[object, Callable[[str], str]]] = {
    "FILE": file_name,
    "DIR": file_name,
    "BUNDLE": file_name,
    "SESSION": session,
    "SESSION|BUNDLE": session_or_file,
    "FILE|TEXT": offer_or_file,
    "NODE": key,
}
"""How an argument is read by what the help calls it, before its own type looks at it."""
