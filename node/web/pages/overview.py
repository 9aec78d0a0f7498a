"""The overview page: the main jobs, the node's health and problems, its recent recordings, and its charts.

The page refreshes too often to run the checks of `doctor` every time. They start programs and walk the data directory,
so their result is reused until one of the files changes through which an action can fix a problem, or for a minute at
most.
"""

import os
import threading
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from fastapi import APIRouter, Request
from fastapi.responses import Response

from node.alerts.findings import Finding
from node.backup_destinations.registry import DIRECTORY as RECEIPTS
from node.control.client import DaemonStartingError, DaemonUnresponsiveError, NoDaemonError, ask
from node.exits import CommandError
from node.health.calls import STATUS, DaemonStatus
from node.health.doctor import check_daemon, machine_checks, run_checks, status_findings
from node.health.isolation import reaches_no_member
from node.health.language import ENGLISH, Language
from node.health.status import StoredStatus, protection_status, status_of, stored_status
from node.health.verdict import decide_verdict, is_volunteer, name_backup_work, remembered_findings
from node.health.waiting.listing import waiting_list
from node.home.data_directory import Home
from node.home.settings import Config
from node.sessions.index.lookup_client import annotations_of
from node.sessions.listing import recorder_of
from node.sessions.protection import KnownBackups
from node.sessions.recording.pause_control import recorder_state, screen_recorders
from node.sessions.storage.replica_disk import DISK_FAILURE
from node.sharing.calls import DESKS
from node.web.daemon_client import DaemonClientDep
from node.web.pages.charts import charts_of
from node.web.rendering import localizer_of, page, see_other
from node.web.request_log import NOT_LOGGED
from node.web.session_pages.descriptions import titles_of
from node.web.workstation_limit import APPLIES_LIMIT

router: Final = APIRouter()
NEWEST: Final = 4
UNKNOWN: Final[Mapping[str, object]] = {"account": None, "chain": None, "failures": {}, "leaving": False}
"""Defaults for the fields that only a running daemon reports."""
REUSE_S: Final = 60.0


@dataclass(frozen=True, slots=True)
class Diagnosis:
    """The state of the machine and the data directory, without that of the daemon."""

    stored: StoredStatus
    findings: tuple[tuple[str, Finding], ...]
    """Each finding with the name of its check."""


class HomeWithDefaults(Home):
    """A data directory whose status can be shown beside the finding that its settings are invalid. Only for reading."""

    def config(self) -> Config:
        """Return the settings, or the defaults if they cannot be used."""
        try:
            return super().config()
        except CommandError:
            return Config()


class Diagnoses:
    """The most recent diagnosis of one data directory."""

    def __init__(self, home: Home) -> None:
        self._home = home
        self._watched = home.path, home.settings, home.redo, home.backups, home.backups / RECEIPTS, home.alerts
        self._lock = threading.Lock()
        self._last: tuple[list[int], float, Diagnosis] | None = None

    def current(self, *, is_forced: bool = False) -> Diagnosis:
        """Return the diagnosis, after running the checks if it may be out of date. Blocks; raises CommandError."""
        with self._lock:
            changed, now = [*map(_changed_at, self._watched)], time.monotonic()
            if is_forced or self._last is None or self._last[0] != changed or now >= self._last[1]:
                diagnosis = _diagnose(self._home)
                changed[0] = _changed_at(self._home.path)  # one check creates and removes a socket there
                self._last = changed, now + REUSE_S, diagnosis
            return self._last[2]


def _changed_at(path: Path) -> int:
    try:
        return os.stat(path).st_ctime_ns
    except OSError:
        return 0


def _diagnose(home: Home) -> Diagnosis:
    home.check()
    checks = {name: check for name, check in machine_checks().items() if name != "daemon"}
    return Diagnosis(
        stored_status(HomeWithDefaults(home.path)),
        tuple((name, finding) for name, findings in run_checks(home, checks) for finding in findings),
    )


