"""The wording of alerts on a desktop: plain sentences, local time, and the page that has the remedy."""

import re
import time
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime
from typing import Final

from consensus.time_units import HOUR_MS
from node.alerts import Alert, AlertCause, AlertState, Severity
from node.alerts.advice import advice_for
from node.text.ordinary_text import clean_line
from pipeline.clock import wall_ms

NOTIFICATIONS_MAX: Final = 3
"""How many stay open together. A server may drop any: GNOME 43 to 47 drop a program's oldest for its fourth."""
_UTC_TIME: Final = re.compile(r"\b(\d{4}-\d\d-\d\d \d\d:\d\d:\d\d) UTC\b")
_EXPLAINED_BY: Final = {
    "upkeep-overdue.backup": "backup.late",
    "upkeep-overdue.erase": "backup.deleted_copies",
    "upkeep.backup": "backup.failed",
}
"""The finding that says what an overdue or failed job means to the owner, by the job's activity."""


@dataclass(frozen=True, slots=True)
class Notification:
    """What the desktop shows."""

    title: str
    text: str
    page: str = ""
    """The page of the web UI that a click opens, if any."""
    severity: Severity = Severity.INFO
    is_data_at_risk: bool = False
    alert: str = field(default="", compare=False)
    """The name of the alert that it reports."""
    is_solved: bool = False
    """Whether it ends that alert's earlier notifications."""

    @property
    def stays(self) -> bool:
        """Whether it stays until the owner closes it."""
        return self.severity is not Severity.INFO

    @property
    def is_urgent(self) -> bool:
        """Whether it is shown even under Do Not Disturb."""
        return self.severity is Severity.CRITICAL

    @property
    def rank(self) -> tuple[bool, bool, bool, bool]:
        """A key that sorts the most important first."""
        return not self.is_urgent, not self.is_data_at_risk, not self.stays, not self.page


def notifications_for(alert: Alert) -> list[Notification]:
    """Return one notification for each cause of an alert, or else one with the alert's own message."""
    worded = [_explain(alert, cause) for cause in alert.causes] or [_quote(alert)]
    return [replace(each, alert=alert.alert, is_solved=alert.state is AlertState.RESOLVED) for each in worded]


def merge_unread(unread: Sequence[Notification], new: Sequence[Notification]) -> list[Notification]:
    """Return the notifications that still apply, the newest first. A problem and its end replace each other."""
    merged = list(unread)
    for each in new:
        current = (old for old in merged if old.alert != each.alert or old.is_solved == each.is_solved)
        merged = [each, *(old for old in current if old != each)]
    return merged


def most_important(unread: Sequence[Notification], new: Sequence[Notification]) -> list[Notification]:
    """Return the notifications to keep open. If there are too many, the last counts the rest and quotes a new one."""
    ranked = sorted(unread, key=lambda each: each.rank)
    if len(ranked) <= NOTIFICATIONS_MAX:
        return ranked
    kept, rest = ranked[: NOTIFICATIONS_MAX - 1], ranked[NOTIFICATIONS_MAX - 1 :]
    quoted = next((each for each in rest if each in new), rest[0])
    text = (
        f"{len(rest)} more alerts: open Lucid for details. Among them: {quoted.title if quoted.page else quoted.text}"
    )
    return [*kept, Notification("Lucid", text, "/", rest[0].severity)]


def _quote(alert: Alert) -> Notification:
    text = _UTC_TIME.sub(_as_local_time, clean_line(alert.says))
    if alert.since and wall_ms() - (noticed := alert.until or alert.since) > HOUR_MS:
        text += f" ({_local_time(noticed / 1000)})"
    return Notification("Lucid", text, severity=Severity.INFO if alert.state is AlertState.RESOLVED else alert.severity)


def _explain(alert: Alert, cause: AlertCause) -> Notification:
    advice = advice_for(_EXPLAINED_BY.get(cause.subject, cause.code))
    if alert.state is AlertState.RESOLVED:
        return Notification("Lucid: a problem is solved", f"This no longer applies: {advice.sentence}")
    destination = f" This concerns {clean_line(cause.destination)}." if cause.destination else ""
    return Notification(advice.sentence, advice.remedy + destination, advice.page, alert.severity, advice.at_risk)


def _as_local_time(match: re.Match[str]) -> str:
    try:
        return _local_time(datetime.fromisoformat(f"{match[1]}+00:00").timestamp())
    except ValueError:  # part of a name that only looks like a time
        return match[0]


def _local_time(seconds: float) -> str:
    return time.strftime("%-d %B %Y, %H:%M", time.localtime(seconds))
