"""The declarations of the jobs of upkeep that work on backups. node/backup/upkeep_jobs does the work."""

import os
from functools import partial
from typing import Final

from consensus.time_units import DAY_MS, MINUTE_MS
from node.backup.checks.results import CheckScope, Destinations, find_destinations
from node.backup_destinations.outcomes import load_backup_status
from node.home.data_directory import Home
from node.home.trial_restore import is_unconfirmed
from node.upkeep.declaration import (
    DiskProbe,
    JobContext,
    TriggerInputs,
    UpkeepJob,
    UpkeepOutcome,
    modified,
)

BACKUP_DISKS: Final = DiskProbe(
    "backup disks",
    "upkeep-disks",
    lambda home, config, now: find_destinations(home.backups, config, now),
    Destinations(),
)


def _back_up(context: JobContext) -> UpkeepOutcome:
    from node.backup.upkeep_jobs import back_up_job

    return back_up_job(context.home, context.keys(), context.progress, context.file_checks())


def _backup_trigger(inputs: TriggerInputs) -> object:
    if not inputs.config.backup_to:
        return None
    files = modified(inputs.home.vault), modified(inputs.home.settings)
    return inputs.sessions["closed"], inputs.disks(BACKUP_DISKS).targets, files, is_unconfirmed(inputs.home.backups)


def _missed_disks(disks: Destinations, outcome: UpkeepOutcome) -> dict[str, str]:
    missed = [] if outcome.result is None else [key for key in disks.targets if key not in outcome.result]
    return {key: f"the disk at {key} was away during the backup: check its connection" for key in missed}


def _is_backed_up_between(home: Home, after: int, until: int) -> bool:
    account = load_backup_status(home.backups)
    return after < account.made <= until and not account.trouble


def _erase(context: JobContext) -> UpkeepOutcome:
    from node.backup.upkeep_jobs import erasure_job

    return erasure_job(context.home, context.keys())


def _erasure_trigger(inputs: TriggerInputs) -> object:
    if not (inputs.sessions["deleted"] and os.path.exists(inputs.home.backups)):
        return None
    return inputs.sessions["deleted"], inputs.disks(BACKUP_DISKS).connected, is_unconfirmed(inputs.home.backups)


def _check(scope: CheckScope, context: JobContext) -> UpkeepOutcome:
    from node.backup.upkeep_jobs import check_job

    return check_job(context.home, context.keys(), scope, context.now(), context.progress, context.file_checks())


BACKUP_LANE: Final = "backup"


def _on_request(_inputs: TriggerInputs) -> None:
    return None


BACKUP: Final = UpkeepJob(
    "backup",
    "the backup",
    BACKUP_LANE,
    _back_up,
    _backup_trigger,
    probe=BACKUP_DISKS,
    missed_disks=_missed_disks,
    is_done_between=_is_backed_up_between,
)
ERASURE: Final = UpkeepJob(
    "erase",
    "erasing deleted sessions from backups",
    BACKUP_LANE,
    _erase,
    _erasure_trigger,
    probe=BACKUP_DISKS,
    gap_ms=3_000,
    # Of two disks that are swapped weekly, one is always away. Two weeks mean that a swap was missed.
    patience_ms=14 * DAY_MS,
)
DRILL: Final = UpkeepJob(
    "drill", "the restore test", BACKUP_LANE, partial(_check, CheckScope.SAMPLE), _on_request, probe=BACKUP_DISKS
)
FULL_DRILL: Final = UpkeepJob(
    "full_drill",
    "the full restore test",
    BACKUP_LANE,
    partial(_check, CheckScope.FULL),
    _on_request,
    probe=BACKUP_DISKS,
)
READ_BACK: Final = UpkeepJob(
    "read_back",
    "reading back the backup",
    BACKUP_LANE,
    partial(_check, CheckScope.DAILY),
    lambda inputs: inputs.disks(BACKUP_DISKS).unchecked or None,
    probe=BACKUP_DISKS,
    interval_ms=MINUTE_MS,
)
