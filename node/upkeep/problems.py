"""Failing and overdue upkeep, for `status`, `doctor` and the alerts."""

from collections.abc import Iterable
from typing import Final

from node.files.failures import activity_for
from node.home.data_directory import Home
from node.text.console import format_time
from node.upkeep.declaration import UpkeepJob
from node.upkeep.hosting import is_hosted
from node.upkeep.schedule import OVERDUE_MS, JobState, overdue_work
from node.upkeep.state import load_upkeep

OVERDUE: Final = "upkeep-overdue"
"""The kind of activity of an overdue job."""


def upkeep_problems(home: Home, jobs: Iterable[UpkeepJob], now: int) -> dict[str, str]:
    """Return a message for each failing or overdue job, by activity."""
    states = load_upkeep(home)["jobs"]
    problems = {}
    for job in jobs:
        if (state := states.get(job.name)) is None or _is_outdated(home, job, state, now):
            continue
        if overdue := overdue_work(job, state, now):
            since = format_time(max(0, min(wait["since"] for wait in overdue)))
            causes = "; ".join(wait["message"] for wait in overdue)
            problems[activity_for(OVERDUE, job.name)] = f"{job.title} has been due since {since}: {causes}"
        elif state["problem"]:
            problems[activity_for("upkeep", job.name)] = f"{job.title} failed: {state['problem']}"
    return problems


def _is_outdated(home: Home, job: UpkeepJob, state: JobState, now: int) -> bool:
    """Return whether a command may have done the work. Without a host, nothing would ever update the state."""
    if job.is_done_between(home, max(state["ended"], state["unfinished_since"]), now):
        return True
    return now - state["ended"] > OVERDUE_MS and not is_hosted(home)
