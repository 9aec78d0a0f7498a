"""Parses the visiting hours of a policy file. The result never includes a time that the text does not clearly name."""

import re
from collections.abc import Iterator
from typing import Final, NamedTuple

from consensus.time_units import DAY_MINUTES
from node.sharing.policies.policy import DAYS, EVERY_DAY, quote_pattern
from node.sharing.policies.policy_lists import PolicyValueError, split, texts
from pipeline.proofs.policy import Hours

_NOON: Final = 12 * 60
_NAMES: Final = ("mondays", "tuesdays", "wednesdays", "thursdays", "fridays", "saturdays", "sundays")
_GROUPS: Final = {"daily": EVERY_DAY, "everyday": EVERY_DAY, "weekday": 0b0011111, "weekend": 0b1100000}
_SYNONYMS: Final = (
    (r"\s*(?:[-\u2010-\u2015\u2212\uff0d~]+|\.\.|\b(?:to|until|till|through|thru)\b)\s*", "-"),
    (r"\b([ap])\.m\b\.?|(?<=\d)([ap])\.m\b\.?", r"\1\2m"),
    (r"\b(?:12\s*)?noon\b", "12pm"),
    (r"\b(?:12\s*)?midnight\b", "12am"),
    (r"\bevery day\b", "daily"),
    (r"\ball day\b", "00:00-24:00"),
    (r"\b(?:and|from)\b|[&+/]|(?<=[a-z])[:.]", " "),
    (r"\s*-\s*", "-"),
)
_TIME: Final = r"(\d{1,2})(?:[:.h]?(\d\d))?(?:\s*(am|pm)|h)?"
_TOKEN: Final = re.compile(rf"(?:{_TIME}-{_TIME}|([a-z]+)(?:-([a-z]+))?(?![a-z]))(?:\s+|$|(?<=[a-z])(?=\d))")


class _Span(NamedTuple):
    """A time range within a day, in minutes since midnight."""

    first: int
    end: int


def read_hours(value: object) -> tuple[Hours, ...]:
    """Read a list of hours. Times without days take the days before them on the same line."""
    rows = [row for text in texts(value) for row in text.strip().strip("[]").splitlines()]
    windows = {pair for row in rows for pair in _row(row)}
    if any(days for days, _ in windows) and (loose := sorted(span for days, span in windows if not days)):
        times = "-".join(f"{minute // 60:02}:{minute % 60:02}" for minute in loose[0])
        raise PolicyValueError(
            f"{times} names no days, but other entries do: write Mon-Fri {times}, or daily {times} for every day"
        )
    return tuple(Hours(*entry) for entry in sorted((days or EVERY_DAY, *span) for days, span in windows))


def _row(row: str) -> Iterator[tuple[int, _Span]]:
    """Yield each time range in a line with its days of the week, which are 0 if none are named."""
    days = 0
    waiting = ""
    for entry in split(row):
        tokens = _tokens(entry)
        shape = "".join("t" if isinstance(token, _Span) else "d" for token in tokens)
        if re.fullmatch("t+d+", shape):
            tokens.sort(key=lambda token: isinstance(token, _Span))
        elif not re.fullmatch("d+|t*(d+t+)*", shape):
            raise PolicyValueError(
                f"in {quote_pattern(entry)} it is unclear which times go with which days: add commas"
            )
        if waiting and "d" in shape:
            break
        follows_day = False
        for token in tokens:
            if isinstance(token, _Span):
                yield days, token
            else:
                days = token | (days if follows_day else 0)
            follows_day = not isinstance(token, _Span)
        waiting = entry if follows_day else ""
    if waiting:
        raise PolicyValueError(
            f"{quote_pattern(waiting)} has no times of its own: write {waiting} 08:00-12:00 or {waiting} 00:00-24:00, "
            "or join days that share times without commas, as Mon Wed 08:00-12:00"
        )


def _tokens(entry: str) -> list[int | _Span]:
    """Split an entry such as `Mon-Fri 08:00-18:00` into its sets of days and time ranges, in order."""
    text = " ".join(entry.lower().split())
    for pattern, replacement in _SYNONYMS:
        text = re.sub(pattern, replacement, text)
    text = text.strip()
    parts = list[int | _Span]()
    while text or not parts:
        token = _TOKEN.match(text)
        if token is None:
            raise PolicyValueError(f"{entry!r} is not a valid time range: write it like Mon-Fri 08:00-18:00")
        parts.append(_days(token[7], token[8]) if token[7] else _span(token, entry))
        text = text[token.end() :]
    return parts


def _days(first: str, last: str | None) -> int:
    if last is None and (group := _GROUPS.get(first.removesuffix("s"))):
        return group
    start = _day(first)
    end = _day(last or first)
    return sum(1 << (start + offset) % 7 for offset in range((end - start) % 7 + 1))


def _day(word: str) -> int:
    for number, name in enumerate(_NAMES):
        if len(word) >= 2 and name.startswith("wed" if word == "weds" else word):
            return number
    raise PolicyValueError(f"{word!r} is not a day: write {', '.join(DAYS)}; a time zone goes into `clock`")


def _span(token: re.Match[str], entry: str) -> _Span:
    has_half = bool(token[3] or token[6])
    starts, ends = (_minutes(*token.group(at, at + 1, at + 2), either_half=has_half) for at in (1, 4))
    spans = [_Span(first, end) for first in starts for end in ends if first < DAY_MINUTES and first != end]
    if not spans:
        raise PolicyValueError(f"{entry!r} is not a valid time range: a day goes from 00:00 to 24:00")
    # For "9-11pm", choose the shorter interpretation, which is contained in the longer one.
    span = min(spans, key=lambda span: (span.end - span.first) % DAY_MINUTES)
    if not has_half and not token[4].startswith("0") and 1 <= int(token[4]) <= 12:
        is_overnight = span.end < span.first < _NOON + 60 and int(token[1]) > 0
        is_before_dawn = not token[1].startswith("0") and int(token[1]) <= 5
        if is_overnight or is_before_dawn:
            raise PolicyValueError(
                f"{quote_pattern(entry)} could mean the day or the night: add am and pm, or write 24-hour times "
                "with two digits, as 09:00-17:00 or 01:00-05:00"
            )
    return span


def _minutes(hour: str, minute: str | None, half: str | None, *, either_half: bool) -> list[int]:
    """Return the minutes since midnight that a time can mean; none if it is invalid."""
    hours = int(hour)
    minutes = int(minute or 0)
    if minutes >= 60 or 60 * hours + minutes > DAY_MINUTES or (half and not 1 <= hours <= 12):
        return []
    morning = 60 * (hours % 12) + minutes
    if half:
        return [morning + _NOON * (half == "pm")]
    if either_half and 1 <= hours <= 12 and not hour.startswith("0"):
        return [morning, morning + _NOON]
    return [60 * hours + minutes]
