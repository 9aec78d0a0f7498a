"""The backups page: whether the recordings are safe, and what is known about each destination."""

from collections.abc import Mapping
from contextlib import suppress
from typing import Final, NamedTuple, TypedDict

from fastapi import APIRouter, Request
from fastapi.responses import Response

from node.backup.calls import BACKUPS, BackupsArguments, BackupsResult
from node.backup.checks.results import COVERAGE_DAYS, CheckSummary, check_summary
from node.backup.last_run import incomplete_warning, load_overdue_warning, load_shown_status
from node.backup.options import effective_config
from node.backup.restores.findings import count_missing_sessions
from node.backup.unplugging import is_ready_to_unplug
from node.backup_destinations.cache import read_cached_snapshots
from node.backup_destinations.manage import DestinationStatus, list_destinations
from node.backup_destinations.outcomes import SCRUB, load_failed_checks
from node.backup_destinations.registry import backup_targets
from node.backup_destinations.repository import HomeCopy
from node.control.client import ask
from node.exits import CommandError
from node.health.status import protection_status
from node.health.verdict import backups_verdict
from node.home.data_directory import Home
from node.jobs.start_at_login import login_start
from node.sessions.deletions.queries import read_deleted
from node.sessions.protection import ProtectionTotals
from node.sessions.storage.own_lease import OwnLease
from node.web.accounts import Scope
from node.web.auth import Authenticated, Form, confirms_with_passphrase, needs
from node.web.daemon_client import DaemonClientDep
from node.web.errors import forms_on
from node.web.folders import backup_places, browse
from node.web.forms.state import refused_form
from node.web.rendering import localizer_of, page, see_other
from node.web.request_log import NOT_LOGGED, logs
from node.web.settings.sections import group_forms
from pipeline.clock import wall_ms

router: Final = APIRouter()
RELOAD_S: Final = 2


class _DestinationView(NamedTuple):
    status: DestinationStatus
    check: CheckSummary
    snapshots: list[HomeCopy]
    missing_sessions: int
    """The number of its sessions that the library lacks."""
    may_unplug: bool


class _BackupsView(TypedDict):
    to: str
    made: int
    destinations: list[_DestinationView]
    job: BackupsResult
    protection: ProtectionTotals
    lease: OwnLease | None
    warnings: Mapping[str, str]
    """By the code of their finding."""


def backups(home: Home) -> _BackupsView:
    """Return the locally cached state of the backups. A bucket may be slow, so none is contacted."""
    configured = home.config().backup_to
    job = BackupsResult(doing=None)
    if configured:  # asked first, so that the result of a job that has just ended is shown
        with suppress(CommandError, OSError):
            job = ask(home.path, BACKUPS)
    account = load_shown_status(home.backups)
    status = protection_status(home)
    warnings = dict(status["backup_warnings"])
    if configured and (late := load_overdue_warning(home.backups, wall_ms())):
        warnings["backup.late"] = late
    elif incomplete := incomplete_warning(account):
        warnings.setdefault("backup.failed", incomplete)
    if damage := load_failed_checks(home.backups).get(SCRUB):
        warnings["sessions.damaged"] = damage
    return {
        "to": configured,
        "made": account.made,
        "destinations": [_view_of(home, each) for each in list_destinations(home, read_deleted(home.records))],
        "job": job,
        "protection": status["protection"],
        "lease": status["lease"],
        "warnings": warnings,
    }


def _view_of(home: Home, status: DestinationStatus) -> _DestinationView:
    key = status.destination.key
    return _DestinationView(
        status,
        check_summary(home.backups, key, wall_ms()),
        read_cached_snapshots(home.backups, key),
        count_missing_sessions(home.backups, key),
        may_unplug=bool(status.is_connected) and is_ready_to_unplug(home, status.destination),
    )


def _form_values(home: Home, folder: str | None) -> dict[str, object]:
    """Return what an operator needs to choose a destination. `folder` is the one that the picker has opened. Blocks."""
    in_use = backup_targets(home.backups, home.config().backup_to).values()
    login = None
    with suppress(CommandError):  # `doctor` names an unusable vault, and this page is needed most then
        login = login_start(home)
    return group_forms(home, "/backups") | {
        "config": effective_config(home),
        "login": login,
        "places": [disk for disk in backup_places(home.path) if str(disk.folder) not in in_use],
        "browsed": None if folder is None else browse(folder, for_new_backup=True),
    }


@router.get("/backups", dependencies=[NOT_LOGGED])
async def show_backups(
    request: Request, ask: DaemonClientDep, who: Authenticated, folder: str | None = None, saved: str = ""
) -> Response:
    """Show the backups. While a job runs, the page has no forms, and reloads until it can show the result."""
    values = await ask.run_in_thread(backups)
    doing = values["job"]["doing"]
    may_change = bool(who.csrf) and Scope.OPERATE in who.scopes and (not doing or refused_form(request))
    forms = await ask.run_in_thread(_form_values, folder) if may_change else {}
    forms["may_confirm"] = may_change and (bool(who.name) or confirms_with_passphrase(request, who))
    verdict = await ask.run_in_thread(backups_verdict, values["protection"], values["warnings"], localizer_of(request))
    shown = {**values, **forms, "verdict": verdict, "coverage_days": COVERAGE_DAYS}
    answer = page(request, "backups.html", shown, may_change=may_change, saved=saved)
    if doing and not may_change:
        answer.headers["refresh"] = str(RELOAD_S)
    return answer


@router.post(
    "/backups",
    dependencies=[needs(Scope.OPERATE), logs("start job", "backup", "drill", "full_drill"), forms_on("/backups")],
)
async def start_job(ask: DaemonClientDep, sent: Form) -> Response:
    """Start a backup or a restore test."""
    await ask(BACKUPS, BackupsArguments(do=sent["do"]))
    return see_other("/backups")
