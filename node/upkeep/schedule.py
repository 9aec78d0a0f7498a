"""When a job of upkeep is due or overdue."""

from collections.abc import Iterable, Mapping
from enum import StrEnum
from typing import Final, TypedDict

from consensus.backoff import doubled
from consensus.time_units import DAY_MS, HOUR_MS
from node.alerts.rules import BLIND_MS
from node.upkeep.declaration import TriggerInputs, UpkeepJob, UpkeepOutcome


class UpkeepHost(StrEnum):
    """A long-running process that can run upkeep."""

    DAEMON = "daemon"
    ACCESS = "access"
    LOGIN = "login"


OVERDUE_MS: Final = DAY_MS
"""How long a job may keep failing or being interrupted before it is overdue."""


class Wait(TypedDict):
    """Work that waits for a disk or a server."""

    since: int
    message: str


class JobState(TypedDict):
    """What is stored about a job. A time of 0 means never."""

    ended: int
    trigger: str
    """The job's trigger at the start of the last run that ended."""
    retries: int
    """The number of consecutive runs that left work undone."""
    problem: str
    unfinished_since: int
    """The start of the first run since the last success."""
    waiting: dict[str, Wait]


def read_triggers(jobs: Iterable[UpkeepJob], inputs: TriggerInputs) -> dict[UpkeepJob, str]:
    """Return the trigger of each job that has work."""
    return {job: str(trigger) for job in jobs if (trigger := job.trigger(inputs)) is not None}


def due_jobs(
    states: Mapping[str, JobState], triggers: Mapping[UpkeepJob, str], host: UpkeepHost, now: int
) -> list[UpkeepJob]:
    """Return the jobs to run now, in order. Failing ones come last, so that they cannot starve their lane."""
    due = [job for job, trigger in triggers.items() if _is_due(job, states.get(job.name), trigger, host, now)]
    if any(job.is_survey for job in due):
        return [job for job in due if job.is_survey or job.is_monitor]
    failed = {name: state["ended"] for name, state in states.items() if state["problem"]}
    return sorted(due, key=lambda job: failed.get(job.name, 0))


def _is_due(job: UpkeepJob, state: JobState | None, trigger: str, host: UpkeepHost, now: int) -> bool:
    if state is None or not 0 < state["ended"] <= now:  # a clock that was years ahead must not delay work by years
        return True
    interval = job.daemon_interval_ms if job.daemon_interval_ms and host is UpkeepHost.DAEMON else job.interval_ms
    if state["retries"] > 0:
        interval = doubled(job.retry_ms, HOUR_MS, state["retries"] - 1)
    if trigger != state["trigger"] or (state["unfinished_since"] and not state["problem"]):
        interval = min(interval, job.gap_ms)
    return now - state["ended"] >= interval


def has_missed_turn(job: UpkeepJob, states: Mapping[str, JobState], now: int) -> bool:
    """Return whether the machine was last switched off before this frequent job could run."""
    latest = max((state["ended"] for state in states.values()), default=0)
    ended = states[job.name]["ended"] if job.name in states else 0
    return latest - ended > BLIND_MS and now - latest > BLIND_MS


def after_start(state: JobState | None, now: int) -> JobState:
    """Return the state of a job that starts. If the run is interrupted, the job is still due."""
    state = state or JobState(ended=0, trigger="", retries=0, problem="", unfinished_since=0, waiting={})
    return {**state, "unfinished_since": min(state["unfinished_since"] or now, now)}


def after_end(state: JobState, trigger: str, outcome: UpkeepOutcome, now: int) -> JobState:
    """Return the state of a job whose run has ended."""
    since = {subject: min(wait["since"], now) for subject, wait in state["waiting"].items()}
    waiting = {subject: Wait(since=since.get(subject, now), message=text) for subject, text in outcome.waiting.items()}
    retries = state["retries"] if trigger == state["trigger"] or state["problem"] else 0
    return JobState(
        ended=now,
        trigger=trigger,
        retries=retries + 1 if outcome.problem or waiting else 0,
        problem=outcome.problem,
        unfinished_since=state["unfinished_since"] if outcome.problem else 0,
        waiting=state["waiting"] | waiting if outcome.problem else waiting,
    )


def overdue_work(job: UpkeepJob, state: JobState, now: int) -> list[Wait]:
    """Return the work of a job that has been undone for too long."""
    if (patience := job.patience_ms) is None:
        return []
    if 0 < (since := state["unfinished_since"]) < now - OVERDUE_MS:
        return [Wait(since=since, message=state["problem"] or "it has not finished: keep this machine running")]
    return [wait for wait in state["waiting"].values() if now - wait["since"] > patience]
