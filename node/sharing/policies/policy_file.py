"""Parses a policy file, and reports every error and warning with its line number."""

import re
from collections.abc import Callable, Container, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any, Final, NamedTuple
from zoneinfo import ZoneInfo

from consensus.ids import NodeId
from consensus.records import pack
from node.exits import UsageError
from node.files.failures import reporting_failure
from node.files.input_files import read_input
from node.files.state_file import OnDamage, StateFile
from node.sharing.policies.policy import UNRESTRICTED, hours_text, quote_pattern
from node.sharing.policies.policy_hours import read_hours
from node.sharing.policies.policy_lists import (
    PolicyValueError,
    Warn,
    class_patterns,
    entries,
    file_patterns,
    window_patterns,
)
from node.text.console import clock, size
from node.text.value_parsers import SCREEN_MAX, InvalidValueError, decode_text, duration, key, line, settings
from node.text.value_parsers import size as bytes_of
from pipeline import durable
from pipeline.proofs.policy import BYTES_MAX, ENTRIES_MAX, Hours, Policy, Zone
from pipeline.proofs.rights import RIGHT_NAMES

TEXT_BYTES_MAX: Final = 1 << 17
FIRST_LINE: Final = "# Start of the policy."
LAST_LINE: Final = "# End of the policy."
"""These enclose a policy that the web UI saves. Without them, a truncated one would be valid and allow more."""
_UNENCLOSED_START: Final = "# A policy for a shared desktop. Use it with `lucid-node share --policy FILE`; "
"""The start of a policy that the web UI saved up to 0.4.0."""
_CUT_LINE: Final = re.compile(r"""\[\w*\]?|\w+ ?(= ?("([^"\\]|\\.)*\\?|\[[^\]]*)?)?""")
_ZONE: Final = re.compile(r"(\d{1,5})\s*[x×*]\s*(\d{1,5})\s*\+\s*(\d{1,5})\s*\+\s*(\d{1,5})(?:\s+|$)")
_OPEN_WHEN_EMPTY: Final = {
    # In the signed record an empty list means "no restriction", the opposite of how it reads.
    "files": 'remove the line to allow all files, or write deny = "*" to allow none',
    "hours": "remove the line to admit guests at all times, or name the hours",
    "guests": "remove the line to admit anyone you invite, or name the nodes",
    "applications": "remove the line to show all applications, or name those to show",
}


class PolicyFault(NamedTuple):
    """One mistake in a policy file."""

    where: str
    """The prefix that names its line, if that is known."""
    setting: str
    """The setting whose value is wrong, or empty."""
    error: Exception

    def __str__(self) -> str:
        return f"{self.setting}: {self.error}" if self.setting else str(self.error)


class InvalidPolicyError(UsageError):
    """A policy file has mistakes."""

    def __init__(self, name: str, faults: Sequence[PolicyFault]) -> None:
        super().__init__(f"{name}: " + "; ".join(f"{fault.where}{fault}" for fault in faults))
        self.faults = faults


def _ignore(_warning: str) -> None:
    """Discard a warning about a policy file, for callers that do not report them."""


def read_policy(name: str, warn: Warn = _ignore) -> Policy:
    """Read a policy file, passing each suspicious entry to `warn`. Raises UsageError with every error and its line."""
    return parse_policy(read_input(name, TEXT_BYTES_MAX, "policy"), name, warn)


