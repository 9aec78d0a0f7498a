"""The stored state of upkeep, with which one host continues where another has stopped."""

import json
from collections.abc import Collection
from typing import Final, TypedDict

from node.alerts import Alert, overflow, queue_alert
from node.control.schema import json_as
from node.files.failures import reporting_failure
from node.files.state_file import OnDamage, StateFile
from node.home.data_directory import Home
from node.upkeep.declaration import SessionCounts, UpkeepJob, UpkeepOutcome
from node.upkeep.schedule import JobState, after_end, after_start

_MONITOR_ATTEMPTS: Final = 3


class UpkeepState(TypedDict):
    """The content of the state file."""

    jobs: dict[str, JobState]
    sessions: SessionCounts


UPKEEP_STATE: Final = StateFile("upkeep", json_as(UpkeepState), OnDamage.REBUILD, "all upkeep runs once more")


def load_upkeep(home: Home) -> UpkeepState:
    """Return the stored state, or an empty one if there is none or its file is damaged."""
    stored = UPKEEP_STATE.read(overflow.current(home, home.upkeep))
    no_sessions = SessionCounts(open=0, closed=0, deleted=0, expiring=0, is_deleting=False)
    return stored or UpkeepState(jobs={}, sessions=no_sessions)


def last_job_end(home: Home) -> int:
    """Return when a job last ended, or 0 if none has."""
    return max((state["ended"] for state in load_upkeep(home)["jobs"].values()), default=0)


def save_upkeep(home: Home, state: UpkeepState) -> None:
    """Store the state. A write error is only reported: a full disk needs upkeep most."""
    with reporting_failure(home.path, "upkeep-state", "the state of upkeep cannot be saved"):
        overflow.write(home, home.upkeep, json.dumps(state).encode())


def note_start(state: UpkeepState, job: UpkeepJob, now: int) -> None:
    """Update the state for a run that starts."""
    state["jobs"][job.name] = after_start(state["jobs"].get(job.name), now)


def note_end(home: Home, state: UpkeepState, job: UpkeepJob, trigger: str, outcome: UpkeepOutcome, now: int) -> None:
    """Update the state for a run that has ended. The monitor alerts for every job but itself."""
    after = state["jobs"][job.name] = after_end(state["jobs"][job.name], trigger, outcome, now)
    if job.is_survey and not outcome.problem:
        state["sessions"] = outcome.result
    if job.is_monitor and after["retries"] == _MONITOR_ATTEMPTS:
        message = f"{job.title} keeps failing, so other problems raise no alert ({outcome.problem})"
        queue_alert(home, Alert("WorkFails", f"{message}: run `lucid-node doctor`"))


def forget_other_jobs(state: UpkeepState, needed: Collection[UpkeepJob]) -> None:
    """Drop the jobs that have no work any more, and with them their failures."""
    names = {job.name for job in needed}
    state["jobs"] = {name: last for name, last in state["jobs"].items() if name in names}
