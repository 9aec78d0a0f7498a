"""Formats the weekly report, which mentions only things that happened. Pure."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Final

from node.alerts import Alert, AlertState
from node.alerts.anomalies import PastSession
from node.alerts.rules import RULES
from node.text.console import format_count, size, span

WANTED_MAX: Final = 3
WEEKLY: Final = "WeeklyReport"
"""The name of the alert that carries the report."""


@dataclass(frozen=True, slots=True)
class NodeWeek:
    """A node's activity over a period of days."""

    since: int
    until: int
    """The end of the period, in Unix ms."""
    sessions: Sequence[PastSession]
    """The sessions that started and ended in the period."""
    session_bytes: int
    protection: str
    """How these sessions are protected, in the words of `status`; empty if all are deleted."""
    held_bytes: int
    offered_bytes: int
    """The disk space offered for other members' replicas; `held_bytes` is the part now in use."""
    blocks: int
    lucid: int
    """The LUCID earned by publishing the blocks."""
    alerts: Sequence[Alert]
    wanted: Sequence[str]
    """The current problems, most severe first."""


def report(week: NodeWeek) -> str:
    """Return the text of the weekly activity report, or an empty string if nothing happened."""
    return "\n".join(report_lines(week))


def report_lines(week: NodeWeek) -> list[str]:
    """Return the lines of the report; none if nothing happened."""
    did = [*_describe_sessions(week), *_describe_storage(week), *_describe_alerts(week)]
    if not did and not week.wanted:
        return []
    more = [] if not week.wanted else ["", "What to do next:", *[f"- {advice}." for advice in week.wanted[:WANTED_MAX]]]
    if len(week.wanted) > WANTED_MAX:
        more.append(f"- {len(week.wanted) - WANTED_MAX} more: run `lucid-node doctor` to list them.")
    return [f"Your node from {_day(week.since)} to {_day(week.until)}", "", *did, *more]


def _describe_sessions(week: NodeWeek) -> Iterator[str]:
    if not week.sessions:
        return
    count = len(week.sessions)
    lengths = sum(session.length_ms for session in week.sessions)
    whole = (
        f"You recorded {format_count(count, 'session')}, {span(lengths)}{' in total' if count > 1 else ''}, "
        f"{size(week.session_bytes)}."
    )
    yield f"{whole} Protection: {week.protection}." if week.protection else whole
    if cut := sum(not session.complete for session in week.sessions):
        yield f"{format_count(cut, 'recording')} ended unexpectedly; everything recorded until then is kept."


def _describe_storage(week: NodeWeek) -> Iterator[str]:
    if week.held_bytes:
        yield (
            f"Your node stores {size(week.held_bytes)} of other members' recordings, "
            f"out of the {size(week.offered_bytes)} that you offer."
        )
    if week.blocks:
        yield f"It published {format_count(week.blocks, 'block')} and earned {week.lucid:,} LUCID."


def _describe_alerts(week: NodeWeek) -> Iterator[str]:
    off = [alert for alert in week.alerts if alert.alert == "NodeDown"]
    if off:
        times = "" if len(off) == 1 else f", {len(off)} times"
        yield f"It was offline for {span(sum(alert.until - alert.since for alert in off))}{times}."
    over = {alert.alert for alert in week.alerts if alert.state is AlertState.RESOLVED}
    words = {rule.alert: rule.says for rule in RULES}
    fired = [alert for alert in week.alerts if alert.state is AlertState.FIRING and alert.alert != WEEKLY]
    each = dict.fromkeys(
        f"{words.get(alert.alert, alert.says)}{' (resolved)' if alert.alert in over else ''}" for alert in fired
    )
    if each:
        yield f"Alerts: {'; '.join(each)}."


def _day(ms: int) -> str:
    at = datetime.fromtimestamp(ms / 1000, UTC)
    return f"{at.day} {at:%B}"
