"""Split the lists of a policy file into entries, and read the entries that are name patterns.

A pattern that matches nothing protects nothing. So a spelling with one meaning is normalised, a spelling with two is
refused, and a valid pattern that probably misses its target gets a warning.
"""

import re
from collections.abc import Callable, Iterator
from typing import Final

from consensus.errors import LucidError
from node.sharing.policies.policy import quote_pattern
from node.text.value_parsers import line

Warn = Callable[[str], None]
PATTERN_CHARACTERS: Final = 200
"""The length that the signed record allows for one pattern."""
_QUOTES: Final = "\"'`“”„‘’«» "
_SEPARATOR: Final = re.compile(r"""[,;，；、\t]|["”»]\s+["“„«]|'\s+'""")
_ALTERNATIVES: Final = re.compile(r"(?<![^\s,;|{}])([^\s,;|{}]*)\{([^{}]*)\}([^\s,;|{}]*)")
_EVERYTHING: Final = {"all", "any", "anything", "everything"}


class PolicyValueError(LucidError, ValueError):
    """A value in a policy file is invalid or ambiguous."""


def texts(value: object) -> Iterator[str]:
    """Yield a string, or each string of a possibly nested array."""
    if isinstance(value, dict | bool):
        raise PolicyValueError("write a string or a list of strings")
    if isinstance(value, list):
        for element in value:
            yield from texts(element)
    elif pasted := re.fullmatch(r"""\s*\[(\s*["'“„”].*)\]\s*""", str(value), re.DOTALL):
        yield pasted[1]
    else:
        yield str(value)


def split(text: str) -> list[str]:
    """Split a text at commas, semicolons and line breaks."""
    parts = [part for row in text.splitlines() for part in _SEPARATOR.split(row)]
    return [entry for part in parts if (entry := line(part).strip(_QUOTES))]


def entries(value: object) -> list[str]:
    """Return the entries of a list whose entries never contain separators or brackets."""
    return [entry for text in texts(value) for entry in split(text.strip().strip("[]"))]


def file_patterns(value: object, warn: Warn) -> tuple[str, ...]:
    """Read patterns for file names; `.exe` means `*.exe`."""
    items = list[str]()
    for text in texts(value):
        parts = split(_ALTERNATIVES.sub(_expand_braces, text).replace("|", ","))
        if isinstance(value, list) and len(parts) > 1 and not all(re.search(r"[.*]", part) for part in parts):
            raise PolicyValueError(
                f"{quote_pattern(text)} could be one name or several: give each its own quotes, "
                "and write ? for a comma or semicolon in a name"
            )
        items += [_file_pattern(part, warn) for part in parts]
    if "*" in items and len(set(items)) > 1:
        warn('"*" matches every file, so the other patterns have no effect')
    return tuple(sorted(set(items)))


def _expand_braces(match: re.Match[str]) -> str:
    """Expand `*.{exe,bat}` as a shell does."""
    alternatives = split(match[2])
    return ",".join(f"{match[1]}{word}{match[3]}" for word in alternatives) if len(alternatives) > 1 else match[0]


def _file_pattern(entry: str, warn: Warn) -> str:
    _check_pattern(entry)
    name = quote_pattern(entry)
    if re.search(r"[/\\]", entry):
        raise PolicyValueError(
            f"{name} can never match: write a file name such as *.png, without directories or slashes"
        )
    if re.search(r'[<>:"“”„{}]|\.$', entry):
        raise PolicyValueError(f'{name} can never match: remove any final dot, and write ? for < > : " {{ }}')
    if re.search(r"\s[*.#]|(\*|\.\w{1,5})\s", entry):
        raise PolicyValueError(
            f"{name} could be one pattern or several: separate patterns with commas, or write ? for a space in a name"
        )
    if re.fullmatch(r"\w{1,4}", entry):
        raise PolicyValueError(f"{name} could be an extension or a name: write *.{entry} or {entry}*")
    if re.match(r"\.\w", entry):
        return _within_length(f"*{entry}")
    if entry.startswith((".", "-")):
        warn(f"{name} matches nothing: a name loses its leading dots and dashes when the file is transferred")
    elif entry == "*.*":
        warn(f"{name} does not match names without a dot: write * for all files")
    elif not re.search(r"[*?.]", entry):
        warn(
            f"{name} matches only a file with exactly this name and no extension: "
            f"did you mean {quote_pattern(f'*{entry}*')}?"
        )
    elif re.search(r"\.\w+[.+&(]\*|[()]$", entry) or (" " in entry and not _is_enclosed(entry)):
        warn(f"{name} is read as one pattern: if you meant several, separate them with commas")
    return entry


