"""The stored state of upkeep, with which one host continues where another has stopped."""

import json
from collections.abc import Callable, Collection
from typing import Final, TypedDict

from node.alerts import Alert, overflow, queue_alert
from node.control.schema import json_as
from node.files.failures import reporting_failure
from node.files.state_file import OnDamage, StateFile
from node.home.data_directory import Home
from node.upkeep.schedule import JobState, UpkeepJob, UpkeepOutcome, after_end, after_start

_HEALTH_ATTEMPTS: Final = 3


class SessionCounts(TypedDict):
    """The figures of the store on which jobs depend."""

    open: int
    closed: int
    deleted: int
    expiring: int
    """The sessions whose deletion is announced."""
    is_deleting: bool


def count_sessions(count: Callable[[str], int]) -> SessionCounts:
    """Return the figures, given a function that counts the rows of a table."""
    return SessionCounts(
        open=count("sessions") - count("manifests"),
        closed=count("manifests"),
        deleted=count("deletions"),
        expiring=count("due"),
        is_deleting=count("deleting") > 0,
    )


class UpkeepState(TypedDict):
    """The content of the state file."""

    jobs: dict[str, JobState]
    sessions: SessionCounts


UPKEEP_STATE: Final = StateFile("upkeep", json_as(UpkeepState), OnDamage.REBUILD, "all upkeep runs once more")


def load_upkeep(home: Home) -> UpkeepState:
    """Return the stored state, or an empty one if there is none or its file is damaged."""
    stored = UPKEEP_STATE.read(overflow.current(home, home.upkeep))
    return stored or UpkeepState(jobs={}, sessions=count_sessions(lambda _table: 0))


def save_upkeep(home: Home, state: UpkeepState) -> None:
    """Store the state. A write error is only reported: a full disk needs upkeep most."""
    with reporting_failure(home.path, "upkeep-state", "the state of upkeep cannot be saved"):
        overflow.write(home, home.upkeep, json.dumps(state).encode())


def note_start(state: UpkeepState, job: UpkeepJob, now: int) -> None:
    """Update the state for a run that starts."""
    state["jobs"][job] = after_start(state["jobs"].get(job), now)


def note_end(home: Home, state: UpkeepState, job: UpkeepJob, trigger: str, outcome: UpkeepOutcome, now: int) -> None:
    """Update the state for a run that has ended. The health check alerts for every job but itself."""
    after = state["jobs"][job] = after_end(state["jobs"][job], trigger, outcome, now)
    if job is UpkeepJob.SURVEY and not outcome.problem:
        state["sessions"] = outcome.result
    if job is UpkeepJob.HEALTH and after["retries"] == _HEALTH_ATTEMPTS:
        message = f"the health check keeps failing, so other problems raise no alert ({outcome.problem})"
        queue_alert(home, Alert("WorkFails", f"{message}: run `lucid-node doctor`"))


def forget_other_jobs(state: UpkeepState, needed: Collection[str]) -> None:
    """Drop the jobs that have no work any more, and with them their failures."""
    state["jobs"] = {job: last for job, last in state["jobs"].items() if job in needed}
