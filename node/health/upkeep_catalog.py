"""The jobs of upkeep as plain functions, and the child process that runs one. It reads the keys from FD:

    python -P -m node.health.upkeep_catalog HOME JOB [FD]

Each job imports its feature itself, so that a process loads only what it runs.
"""

import gc
import json
import math
import sys
import time
from collections.abc import Callable
from dataclasses import asdict, dataclass
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

from consensus.ids import Millis
from node.exits import DONE
from node.home.data_directory import Home
from node.runtime import entrypoint
from node.runtime.log import EventLog
from node.upkeep.schedule import UpkeepJob, UpkeepOutcome
from node.upkeep.state import count_sessions
from pipeline.clock import wall_ms
from pipeline.programs import enter

if TYPE_CHECKING:
    from node.wallet.vault import Secrets


@dataclass(frozen=True, slots=True)
class JobContext:
    """What a job works with."""

    home: Home
    keys: Callable[[], "Secrets"]
    now: Callable[[], Millis] = wall_ms
    progress: Callable[[int, int], None] = lambda _done, _total: None
    cpu_share: float = 1


def _survey(context: JobContext) -> UpkeepOutcome:
    """Count the sessions for a host that cannot: a recorder opens the store itself, and a listener stays small."""
    from node.sessions.read_home import open_for_reading

    with open_for_reading(context.home.records) as reader:
        return UpkeepOutcome(result=count_sessions(reader.count))


def _change_store(context: JobContext, *, closes_sessions: bool) -> UpkeepOutcome:
    import trio

    from node.sessions.deletions.worker import log_retention
    from node.sessions.open_home import open_for_writing
    from node.sessions.recording import recovery
    from node.sessions.recording.failures import explained_failures
    from node.store import StoreBusyError

    home = context.home.with_last_valid_settings() if closes_sessions else context.home
    log = EventLog()

    def report(done: recovery.Cleanup) -> None:
        for session in done.closed:
            log.warning("session.interrupted", session=session)
        log_retention(log, done.deleted, done.due)

    async def change() -> None:
        async with open_for_writing(home, home.config(), context.keys()) as opened:
            if closes_sessions:
                await recovery.clean_up(opened, lambda _manifest: None, report)
            else:
                report(await recovery.expire_sessions(opened))

    with explained_failures():
        try:
            trio.run(change)
        except StoreBusyError as error:
            return UpkeepOutcome(waiting={"store": str(error)})
    return UpkeepOutcome()


def _request_timestamps(context: JobContext) -> UpkeepOutcome:
    import trio

    from node.sessions.timestamps.requests import request_timestamps

    result = trio.run(request_timestamps, context.home, None, lambda received: context.progress(received, 0))
    return UpkeepOutcome(waiting={url: f"{url}: {result.failures.get(url, 'no response')}" for url in result.waiting})


def _back_up(context: JobContext) -> UpkeepOutcome:
    from node.backup.upkeep_jobs import back_up_job
    from node.health.lost_files import BACKUP_CHECKS

    return back_up_job(context.home, context.keys(), context.progress, BACKUP_CHECKS)


def _erase(context: JobContext) -> UpkeepOutcome:
    from node.backup.upkeep_jobs import erasure_job

    return erasure_job(context.home, context.keys())


def _check_backups(job: UpkeepJob, context: JobContext) -> UpkeepOutcome:
    from node.backup.upkeep_jobs import check_job
    from node.health.lost_files import BACKUP_CHECKS

    return check_job(context.home, context.keys(), job, context.now(), context.progress, BACKUP_CHECKS)


def _index(context: JobContext) -> UpkeepOutcome:
    from node.search.indexer import update_index

    problems = update_index(context.home, context.keys(), context.cpu_share, lambda _line: context.progress(0, 0))
    return UpkeepOutcome(waiting={"index": problems[-1]} if problems else {})


def _check_health(context: JobContext) -> UpkeepOutcome:
    from node.files.failures import clear_failure
    from node.health.monitor import check_once

    check_once(context.home, context.now())
    clear_failure(context.home.path, "health")
    return UpkeepOutcome()


JOBS: Final[dict[UpkeepJob, Callable[[JobContext], UpkeepOutcome]]] = {
    UpkeepJob.SURVEY: _survey,
    UpkeepJob.RECOVERY: partial(_change_store, closes_sessions=True),
    UpkeepJob.RETENTION: partial(_change_store, closes_sessions=False),
    UpkeepJob.TIMESTAMPS: _request_timestamps,
    UpkeepJob.BACKUP: _back_up,
    UpkeepJob.ERASURE: _erase,
    **{job: partial(_check_backups, job) for job in (UpkeepJob.DRILL, UpkeepJob.FULL_DRILL, UpkeepJob.READ_BACK)},
    UpkeepJob.INDEX: _index,
    UpkeepJob.HEALTH: _check_health,
}


def main(folder: str, name: str, fd: str = "") -> int:
    """Run one job, and print its progress and outcome."""
    home, job = Home(Path(folder)), UpkeepJob(name)
    printed = -math.inf

    def keys() -> "Secrets":
        from node.wallet.child_keys import receive_keys

        return receive_keys(home, fd)

    def progress(done: int, total: int) -> None:
        nonlocal printed
        if time.monotonic() - printed >= 1:
            printed = time.monotonic()
            _print([done, total])

    share = 1.0
    if job is UpkeepJob.INDEX:
        from node.search.indexer import lower_priority

        share = lower_priority()

    def work() -> int:
        _print(asdict(JOBS[job](JobContext(home, keys, wall_ms, progress, share))))
        return DONE

    code = entrypoint.run(work, lambda error: _print(asdict(UpkeepOutcome(str(error)))), [home.path])
    gc.freeze()  # collecting the modules at exit would take a quarter of a short job's CPU time
    return code


def _print(message: object) -> None:
    sys.stdout.write(json.dumps(message) + "\n")
    sys.stdout.flush()


if __name__ == "__main__":
    enter(main, *sys.argv[1:])
