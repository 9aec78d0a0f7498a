"""S3 credentials, read from a file in the formats that providers hand out and that other S3 clients use.

    two bare lines    the access key, the secret key, and optionally a session token as a third
    one line          ACCESS SECRET, ACCESS:SECRET (s3fs) or ACCESS,SECRET (rclone serve)
    NAME = VALUE      in any order: ~/.aws/credentials, rclone.conf, .s3cfg, shell exports, a console's "Name: value"
    CSV, JSON         as downloaded from the AWS or MinIO console, or printed by `aws iam` and `aws sts`

A secret may contain any character, so text is only taken for a name where the rest of the file shows that it is one.
Error messages never quote the file. No other source of credentials is consulted.
"""

import csv
import json
import re
from collections.abc import Iterable, Iterator, Sequence
from typing import Final, NamedTuple

from node.exits import UsageError
from node.files.input_files import read_input
from node.text import value_parsers

KEYS_FILE_BYTES_MAX: Final = 1 << 16
_NAMES: Final = {
    "access": r"access(?:key)?(?:id)?|(?:application)?keyid",
    "secret": r"secret(?:access)?(?:key)?|applicationkey",
    "token": r"(?:session|security|access)?token",
}
"""The names of each field, in lower case and without punctuation."""
_NAME_PREFIX: Final = r"(?:aws|s3|b2|r2|minio)?"
_ASSIGNMENT: Final = re.compile(r"(?i:export |setx? |\$env:)?\"?([\w][\w .-]*?)\s*[=:](\s*)(.*)")
_SECTION: Final = re.compile(r"\[\s*(?:profile\s+)?([^\]]+?)\s*\](?:\s+[#;].*)?")
_QUOTED: Final = re.compile(r"[\"'“„‘](.*?)[\"'”“’][,;]?(?:\s+[#;].*)?")
_FENCE: Final = re.compile(r"```\w*")
_HEADER_VALUE: Final = re.compile(r"[!-~]*")
_FORMAT_HINT: Final = "its first line is the access key, the second the secret key"


class BucketKeys(NamedTuple):
    """The credentials that sign requests; only temporary credentials have a session token."""

    access: str
    secret: str
    token: str = ""

    def __repr__(self) -> str:
        return f"BucketKeys({self.access!r}, …)"  # tracebacks end up in crash reports


def read_keys(file: str) -> BucketKeys:
    """Read the credentials in a file. Raises UsageError, UnavailableError."""
    try:
        keys = _parse(value_parsers.decode_text(read_input(file, KEYS_FILE_BYTES_MAX, "file of S3 keys")))
    except (ValueError, csv.Error) as error:
        raise UsageError(f"{file} contains no valid S3 credentials: {error}") from None
    if not keys.access or not keys.secret:
        raise UsageError(f"{file} contains no valid S3 credentials: {_FORMAT_HINT}")
    if not _HEADER_VALUE.fullmatch(keys.access + keys.token):
        raise UsageError(
            f"{file}: the access key or session token contains a space or a non-ASCII character; copy it again"
        )
    return keys


def _parse(text: str) -> BucketKeys:
    """Recognise the format and parse it. Raises ValueError, csv.Error."""
    lines = [line for line in map(value_parsers.line, text.splitlines()) if line and not _FENCE.fullmatch(line)]
    if lines and lines[0].startswith("{"):
        try:
            return _from_fields(_json_fields(json.loads("\n".join(lines))))
        except (json.JSONDecodeError, RecursionError):
            raise ValueError("it starts like JSON, but is not valid JSON") from None
    if (fields := _csv_fields(lines)) is not None:
        return _from_fields(fields)
    values = [line for line in lines if not line.startswith("#") and not _SECTION.fullmatch(line)]
    if _fields_named(values[:1]) or _fields_named(values) >= {"access", "secret"}:
        return _from_fields(_assignments(_profile(lines)))
    if len(values) == 1 and values[0] != lines[-1] and " " not in lines[-1] and len(_split(values[0])) == 1:
        values.append(lines[-1])  # a secret that looks like a comment or a section
    return _from_positions(values)


def _fields_named(lines: Iterable[str]) -> set[str]:
    return {field for name, _ in _assignments(lines) if (field := _field(name))}