def parse_policy(data: bytes, name: str, warn: Warn = _ignore) -> Policy:
    """Parse the content of a policy file, like `read_policy`."""
    try:
        text = decode_text(data)
        table = settings(text)
    except (ValueError, InvalidValueError) as error:
        raise UsageError(f"{name}: {error}") from error
    if _is_truncated(text):
        raise UsageError(f"{name}: the policy is incomplete: restore its end, including the line “{LAST_LINE}”")
    values = dict[str, Any]()
    wrong = list[PolicyFault]()
    for heading, of in table.items():
        section = _plain(heading)
        if section not in _SECTIONS or not isinstance(of, dict):
            where, _ = _line(text, heading)
            known = ", ".join(f"[{section}]" for section in _SECTIONS)
            wrong.append(PolicyFault(where, "", UsageError(f"{heading} is not a section; the sections are {known}")))
            continue
        for word, value in of.items():
            where, row = _line(text, word, heading)
            setting = _SECTIONS[section].get(_plain(word))
            if setting is None:
                message = f"{word} is not a setting of [{section}], which has {', '.join(_SECTIONS[section])}"
                wrong.append(PolicyFault(where, "", UsageError(message)))
            elif setting[0] in values:
                wrong.append(PolicyFault(where, "", UsageError(f"{word} is set twice: remove one of the two")))
            else:
                warnings = list[str]()
                try:
                    values[setting[0]] = _validate(
                        setting[0], value, setting[1](_strip_brackets(value, row), warnings.append)
                    )
                except (InvalidValueError, PolicyValueError) as error:
                    wrong.append(PolicyFault(where, word, error))
                if setting[0] in {"covered", "no_files"} and re.match(r"[^\"'“„”#]*#\S", row):
                    warnings.append("everything after # is a comment: put the value in quotes if # is part of a name")
                for warning in warnings:
                    warn(f"{where}{word}: {warning}")
    policy = replace(UNRESTRICTED, **values)
    if wrong := wrong or [*_contradictions(policy, values, text)]:
        raise InvalidPolicyError(name, wrong)
    if "clock" in values and "hours" not in values:
        warn(f"{_line(text, 'clock', 'visits')[0]}clock: without `hours` guests may connect at all times")
    if len(pack(policy)) > BYTES_MAX:
        raise UsageError(f"{name}: the policy is too large for a session: shorten its lists")
    return policy


def _is_truncated(text: str) -> bool:
    if not text or LAST_LINE in text:
        return False
    if _UNENCLOSED_START.startswith(text[: len(_UNENCLOSED_START)]):
        return "=" not in text or _CUT_LINE.fullmatch(text.rpartition("\n")[2]) is not None
    return FIRST_LINE.startswith(text[: len(FIRST_LINE)])


def _parse_saved(data: bytes) -> Policy:
    if not data:
        raise ValueError("the file is empty")
    return parse_policy(data, "")


SAVED_POLICY: Final = StateFile(
    "policies/*.policy",
    _parse_saved,
    OnDamage.IGNORE,
    "no desktop can be shared under this policy",
    "correct it, or run `rm {file}` and create the policy again",
)
"""A policy that the web UI has saved. `read_policy` refuses a damaged one, and names its wrong lines."""


def enclose_saved_policies(folder: Path) -> None:
    """Add the first and last line to the intact policies of earlier releases, so that any truncation shows."""
    with reporting_failure(folder.parent, "policies", "the saved policies cannot be protected against truncation"):
        for file in folder.glob("*.policy"):
            if SAVED_POLICY.read(file) and (data := file.read_bytes()).startswith(_UNENCLOSED_START.encode()):
                durable.replace(file, b"\n".join([FIRST_LINE.encode(), data.rstrip(), LAST_LINE.encode(), b""]))


def narrow_policy(policy: Policy, name: str, nodes: Iterable[NodeId], visit_lasts: float | None) -> Policy:
    """Restrict the policy of the file `name` to these guests and this visit time, if given. Raises UsageError."""
    guests = tuple(sorted({*nodes}))
    if len(guests) > ENTRIES_MAX:
        raise UsageError(f"--for names {len(guests)} nodes, and the limit is {ENTRIES_MAX}: name fewer")
    if policy.guests and (others := [guest.hex() for guest in guests if guest not in policy.guests]):
        raise UsageError(
            f"the policy {name} does not admit {', '.join(others)}: add them to the policy, or remove --for"
        )
    seconds = policy.visit_s if visit_lasts is None else round(visit_lasts)
    if visit_lasts is not None and not seconds:  # zero would be signed as "no limit"
        raise UsageError("--visit-lasts is less than a second: give a longer time, such as 30m")
    if 0 < policy.visit_s < seconds:
        raise UsageError(
            f"the policy {name} ends a visit after {clock(policy.visit_s)}: shorten --visit-lasts, or leave it out"
        )
    return replace(policy, guests=guests or policy.guests, visit_s=seconds)


