"""Evaluates a signed policy during a session, and describes it for the owner, guests and auditors."""

import json
import re
from collections.abc import Iterator
from datetime import UTC, datetime
from fnmatch import fnmatchcase
from typing import Final
from zoneinfo import ZoneInfo

from consensus.errors import LucidError
from consensus.ids import Millis, NodeId
from node.text.console import clock, size
from pipeline.proofs.policy import Hours, Policy
from pipeline.proofs.rights import RIGHT_NAMES

DAYS: Final = ("Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun")
EVERY_DAY: Final = 0b1111111
_MISLEADING: Final = re.compile("[\u201c-\u201f\u202a-\u202e\u2066-\u2069]")
"""Characters that look like the end of a quotation, or reorder the text around them."""

UNRESTRICTED: Final = Policy(
    rights=RIGHT_NAMES,
    begin=(),
    files=(),
    no_files=(),
    file_bytes=0,
    guests=(),
    hours=(),
    clock="UTC",
    visit_s=0,
    covered=(),
    applications=(),
    ends=False,
    zones=(),
)
"""The default without a policy: nothing is forbidden, and nothing is allowed until the owner grants it."""


class PolicyViolationError(LucidError):
    """The session's policy forbids an action. The message is shown to the owner."""


def matches_any(name: str, patterns: tuple[str, ...]) -> bool:
    """Return whether a name matches one of the patterns, ignoring case. * and ? are wildcards."""
    return any(fnmatchcase(name.casefold(), pattern.casefold()) for pattern in patterns)


def file_refusal(policy: Policy, name: str, length: int) -> str:
    """Return why a file may not be transferred, or an empty string if it may."""
    bare = name.replace("\\", "/").rpartition("/")[2].strip(" .")  # Windows treats "a.exe. " as "a.exe"
    if matches_any(bare, policy.no_files) or (policy.files and not matches_any(bare, policy.files)):
        return f"the policy of this desktop does not allow a file named {bare}"
    if policy.file_bytes and length > policy.file_bytes:
        return f"{bare} is {size(length)}, but the policy of this desktop limits files to {size(policy.file_bytes)}"
    return ""


def is_open(policy: Policy, now: Millis) -> bool:
    """Return whether `now` is within the hours in which the policy admits guests."""
    if not policy.hours:
        return True
    at = datetime.fromtimestamp(now / 1000, ZoneInfo(policy.clock) if policy.clock != "UTC" else UTC)
    minute = 60 * at.hour + at.minute
    today = at.weekday()
    return any(_is_within(hour, today, minute) for hour in policy.hours)


def guest_refusal(policy: Policy, node: NodeId, came: Millis, now: Millis) -> str:
    """Return why a guest who first connected at `came` is not allowed now, or an empty string."""
    if policy.guests and node not in policy.guests:
        return f"the policy of this desktop admits only listed nodes, and your node {node.hex()} is not listed"
    if not is_open(policy, now):
        return f"this desktop admits guests only {'; '.join(map(hours_text, policy.hours))} ({policy.clock})"
    if policy.visit_s and now - came >= 1000 * policy.visit_s:
        return f"a visit to this desktop ends after {clock(policy.visit_s)}"
    return ""


def focused_classes(trail: bytes) -> Iterator[str]:
    """Yield the class of each window that got the focus, according to lines of the audit trail."""
    for event in map(json.loads, trail.splitlines()):
        if event["k"] == "focus" and event["class"]:
            yield event["class"]


def _is_within(hours: Hours, today: int, minute: int) -> bool:
    begins = hours.days >> today & 1
    began = hours.days >> (today - 1) % 7 & 1
    if hours.first < hours.end:
        return bool(begins) and hours.first <= minute < hours.end
    return bool(begins and minute >= hours.first) or bool(began and minute < hours.end)


def describe_policy(policy: Policy) -> Iterator[str]:
    """Describe a policy as sentences. Each is a single line, whatever names the owner chose."""
    return (" ".join(sentence.split()) for sentence in _sentences(policy))


def _sentences(policy: Policy) -> Iterator[str]:
    never = [right for right in RIGHT_NAMES if right not in policy.rights]
    yield f"Guests can be allowed: {', '.join(policy.rights) or 'nothing (view only)'}."
    if never:
        yield f"Never allowed: {', '.join(never)}."
    yield (
        f"Granted by the policy itself: {', '.join(policy.begin) or 'nothing'}. "
        "The owner can change rights within its limits, even before a guest joins."
    )
    if policy.files or policy.no_files or policy.file_bytes:
        rules = [f"only {_quote_all(policy.files)}"] * bool(policy.files)
        rules += [f"never {_quote_all(policy.no_files)}"] * bool(policy.no_files)
        rules += [f"at most {size(policy.file_bytes)}"] * bool(policy.file_bytes)
        yield f"File transfers: {'; '.join(rules)}."
    if policy.guests:
        yield f"Only these nodes may connect: {', '.join(guest.hex() for guest in policy.guests)}."
    if policy.hours:
        yield f"Guests may connect {'; '.join(map(hours_text, policy.hours))} ({policy.clock})."
    if policy.visit_s:
        yield f"A visit ends after {clock(policy.visit_s)}."
    if policy.covered:
        yield f"Windows that are covered with stripes: {_quote_all(policy.covered)}."
    if policy.applications:
        others = "; the session ends when another one comes to the front" if policy.ends else ""
        yield f"Only these applications are visible: {_quote_all(policy.applications)}{others}."
    if policy.zones:
        zones = "; ".join([f"{zone.width}×{zone.height} from {zone.x}, {zone.y}" for zone in policy.zones])
        yield f"Areas of the screen that are covered: {zones}."


def quote_pattern(pattern: str) -> str:
    """Quote a pattern so that nothing in it can be mistaken for the boundary between two entries."""
    return _MISLEADING.sub(lambda match: f"\\u{ord(match[0]):04x}", json.dumps(pattern, ensure_ascii=False))


def _quote_all(patterns: tuple[str, ...]) -> str:
    return ", ".join(map(quote_pattern, patterns))


def hours_text(hours: Hours) -> str:
    """Format one time window in which a policy admits guests, always with its days of the week."""
    days = [day for bit, day in enumerate(DAYS) if hours.days >> bit & 1]
    overnight = " the next day" if 0 < hours.end <= hours.first else ""
    return f"{'every day' if len(days) == 7 else ' '.join(days)} {_minute(hours.first)}–{_minute(hours.end)}{overnight}"


def _minute(minute: int) -> str:
    return f"{minute // 60:02}:{minute % 60:02}"
