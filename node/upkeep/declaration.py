"""Which jobs have work, from a few file times and counts. It needs no keys and does not open the store.

A trigger is a text that changes when a job has new work. A job without one has nothing to do.
"""

import os
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path
from typing import Final

from node.backup.checks.due import Destinations
from node.home.data_directory import Home
from node.home.settings import Config
from node.home.trial_restore import is_trial
from node.sessions.recording.journal_lock import is_recording
from node.store.integrity import DATA
from node.upkeep.schedule import UpkeepJob
from node.upkeep.state import SessionCounts

INDEX_OFF: Final = "off"


def read_triggers(
    home: Home, config: Config, sessions: SessionCounts, destinations: Destinations
) -> dict[UpkeepJob, str]:
    """Return the trigger of each job that has work."""
    recording, abandoned = _journals(home)
    closed, deleted = sessions["closed"], sessions["deleted"]
    triggers: dict[UpkeepJob, object] = {UpkeepJob.HEALTH: closed}
    if written := _modified(home.store / DATA):
        # A recorder writes to the store all the time, but the counts change only with its journal directory.
        triggers[UpkeepJob.SURVEY] = _modified(home.journals.path) if recording else written
    if abandoned or sessions["open"] > len(recording) or sessions["is_deleting"]:
        triggers[UpkeepJob.RECOVERY] = abandoned, sessions["open"]
    if written and (config.retention_s or sessions["expiring"]):
        triggers[UpkeepJob.RETENTION] = config.retention_s
    if config.timestamps == "on" and _has_other_entry(home.timestamps / "pending", recording):
        triggers[UpkeepJob.TIMESTAMPS] = closed, config.timestamp_authorities
    if config.backup_to:
        files = _modified(home.vault), _modified(home.settings)
        triggers[UpkeepJob.BACKUP] = closed, destinations.targets, files, is_trial(home.backups)
    if deleted and os.path.exists(home.backups):
        triggers[UpkeepJob.ERASURE] = deleted, destinations.connected, is_trial(home.backups)
    if destinations.unchecked:
        triggers[UpkeepJob.READ_BACK] = destinations.unchecked
    has_index = os.path.exists(home.search.path)
    if config.search_index and closed:
        triggers[UpkeepJob.INDEX] = closed, deleted, config.search_languages, has_index
    elif has_index and not config.search_index:
        triggers[UpkeepJob.INDEX] = INDEX_OFF
    return {job: str(trigger) for job, trigger in triggers.items()}


def _journals(home: Home) -> tuple[list[str], list[str]]:
    """Return the sessions that are being recorded, and those whose recorder has left its journals behind."""
    recording, abandoned = list[str](), list[str]()
    try:
        for folder in home.journals.directories():
            (recording if is_recording(folder) else abandoned).append(folder.name)
    except OSError:
        abandoned.append("unknown")  # the job reports the error
    return recording, abandoned


def _modified(path: Path) -> int:
    with suppress(OSError):
        return path.stat().st_mtime_ns
    return 0


def _has_other_entry(folder: Path, known: Collection[str]) -> bool:
    with suppress(OSError), os.scandir(folder) as entries:
        return any(entry.name not in known for entry in entries)
    return False