def parsed_entries(policy: Policy) -> dict[str, list[str]]:
    """Return the entries of each setting that has any, by `section.setting`."""
    values = {
        "rights.may": [*policy.rights],
        "rights.begin": [*policy.begin],
        "files.allow": [*policy.files],
        "files.deny": [*policy.no_files],
        "files.largest": [size(policy.file_bytes)] if policy.file_bytes else [],
        "visits.guests": [node.hex() for node in policy.guests],
        "visits.hours": [hours_text(hours) for hours in policy.hours],
        "visits.clock": [policy.clock] if policy.hours else [],
        "visits.longest": [clock(policy.visit_s)] if policy.visit_s else [],
        "screen.cover": [*policy.covered],
        "screen.zones": [f"{zone.width}x{zone.height}+{zone.x}+{zone.y}" for zone in policy.zones],
        "screen.applications": [*policy.applications],
        "screen.others": ["end" if policy.ends else "cover"] if policy.applications else [],
    }
    return {setting: values for setting, values in values.items() if values}


def _contradictions(policy: Policy, given: Container[str], text: str) -> Iterator[PolicyFault]:
    if beyond := [right for right in policy.begin if right not in policy.rights]:
        where, _ = _line(text, "begin", "rights")
        yield PolicyFault(where, "begin", UsageError(f"{', '.join(beyond)} is not among the rights that `may` names"))
    if "ends" in given and "applications" not in given:
        where, _ = _line(text, "others", "screen")
        yield PolicyFault(where, "others", UsageError("this requires `applications`: name the applications to show"))


def _strip_brackets(value: object, row: str) -> object:
    """Remove the brackets of a list in a file that is not TOML, where every value is a string."""
    is_list = isinstance(value, str) and re.match(r"[^=:]*[=:]\s*\[", row)
    return str(value)[1:].removesuffix("]") if is_list else value


def _validate(field: str, written: object, value: object) -> object:
    if isinstance(value, tuple) and len(value) > ENTRIES_MAX:
        raise PolicyValueError(f"it has {len(value)} entries, and the limit is {ENTRIES_MAX}: use several policies")
    is_documented = field == "guests" and written == ""
    if value == () and field in _OPEN_WHEN_EMPTY and not is_documented:
        raise PolicyValueError(f"an empty list could mean all or none: {_OPEN_WHEN_EMPTY[field]}")
    return value


def _plain(word: str) -> str:
    return line(word).lower().replace("-", "_").replace(" ", "_")


def _line(text: str, word: str, heading: str = "") -> tuple[str, str]:
    """Locate a setting in a section of the policy file. Return a prefix for messages, and the line."""
    inside = not heading
    for number, row in enumerate(text.splitlines(), 1):
        section = re.match(r"\s*\[\s*(.+?)\s*\]", row)
        inside = inside if section is None or not heading else _plain(section[1]) == _plain(heading)
        if inside and re.match(rf"[^\w#;]*{re.escape(word)}\b", line(row), 0 if heading else re.IGNORECASE):
            return f"line {number}: ", row
    return "", ""


# ------------------------------------------------------------------ values


def _one(value: object) -> str:
    if isinstance(value, dict | list | bool):
        raise PolicyValueError("this setting cannot be a list, a table or a boolean: write a single value")
    return line(str(value))


def _rights(value: object, _warn: Warn) -> tuple[str, ...]:
    named = [word for entry in entries(value) for word in re.split(r"\s*[+&|]\s*|\s+", entry.lower()) if word != "and"]
    if named in (["none"], ["nothing"]):
        return ()
    if named == ["all"]:
        return RIGHT_NAMES
    if wrong := [word for word in named if word not in RIGHT_NAMES]:
        raise PolicyValueError(f"unknown right {', '.join(wrong)}; the rights are {', '.join(RIGHT_NAMES)}")
    return tuple(right for right in RIGHT_NAMES if right in named)


