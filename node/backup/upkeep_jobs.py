"""The jobs of upkeep that work on backups: making them, checking them, and erasing deleted sessions from them."""

import json
import sys
from functools import partial
from pathlib import Path
from typing import Final

from node.backup.checks.restore_test import check_and_repair
from node.backup.checks.results import CheckScope, find_destinations
from node.backup.deletions.erasure import erase_from_backups
from node.backup.options import options_from_config
from node.backup.runs.rotation import back_up_connected
from node.backup.source import BackupSource
from node.backup.storage.workers import ProgressCallback
from node.backup_destinations.local_lock import BackupRunningError
from node.backup_destinations.manage import withdraw_wiped
from node.backup_destinations.paths import BackupPaths
from node.backup_destinations.registry import backup_targets
from node.backup_destinations.settings import connected_destinations, open_known
from node.exits import CommandError
from node.files.state_file import FileChecks
from node.home.data_directory import Home
from node.runtime.log import EventLog
from node.upkeep.declaration import UpkeepOutcome
from node.wallet.child_keys import receive_keys
from node.wallet.vault import Secrets
from pipeline.clock import wall_ms
from pipeline.programs import enter

_NO_DISK: Final = "no backup disk is connected: connect one that `lucid-node backup destinations` lists"


def back_up_job(home: Home, secrets: Secrets, progress: ProgressCallback, checks: FileChecks | None) -> UpkeepOutcome:
    """Back up to every connected destination. Raises CommandError.

    The result has the keys of those that were connected both before and after it.
    """
    find_targets = partial(find_destinations, home.backups, home.config(), wall_ms())
    try:
        withdraw_wiped(BackupPaths.of(home))
        before = find_targets().targets
        runs = back_up_connected(home, secrets, checks, progress=progress)
    except BackupRunningError as error:
        return UpkeepOutcome(waiting={"lock": str(error)})
    log = EventLog()
    for run in runs:
        for warning in run.warnings:
            log.warning("backup.destination", reason=warning)
        if run.error:
            log.warning("backup.failed", place=run.location, reason=run.error)
        elif run.result and run.result.faults:
            log.warning("backup.incomplete", place=run.location, reason=run.result.faults[0])
        elif run.result:
            log.info("backup.made", place=run.location)
    problem = "; ".join(run.error for run in runs if run.error)
    reached = [key for key in find_targets().targets if key in before]
    return UpkeepOutcome(problem, {} if runs else {"disk": _NO_DISK}, reached)


def check_job(
    home: Home, secrets: Secrets, scope: CheckScope, now: int, progress: ProgressCallback, checks: FileChecks | None
) -> UpkeepOutcome:
    """Check and repair the connected destinations. Damage is each check's own result. Raises CommandError."""
    targets = connected_destinations(home)
    if scope is CheckScope.DAILY:
        locations = backup_targets(home.backups, home.config().backup_to)
        due = {locations.get(key) for key in find_destinations(home.backups, home.config(), now).unchecked}
        targets = [config for config in targets if config.backup_to in due]
    elif not targets:
        return UpkeepOutcome(_NO_DISK)
    source = BackupSource.of(home, checks)
    problems, waiting = [], {}
    for config in targets:
        try:
            with open_known(home, config) as store:
                check_and_repair(source, secrets, store, options_from_config(home, config), scope, progress)
        except BackupRunningError as error:
            waiting["lock"] = str(error)
        except (CommandError, OSError) as error:
            problems.append(str(error))
        else:
            EventLog().info("backup.tried", place=config.backup_to)
    return UpkeepOutcome("; ".join(problems), waiting)


def erasure_job(home: Home, secrets: Secrets) -> UpkeepOutcome:
    """Apply the deletions. The result has a row for each destination. Raises CommandError."""
    results = erase_from_backups(home, secrets)
    for result in results:
        if result.remaining:
            EventLog().warning("backup.destination", reason=result.message)
    waiting = {result.destination.key: result.message for result in results if result.is_temporary}
    return UpkeepOutcome(waiting=waiting, result=[result.row() for result in results])


def main(folder: str, fd: str, work: str) -> int:
    """Run a job for a daemon of 0.4.0 that has not been restarted since the upgrade, and return the exit code."""
    home = Home(Path(folder))
    secrets = receive_keys(home, fd)
    try:
        if work == "erase":
            outcome = erasure_job(home, secrets)
            json.dump({"erasures": outcome.result, "warnings": [], "is_final": not outcome.waiting}, sys.stdout)
            return 0
        if work == "backup":
            outcome = back_up_job(home, secrets, lambda _done, _total: None, None)
        else:
            outcome = check_job(home, secrets, CheckScope.SAMPLE, wall_ms(), lambda _done, _total: None, None)
    except CommandError as error:
        outcome = UpkeepOutcome(str(error))
    sys.stdout.write(outcome.obstacle)
    return 1 if outcome.obstacle else 0


if __name__ == "__main__":
    enter(main, *sys.argv[1:])
