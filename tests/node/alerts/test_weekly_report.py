"""The weekly report uses plain sentences and mentions only what happened."""

from dataclasses import replace

import pytest

from consensus.ids import Millis
from consensus.time_units import DAY_MS, HOUR_MS
from node.alerts import Alert, AlertState
from node.alerts.anomalies import PastSession
from node.alerts.weekly_report import NodeWeek, report

UNTIL = 1_798_031_258_000
BEGAN = Millis(UNTIL - 3 * DAY_MS)
QUIET = NodeWeek(UNTIL - 7 * DAY_MS, UNTIL, (), 0, "", 0, 0, 0, 0, (), ())
HOUR_LONG = PastSession(BEGAN, Millis(BEGAN + HOUR_MS), True)


def test_report_of_a_busy_week() -> None:
    late = Alert("BackupLate", "it is late", since=BEGAN)
    week = replace(
        QUIET,
        sessions=(HOUR_LONG,) * 4 + (two_hour_session(False),),
        session_bytes=1_234_000_000,
        protection="4 replicated, 1 backed up",
        held_bytes=24 * 10**9,
        offered_bytes=50 * 10**9,
        blocks=12,
        lucid=1_038,
        alerts=(
            Alert("NodeDown", "it was off", state=AlertState.RESOLVED, since=BEGAN, until=Millis(BEGAN + 3 * HOUR_MS)),
            late,
            replace(late, state=AlertState.RESOLVED),
            Alert("DiskLow", "it is nearly full", since=BEGAN),
        ),
        wanted=("only 0.9 GB are free: free 1 GB or more",),
    )
    assert (
        report(week)
        == """\
Your node from 16 December to 23 December

You recorded 5 sessions, 6 hours in total, 1.2 GB. Protection: 4 replicated, 1 backed up.
1 recording ended unexpectedly; everything recorded until then is kept.
Your node stores 24.0 GB of other members' recordings, out of the 50.0 GB that you offer.
It published 12 blocks and earned 1,038 LUCID.
It was offline for 3 hours.
Alerts: a backup is overdue (resolved); the disk is nearly full.

What to do next:
- only 0.9 GB are free: free 1 GB or more."""
    )


def two_hour_session(complete: bool) -> PastSession:
    return PastSession(BEGAN, Millis(BEGAN + 2 * HOUR_MS), complete)


@pytest.mark.parametrize(
    ("week", "line"),
    [
        (
            replace(QUIET, sessions=(HOUR_LONG,), session_bytes=5_000_000),
            "You recorded 1 session, 60 minutes, 5.0 MB.",
        ),
        (replace(QUIET, blocks=1, lucid=3), "It published 1 block and earned 3 LUCID."),
    ],
)
def test_empty_sections_are_omitted(week: NodeWeek, line: str) -> None:
    assert report(week) == f"Your node from 16 December to 23 December\n\n{line}"


def test_uneventful_week_has_no_report() -> None:
    assert report(QUIET) == ""