def _largest(value: object, warn: Warn) -> int:
    text = _one(value)
    if len(text) > 30 or not 0 < (count := bytes_of(text)) < 1 << 63:
        raise PolicyValueError(
            f"{quote_pattern(text)} is not a usable limit: remove the line for no limit, "
            'or write deny = "*" to allow no files'
        )
    if text.isdecimal() and count < 1000:
        warn(f"{text} has no unit and means {count} bytes: did you mean {text} MB?")
    return count


def _guests(value: object, _warn: Warn) -> tuple[NodeId, ...]:
    ids = [part for entry in entries(value) for part in re.split(r"(?<=[0-9a-fA-F]{64})\s+", entry)]
    return tuple(sorted({NodeId(bytes.fromhex(key(part))) for part in ids}))


def _hours(value: object, warn: Warn) -> tuple[Hours, ...]:
    windows = read_hours(value)
    for hours in windows:
        if 0 < hours.end < hours.first < 17 * 60:
            warn(f"{hours_text(hours)} lasts through the night: for an afternoon, write the end as 17:00 or 5pm")
    return windows


def _longest(value: object, warn: Warn) -> int:
    text = _one(value)
    if not (seconds := round(duration(text))):
        raise PolicyValueError(f"{quote_pattern(text)} is less than a second: write a longer time, such as 30 min")
    if re.fullmatch(r"\d+:\d+", text) or (re.fullmatch(r"[\d.]+", text) and seconds <= 120):
        warn(f"{text} has no unit and means {seconds} seconds: write it as 90 min or 2h")
    return seconds


def _clock(value: object, warn: Warn) -> str:
    name = _one(value)
    if re.fullmatch(r"Etc/GMT[+-][1-9]\d?", name):
        warn(f"{name} has the opposite sign of the usual UTC offset: name a city, such as Europe/Berlin")
    with suppress(KeyError, ValueError, OSError):  # an invalid name, or one unknown to this machine
        return "UTC" if name.upper() == "UTC" else ZoneInfo(name).key
    raise PolicyValueError(
        f"{value!r} is not a time zone known to this machine: write a name such as Europe/Berlin, or UTC"
    )


def _zones(value: object, warn: Warn) -> tuple[Zone, ...]:
    boxes = set[tuple[int, int, int, int]]()
    for entry in entries(value):
        zones = [tuple(map(int, numbers)) for numbers in _ZONE.findall(entry.lower())]
        if _ZONE.sub("", entry.lower()) or not all(width * height for width, height, _, _ in zones):
            raise PolicyValueError(f"{entry!r} is not a screen area: write WIDTHxHEIGHT+X+Y, such as 300x40+0+0")
        if any(max(x, y) >= SCREEN_MAX for _, _, x, y in zones):
            warn(f"{quote_pattern(entry)} starts outside most screens, where it covers nothing: check X and Y")
        boxes |= {(x, y, width, height) for width, height, x, y in zones}
    return tuple(Zone(*numbers) for numbers in sorted(boxes))


def _others(value: object, _warn: Warn) -> bool:
    word = _one(value).lower()
    if word not in {"cover", "end"}:
        raise PolicyValueError(
            f"{value!r} is neither cover nor end: write cover to hide other applications, or end to end the session"
        )
    return word == "end"


_SECTIONS: Final[Mapping[str, Mapping[str, tuple[str, Callable[[object, Warn], Any]]]]] = {
    # For each section and setting: the field in Policy, and its parser.
    "rights": {"may": ("rights", _rights), "begin": ("begin", _rights)},
    "files": {
        "allow": ("files", file_patterns),
        "deny": ("no_files", file_patterns),
        "largest": ("file_bytes", _largest),
    },
    "visits": {
        "guests": ("guests", _guests),
        "hours": ("hours", _hours),
        "clock": ("clock", _clock),
        "longest": ("visit_s", _longest),
    },
    "screen": {
        "cover": ("covered", window_patterns),
        "zones": ("zones", _zones),
        "applications": ("applications", class_patterns),
        "others": ("ends", _others),
    },
}
