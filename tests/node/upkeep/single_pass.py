"""Upkeep in the test's own process and at its pace, with the scheduler's triggers and rules."""

from collections.abc import Callable, Collection
from contextlib import closing

from consensus.ids import Millis
from node.backup.checks.due import find_destinations
from node.exits import CommandError
from node.health.upkeep_catalog import JOBS, JobContext
from node.home.data_directory import Home
from node.runtime import entrypoint
from node.upkeep.declaration import read_triggers
from node.upkeep.hosting import HostLock
from node.upkeep.schedule import RULES, UpkeepHost, UpkeepJob, UpkeepOutcome, due_jobs
from node.upkeep.state import forget_other_jobs, load_upkeep, note_end, note_start, save_upkeep
from node.wallet.vault import Secrets
from pipeline.clock import wall_ms


def run_pass(
    home: Home,
    secrets: Secrets,
    host: UpkeepHost,
    now: Callable[[], Millis] = wall_ms,
    skip: Collection[UpkeepJob] = (),
) -> dict[UpkeepJob, UpkeepOutcome]:
    """Run each due job once in this process, unless another is the host. The store must not be open in it."""
    context = JobContext(home, lambda: secrets, now)
    outcomes = dict[UpkeepJob, UpkeepOutcome]()
    with closing(HostLock(home, host)) as lock:
        if not lock.claim():
            return outcomes
        state, config = load_upkeep(home), home.config()
        for job in RULES:
            if job is UpkeepJob.SURVEY or job in skip:
                continue
            state["sessions"] = _attempt(UpkeepJob.SURVEY, context).result or state["sessions"]
            triggers = read_triggers(home, config, state["sessions"], find_destinations(home.backups, config, now()))
            triggers.pop(UpkeepJob.SURVEY, None)
            forget_other_jobs(state, triggers)
            if job in due_jobs(state["jobs"], triggers, host, now()):
                note_start(state, job, now())
                save_upkeep(home, state)
                outcomes[job] = _attempt(job, context)
                note_end(home, state, job, triggers[job], outcomes[job], now())
        save_upkeep(home, state)
    return outcomes


def _attempt(job: UpkeepJob, context: JobContext) -> UpkeepOutcome:
    try:
        return JOBS[job](context)
    except (CommandError, OSError) as error:
        return UpkeepOutcome(entrypoint.explain(error, [context.home.path])[0] or repr(error))
