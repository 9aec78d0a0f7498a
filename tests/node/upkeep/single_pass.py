"""Upkeep in the test's own process and at its pace, with the scheduler's triggers and rules."""

from collections.abc import Callable, Collection
from contextlib import closing

from consensus.ids import Millis
from node.backup.upkeep import BACKUP_DISKS
from node.exits import CommandError
from node.health.upkeep_catalog import UPKEEP
from node.home.data_directory import Home
from node.runtime import entrypoint
from node.sessions.upkeep import SURVEY
from node.upkeep.declaration import JobContext, TriggerInputs, UpkeepJob, UpkeepOutcome
from node.upkeep.hosting import HostLock
from node.upkeep.schedule import UpkeepHost, due_jobs, read_triggers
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
    context = JobContext(home, lambda: secrets, UPKEEP.file_checks, UPKEEP.check_health, now)
    outcomes = dict[UpkeepJob, UpkeepOutcome]()
    with closing(HostLock(home, host)) as lock:
        if not lock.claim():
            return outcomes
        state, config = load_upkeep(home), home.config()
        jobs = [job for job in UPKEEP.jobs if job is not SURVEY]
        for job in jobs:
            if job in skip:
                continue
            state["sessions"] = _attempt(SURVEY, context).result or state["sessions"]
            probed = {BACKUP_DISKS: BACKUP_DISKS.find(home, config, now())}
            triggers = read_triggers(jobs, TriggerInputs(home, config, state["sessions"], probed))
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
        return job.run(context)
    except (CommandError, OSError) as error:
        return UpkeepOutcome(entrypoint.explain(error, [context.home.path])[0] or repr(error))
