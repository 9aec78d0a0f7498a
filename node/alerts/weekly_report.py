"""A node's week in words, as somebody likes to read it: what was, and nothing of what was not. Pure."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Final

from node.alerts import Alert, AlertState
from node.alerts.anomalies import PastSession
from node.alerts.rules import RULES
from node.console import counted, size, span

WANTED_MAX: Final = 3
WEEKLY: Final = "WeeklyReport"
"""The alert that it is sent as."""


@dataclass(frozen=True, slots=True)
class NodeWeek:
    """What is known of some days of a node."""

    since: int
    until: int
    """Both in Unix ms."""
    sessions: Sequence[PastSession]
    """Those that began and ended in it."""
    session_bytes: int
    safe: int
    """Of these sessions, those that three other nodes hold."""
    is_alone: bool
    """Whether the home has joined no network."""
    held_bytes: int
    offered_bytes: int
    """Of other people's recordings, now."""
    blocks: int
    lucid: int
    """Published and earned."""
    told: Sequence[Alert]
    wanted: Sequence[str]
    """What is wrong now, the worst first."""


def report(week: NodeWeek) -> str:
    """The report, or nothing of days in which nothing was."""
    did = [*_recorded(week), *_kept(week), *_went(week)]
    if not did and not week.wanted:
        return ""
    more = [] if not week.wanted else ["", "What to do next:", *[f"- {one}." for one in week.wanted[:WANTED_MAX]]]
    if len(week.wanted) > WANTED_MAX:
        more.append(f"- {len(week.wanted) - WANTED_MAX} more: `lucid-node doctor` lists them.")
    return "\n".join([f"Your node from {_day(week.since)} to {_day(week.until)}", "", *did, *more])


def _recorded(week: NodeWeek) -> Iterator[str]:
    if not week.sessions:
        return
    count, lengths = len(week.sessions), sum(one.length_ms for one in week.sessions)
    whole = f"You recorded {counted(count, 'session')}, {span(lengths)}{' in all' if count > 1 else ''}, {size(week.session_bytes)}."
    if week.is_alone:
        yield whole
    elif waits := count - week.safe:
        which = "It still waits" if count == 1 else f"{waits} of them still wait{'s' if waits == 1 else ''}"
        yield f"{whole} {which} for nodes that hold {'it' if waits == 1 else 'them'}."
    else:
        yield f"{whole} {'Each of them is' if count > 1 else 'It is'} safe on three other nodes."
    if cut := sum(not one.complete for one in week.sessions):
        yield f"{counted(cut, 'recording')} broke off; what was there until then is kept."


def _kept(week: NodeWeek) -> Iterator[str]:
    if week.held_bytes:
        yield f"Your node keeps {size(week.held_bytes)} of other people's recordings, of {size(week.offered_bytes)} that you offer."
    if week.blocks:
        yield f"It published {counted(week.blocks, 'block')} of the network's chain, and earned {week.lucid:,} LUCID."


def _went(week: NodeWeek) -> Iterator[str]:
    off = [one for one in week.told if one.alert == "NodeDown"]
    if off:
        times = "" if len(off) == 1 else f", {len(off)} times"
        yield f"It was off for {span(sum(one.until - one.since for one in off))}{times}."
    over = {one.alert for one in week.told if one.state is AlertState.RESOLVED}
    words = {rule.alert: rule.says for rule in RULES}
    fired = [one for one in week.told if one.state is AlertState.FIRING and one.alert != WEEKLY]
    each = dict.fromkeys(f"{words.get(one.alert, one.says)}{' (over)' if one.alert in over else ''}" for one in fired)
    if each:
        yield f"It told you: {'; '.join(each)}."


def _day(ms: int) -> str:
    at = datetime.fromtimestamp(ms / 1000, UTC)
    return f"{at.day} {at:%B}"