def _field(name: str) -> str | None:
    """Return the field of BucketKeys that a name stands for, if any."""
    plain = re.sub(r"[\W_]", "", name).lower()
    return next((field for field, form in _NAMES.items() if re.fullmatch(f"{_NAME_PREFIX}(?:{form})", plain)), None)


def _from_fields(fields: Iterable[tuple[str, str]]) -> BucketKeys:
    values = dict[str, str]()
    others = list[str]()
    for name, value in fields:
        if (field := _field(name)) is None:
            others += [value] if re.fullmatch(r"(?i)key|pass(?:word)?", name) else []
        elif value and values.setdefault(field, value) != value:
            raise ValueError("it has several sets of credentials; keep only the one for this bucket")
    if "secret" not in values and len(others) == 1:
        values["secret"] = others[0]
    if not {"access", "secret"} <= values.keys():
        raise ValueError(f"the {'secret' if 'access' in values else 'access'} key is missing")
    return BucketKeys(**values)


def _json_fields(value: object) -> Iterator[tuple[str, str]]:
    if isinstance(value, dict):
        for name, inner in value.items():
            yield from [(name, inner.strip())] if isinstance(inner, str) else _json_fields(inner)


def _csv_fields(lines: Sequence[str]) -> list[tuple[str, str]] | None:
    """Return each cell with its column's name, or None if no row names the columns of both keys."""
    for delimiter in ",;\t":
        rows = [[value_parsers.line(cell) for cell in next(csv.reader([line], delimiter=delimiter))] for line in lines]
        for number, header in enumerate(rows):
            # The values of a one-line file may happen to be "access" and "secret".
            if {"access", "secret"} <= set(map(_field, header)) and (rows[number + 1 :] or " " in "".join(header)):
                data = [row for row in rows[number + 1 :] if row != header and not row[0].startswith("#")]
                return [pair for row in data for pair in zip(header, row, strict=False)]
    return None


def _assignments(lines: Iterable[str]) -> Iterator[tuple[str, str]]:
    for line in lines:
        if match := _ASSIGNMENT.fullmatch(line):
            value = match[3]
            if re.match(r'(?i)setx? "', line):  # cmd.exe quotes the name together with the value
                value = value.removesuffix('"')
            quoted = _QUOTED.fullmatch(value)
            yield match[1], quoted[1] if quoted else re.sub(r"\s+[#;].*", "", value)


def _profile(lines: Iterable[str]) -> list[str]:
    """Return the lines of the only section that has credentials, or else those of [default]."""
    sections: dict[str, list[str]] = {"": []}
    current = sections[""]
    for line in lines:
        if match := _SECTION.fullmatch(line):
            current = sections.setdefault(match[1], [])
        else:
            current.append(line)
    usable = {name: body for name, body in sections.items() if _fields_named(body)}
    if len(usable) > 1 and "default" not in usable:
        raise ValueError("it has several profiles and none is [default]; keep only the one for this bucket")
    return usable.get("default") or next(iter(usable.values()))


def _from_positions(values: Sequence[str]) -> BucketKeys:
    """Parse a file in which the order of the values says what they are."""
    if len(values) == 1:
        values = _split(values[0])
    elif len(values) == 2 and len(named := list(_assignments(values))) == 2:
        # An access key has no = or :, so both lines start with names, if not with ones that we know.
        values = [value for _, value in sorted(named, key=lambda pair: _is_secret_name(pair[0]))]
        return BucketKeys(*values)
    if len(values) not in {2, 3} or _ASSIGNMENT.fullmatch(values[0]):
        raise ValueError(_FORMAT_HINT)
    return BucketKeys(*map(_bare_value, values))


def _split(line: str) -> list[str]:
    return re.split(r"\s*[:,;]\s*|\s+", line, maxsplit=1)


def _is_secret_name(name: str) -> bool:
    return _field(name) == "secret" or "pass" in name.lower()


def _bare_value(line: str) -> str:
    """Remove quotes, and a name that cannot be the start of a secret: "secret_key=x" has one, "secret:x" has none."""
    if (match := _ASSIGNMENT.fullmatch(line)) and _field(match[1]) and (match[2] or "key" in match[1].lower()):
        return next(_assignments([line]))[1]
    return quoted[1] if (quoted := _QUOTED.fullmatch(line)) else line