@router.get("/", dependencies=[APPLIES_LIMIT, NOT_LOGGED])
async def show_overview(request: Request, ask: DaemonClientDep) -> Response:
    """Show the home page. Browsers send Cache-Control when the user reloads a page, which repeats all checks."""
    if request.state.visitor.is_limited:
        return see_other("/sessions")

    def read(home: Home) -> dict[str, object]:
        is_reloaded = "cache-control" in request.headers
        values = overview(home, request.app.state.diagnoses, is_reloaded=is_reloaded, words=localizer_of(request))
        return values | {"titles": titles_of(request, values["labels"])}

    return page(request, "overview.html", await ask.run_in_thread(read))


@router.get("/history", dependencies=[NOT_LOGGED])
async def show_history(request: Request, ask: DaemonClientDep, period: str = "day") -> Response:
    """Show the charts, and their values as a table."""
    return page(request, "history.html", history=await ask.run_in_thread(charts_of, period))


def overview(home: Home, diagnoses: Diagnoses, *, is_reloaded: bool, words: Language = ENGLISH) -> dict[str, Any]:
    """Return the verdict, the data of `status` and `doctor`, and what is running. Blocks."""
    diagnosis = diagnoses.current(is_forced=is_reloaded)
    home = HomeWithDefaults(home.path)
    status: Mapping[str, Any]
    daemon: DaemonStatus | None
    try:
        reported = ask(home.path, STATUS)
    except (NoDaemonError, DaemonUnresponsiveError, DaemonStartingError):
        status = status_of(home)
        ((_, of_daemon),) = run_checks(home, {"daemon": check_daemon})
        daemon, annotations, desks = None, {}, []
    else:
        daemon = reported
        waiting = waiting_list(home, has_daemon=bool(reported["network"]))
        status = {"running": True, **reported, **diagnosis.stored, **waiting}
        if reported["sessions_replicated"] != diagnosis.stored["protection"]["replicated"]:
            status = {**status, **protection_status(home)}  # replication changes no file that a diagnosis watches
        of_daemon = [*status_findings(reported, is_isolated=reaches_no_member(home, reported))]
        annotations = annotations_of(home.path, [row["session"] for row in reported["newest"]])
        desks = ask(home.path, DESKS)["desks"]
    findings = [*diagnosis.findings, *(("daemon", finding) for finding in of_daemon)]
    seen = {finding.code for _, finding in findings}
    findings += [("daemon", finding) for finding in remembered_findings(home) if finding.code not in seen]
    findings = name_backup_work(findings, diagnosis.stored["failed_work"])
    verdict = decide_verdict(home, status["protection"], (finding for _, finding in findings), daemon, words)
    newest = _newest(home, status["newest"], annotations)
    shared = {desk["session"] for desk in desks}
    recorders = [folder for folder in screen_recorders(home.journals).values() if folder.name not in shared]
    return {
        "facts": {**UNKNOWN, **status, "newest": newest},
        "verdict": verdict,
        "is_volunteer": is_volunteer(home),
        "has_replica_fault": DISK_FAILURE in status["failed_work"],
        "findings": sorted(findings, key=lambda item: not item[1].stops),
        "labels": {
            row["session"]: annotations[row["session"]]["label"] if row["session"] in annotations else ""
            for row in newest
        },
        "desks": desks,
        "has_destination": bool(home.config().backup_to),
        "recorders": [recorder_state(folder) for folder in recorders],
    }


def _newest(home: Home, rows: Sequence[Any], annotations: Mapping[str, Any]) -> list[dict[str, Any]]:
    backups = KnownBackups.load(home.backups)
    return [
        {
            **row,
            "legal_hold": row["session"] in annotations and annotations[row["session"]]["legal_hold"],
            "protection": backups.protection(row),
            "recorder": recorder_of(home.journals, row["session"]) if row["state"] == "open" else None,
        }
        for row in sorted(rows, key=lambda row: -row["started"])
        if row["state"] != "deleted"
    ][:NEWEST]
