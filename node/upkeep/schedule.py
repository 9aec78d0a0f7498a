"""The jobs of upkeep, and when each is due or overdue. Pure."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Any, Final, TypedDict

from consensus.backoff import doubled
from node.alerts.rules import DAY_MS, HOUR_MS, MINUTE_MS


class UpkeepHost(StrEnum):
    """A long-running process that can run upkeep."""

    DAEMON = "daemon"
    ACCESS = "access"
    LOGIN = "login"


class UpkeepJob(StrEnum):
    """A job of upkeep."""

    SURVEY = "survey"
    RECOVERY = "recovery"
    RETENTION = "retention"
    TIMESTAMPS = "timestamps"
    BACKUP = "backup"
    ERASURE = "erase"
    DRILL = "drill"
    FULL_DRILL = "full_drill"
    READ_BACK = "read_back"
    INDEX = "index"
    HEALTH = "health"


@dataclass(frozen=True, slots=True)
class JobRule:
    """The timing of a job. Intervals count from the end of its last run."""

    title: str
    lane: str
    """The jobs of one lane need the same lock, so they take turns. Lanes never wait for each other."""
    interval_ms: int = DAY_MS
    """When it runs again although nothing has changed."""
    gap_ms: int = 30_000
    """When it may run again after a change, so that one run covers a series of changes."""
    retry_ms: int = MINUTE_MS
    """The first delay after a run that left work undone. It doubles up to an hour."""
    silence_s: float = 3600.0
    """How long it may report no progress before it is ended."""
    patience_ms: int | None = 2 * DAY_MS
    """How long it may wait for a disk or a server before it is overdue. With None, it is never overdue."""


RULES: Final = {
    UpkeepJob.SURVEY: JobRule("counting sessions", "survey", gap_ms=10_000, silence_s=120.0),
    UpkeepJob.RECOVERY: JobRule("finishing interrupted sessions and deletions", "store", HOUR_MS, gap_ms=0),
    UpkeepJob.RETENTION: JobRule("applying the retention policy", "store", HOUR_MS),
    UpkeepJob.TIMESTAMPS: JobRule("requesting timestamps", "timestamps", retry_ms=15 * MINUTE_MS),
    UpkeepJob.BACKUP: JobRule("the backup", "backup"),
    # Of two disks that are swapped weekly, one is always away. Two weeks mean that a swap was missed.
    UpkeepJob.ERASURE: JobRule(
        "erasing deleted sessions from backups", "backup", gap_ms=3_000, patience_ms=14 * DAY_MS
    ),
    UpkeepJob.DRILL: JobRule("the restore test", "backup"),
    UpkeepJob.FULL_DRILL: JobRule("the full restore test", "backup"),
    UpkeepJob.READ_BACK: JobRule("reading back the backup", "backup", MINUTE_MS),
    UpkeepJob.INDEX: JobRule("indexing", "index", gap_ms=5_000, retry_ms=HOUR_MS, patience_ms=None),
    UpkeepJob.HEALTH: JobRule(
        "the health check", "health", 30 * MINUTE_MS, gap_ms=5 * MINUTE_MS, silence_s=600.0, patience_ms=None
    ),
}
"""In the order of precedence."""
_DAEMON_INTERVALS_MS: Final = {UpkeepJob.HEALTH: 5 * MINUTE_MS, UpkeepJob.RECOVERY: MINUTE_MS}
"""A daemon has a network to watch and charts to fill, and it closes sessions without starting a process."""
OVERDUE_MS: Final = DAY_MS
"""How long a job may keep failing or being interrupted before it is overdue."""


@dataclass(frozen=True, slots=True)
class UpkeepOutcome:
    """How one run of a job ended."""

    problem: str = ""
    """Why it failed."""
    waiting: dict[str, str] = field(default_factory=dict)
    """A message for each disk or server that it needs and cannot reach. For a while, that is no failure."""
    result: Any = None
    """JSON data for the scheduler or a caller."""

    @property
    def obstacle(self) -> str:
        """Why the work is not done, or an empty string."""
        return self.problem or "; ".join(self.waiting.values())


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


def due_jobs(
    states: Mapping[str, JobState], triggers: Mapping[UpkeepJob, str], host: UpkeepHost, now: int
) -> list[UpkeepJob]:
    """Return the jobs to run now, in order. Failing ones come last, so that they cannot starve their lane."""
    due = [job for job in RULES if job in triggers and _is_due(job, states.get(job), triggers[job], host, now)]
    if UpkeepJob.SURVEY in due:  # the other triggers depend on its result
        return [job for job in due if job in {UpkeepJob.SURVEY, UpkeepJob.HEALTH}]
    return sorted(due, key=lambda job: states[job]["ended"] if job in states and states[job]["problem"] else 0)


def _is_due(job: UpkeepJob, state: JobState | None, trigger: str, host: UpkeepHost, now: int) -> bool:
    if state is None or not 0 < state["ended"] <= now:  # a clock that was years ahead must not delay work by years
        return True
    rule = RULES[job]
    interval = _DAEMON_INTERVALS_MS.get(job, rule.interval_ms) if host is UpkeepHost.DAEMON else rule.interval_ms
    if state["retries"] > 0:
        interval = doubled(rule.retry_ms, HOUR_MS, state["retries"] - 1)
    if trigger != state["trigger"] or (state["unfinished_since"] and not state["problem"]):
        interval = min(interval, rule.gap_ms)
    return now - state["ended"] >= interval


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
    if (patience := RULES[job].patience_ms) is None:
        return []
    if 0 < (since := state["unfinished_since"]) < now - OVERDUE_MS:
        return [Wait(since=since, message=state["problem"] or "it has not finished: keep this machine running")]
    return [wait for wait in state["waiting"].values() if now - wait["since"] > patience]