def window_patterns(value: object, warn: Warn) -> tuple[str, ...]:
    """Read patterns for the windows to cover, by class or title."""
    items = list[str]()
    for text in texts(value):
        parts = split(text)
        items += [_window_pattern(part, warn, "class or whole title") for part in parts]
        for row in text.splitlines():
            whole = line(row).strip(_QUOTES)
            is_title = isinstance(value, list) or re.fullmatch(r"\*[^*]+\*", whole)
            if is_title and len(split(row)) > 1:
                # Titles can contain commas. Covering both readings hides what was meant in either case.
                items.append(_within_length(whole))
                warn(
                    f"{quote_pattern(whole)} could be one title or a list, so both are covered: "
                    "write ? for a comma in a title"
                )
    return tuple(sorted(set(items)))


def class_patterns(value: object, warn: Warn) -> tuple[str, ...]:
    """Read patterns for the only applications that are shown, by window class."""
    patterns = {_window_pattern(part, warn, "class") for text in texts(value) for part in split(text)}
    if any(not pattern.strip("*") for pattern in patterns):
        warn('"*" matches every application, so this setting hides none')
    return tuple(sorted(patterns))


def _window_pattern(entry: str, warn: Warn, compared: str) -> str:
    _check_pattern(entry)
    name = quote_pattern(entry)
    if re.search(r"\*\s+\*|\S\|\S", entry):
        raise PolicyValueError(
            f"{name} could be one pattern or several: separate patterns with commas, "
            "or write ? for a space or | in a name"
        )
    if re.search(r"^[/~]|://|^www\.|\.(exe|app|desktop|com|org|net)$", entry, re.IGNORECASE):
        warn(f"{name} looks like a file or an address, but is compared with a window's {compared}: `xprop` shows it")
    elif re.search(r"[\s/+&:=]", entry) and not _is_enclosed(entry):
        warn(
            f"{name} is read as one pattern and must match a window's {compared}: "
            "separate several with commas, or put * on both sides to match a part"
        )
    return entry


def _is_enclosed(entry: str) -> bool:
    return re.fullmatch(r"\*[^*]+\*", entry) is not None


def _check_pattern(entry: str) -> None:
    """Refuse syntax of other pattern languages, which would silently match something else."""
    name = quote_pattern(_within_length(entry))
    if "[" in entry or "]" in entry:
        raise PolicyValueError(
            f"{name} has brackets, which could be literal or a choice of characters: write ? for each literal "
            "bracket, or list each choice as its own pattern"
        )
    if re.search(r"^\^|^\.[*+].|\$$|\\[.dwsnt]", entry):
        raise PolicyValueError(f"{name} looks like a regular expression: write * for any text and ? for one character")
    if re.search(r"^!|^[-•]\s|(^|\s)#(\s|$)", entry):
        raise PolicyValueError(
            f"{name} has a negation, bullet or comment, which a list cannot contain: remove it, or write ? for the sign"
        )
    if entry.lower() in _EVERYTHING:
        raise PolicyValueError(f"{name} would match only that name: write * to match everything")


def _within_length(pattern: str) -> str:
    if len(pattern) > PATTERN_CHARACTERS:
        raise PolicyValueError(f"a pattern can have {PATTERN_CHARACTERS} characters: shorten it with *")
    return pattern
