"""The jobs of upkeep that count, close, expire and timestamp sessions."""

import os
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Final

from consensus.time_units import HOUR_MS, MINUTE_MS
from node.home.data_directory import Home
from node.sessions.recording.journal_lock import is_recording
from node.store.integrity import DATA
from node.upkeep.declaration import (
    STORE_LANE,
    JobContext,
    SessionCounts,
    TriggerInputs,
    UpkeepJob,
    UpkeepOutcome,
    modified,
)


def count_sessions(count: Callable[[str], int]) -> SessionCounts:
    """Return the figures, given a function that counts the rows of a table."""
    return SessionCounts(
        open=count("sessions") - count("manifests"),
        closed=count("manifests"),
        deleted=count("deletions"),
        expiring=count("due"),
        is_deleting=count("deleting") > 0,
        edits=count("index"),
    )


def _survey(context: JobContext) -> UpkeepOutcome:
    """Count the sessions for a host that cannot: a recorder opens the store itself, and a listener stays small."""
    from node.sessions.read_home import open_for_reading

    with open_for_reading(context.home.records) as reader:
        return UpkeepOutcome(result=count_sessions(reader.count))


def _survey_trigger(inputs: TriggerInputs) -> int | None:
    if not (written := modified(inputs.home.store / DATA)):
        return None
    recording, _ = _journals(inputs.home)
    # A recorder writes to the store all the time, but the counts change only with its journal directory.
    return modified(inputs.home.journals.path) if recording else written


def _change_store(context: JobContext, *, closes_sessions: bool) -> UpkeepOutcome:
    import trio

    from node.runtime.log import EventLog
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


def _recovery_trigger(inputs: TriggerInputs) -> object:
    recording, abandoned = _journals(inputs.home)
    has_work = abandoned or inputs.sessions["open"] > len(recording) or inputs.sessions["is_deleting"]
    return (abandoned, inputs.sessions["open"]) if has_work else None


def _retention_trigger(inputs: TriggerInputs) -> int | None:
    has_work = modified(inputs.home.store / DATA) and (inputs.config.retention_s or inputs.sessions["expiring"])
    return inputs.config.retention_s if has_work else None


def _request_timestamps(context: JobContext) -> UpkeepOutcome:
    import trio

    from node.sessions.timestamps.requests import request_timestamps

    result = trio.run(request_timestamps, context.home, None, lambda received: context.progress(received, 0))
    return UpkeepOutcome(waiting={url: f"{url}: {result.failures.get(url, 'no response')}" for url in result.waiting})


def _timestamps_trigger(inputs: TriggerInputs) -> object:
    if inputs.config.timestamps == "on":
        with suppress(OSError), os.scandir(inputs.home.timestamps / "pending") as entries:
            recording, _ = _journals(inputs.home)
            if any(entry.name not in recording for entry in entries):
                return inputs.sessions["closed"], inputs.config.timestamp_authorities
    return None


def _journals(home: Home) -> tuple[list[str], list[str]]:
    """Return the sessions that are being recorded, and those whose recorder has left its journals behind."""
    recording, abandoned = list[str](), list[str]()
    try:
        for folder in home.journals.directories():
            (recording if is_recording(folder) else abandoned).append(folder.name)
    except OSError:
        abandoned.append("unknown")  # the job reports the error
    return recording, abandoned


SURVEY: Final = UpkeepJob(
    "survey",
    "counting sessions",
    "survey",
    _survey,
    _survey_trigger,
    needs_keys=False,
    gap_ms=10_000,
    silence_s=120.0,
    is_survey=True,
)
RECOVERY: Final = UpkeepJob(
    "recovery",
    "finishing interrupted sessions and deletions",
    STORE_LANE,
    partial(_change_store, closes_sessions=True),
    _recovery_trigger,
    interval_ms=HOUR_MS,
    daemon_interval_ms=MINUTE_MS,  # it closes sessions without starting a process
    gap_ms=0,
)
RETENTION: Final = UpkeepJob(
    "retention",
    "applying the retention policy",
    STORE_LANE,
    partial(_change_store, closes_sessions=False),
    _retention_trigger,
    interval_ms=HOUR_MS,
)
STAMPING: Final = UpkeepJob(
    "timestamps",
    "requesting timestamps",
    "timestamps",
    _request_timestamps,
    _timestamps_trigger,
    needs_keys=False,
    retry_ms=15 * MINUTE_MS,
    delay_s=60.0,  # the recorder requests them itself after sealing
)
