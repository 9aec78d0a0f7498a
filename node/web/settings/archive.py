"""The page on which a workstation names its archive, and an archive accepts its workstations."""

from collections.abc import Mapping
from pathlib import Path
from typing import Final

from fastapi import APIRouter, Request
from fastapi.responses import Response

from node.appliance.outdated_units import is_denied, reinstall_command
from node.exits import UsageError
from node.health.calls import STATUS
from node.home.data_directory import Home
from node.sessions.archive.links import ArchiveLinks, Side
from node.sessions.archive.manage import LinkRequest, add_link, earlier_sessions, queue_sessions
from node.sessions.archive.removal import collect_last, remove_link
from node.sessions.archive.status import archive_status
from node.sessions.local_fallback import NodeCaller
from node.text import value_parsers
from node.wallet.handover import to_identity
from node.web.auth import OPERATOR, Form
from node.web.daemon_client import DaemonClientDep
from node.web.errors import forms_on
from node.web.forms.refusals import field_error
from node.web.owner_check import requires_owner
from node.web.pages.i18n import translatable
from node.web.rendering import page, see_other
from node.web.request_log import NOT_LOGGED, add_log_details, logs
from node.web.settings.backups import read_bucket

ADDRESS: Final = "/settings/archive"
router: Final = APIRouter(prefix=ADDRESS, dependencies=[*OPERATOR, forms_on(ADDRESS)])


@router.get("", dependencies=[NOT_LOGGED])
async def show_archive(request: Request, ask: DaemonClientDep) -> Response:
    """Show this node's key, its archives and its sources."""
    status = await ask.run_in_thread(archive_status)
    return page(request, "settings_archive.html", status, key=(await ask(STATUS))["node"])


def _request(sent: Mapping[str, str]) -> LinkRequest:
    try:
        key = value_parsers.key(sent["key"])
        to_identity(b"", bytes.fromhex(key))  # most typing errors give no public key
    except (value_parsers.InvalidValueError, UsageError):
        raise field_error("key", translatable("Copy all 64 characters of the other computer's key.")) from None
    try:
        limit = value_parsers.size(sent["limit"], "gb") if sent["limit"].strip() else None
    except value_parsers.InvalidValueError:
        raise field_error("limit", translatable("Enter a size such as 500 MB or 5 GB.")) from None
    location = value_parsers.line(sent["to"])
    if location.startswith("/"):
        return LinkRequest(key, sent["name"], location, limit)
    if not location.lower().startswith(("http://", "https://")):
        raise field_error("to", translatable("Enter the full path of a folder, or the URL of a bucket."))
    settings, credentials = read_bucket(sent)
    return LinkRequest(key, sent["name"], location, limit, credentials=credentials, region=settings["backup_region"])


async def _add(request: Request, ask: DaemonClientDep, side: Side, sent: Mapping[str, str]) -> Response:
    wanted = _request(sent)
    add_log_details(request, node=wanted.key, place=wanted.location)
    if wanted.location.startswith("/") and await ask.run_in_thread(is_denied, Path(wanted.location)):
        raise UsageError(
            "the service may not use this folder yet: add it with the command that `lucid-node archive --help` shows, "
            f"then run {reinstall_command(ask.home)}"
        )
    await ask.run_in_thread(add_link, side, wanted)
    return see_other(ADDRESS)


@router.post("/add", dependencies=[requires_owner, logs("archive add")])
async def add_archive(request: Request, ask: DaemonClientDep, sent: Form) -> Response:
    """Deliver new recordings to an archive."""
    return await _add(request, ask, "to", sent)


@router.post("/accept", dependencies=[requires_owner, logs("archive accept")])
async def accept_source(request: Request, ask: DaemonClientDep, sent: Form) -> Response:
    """Collect the recordings of a workstation."""
    return await _add(request, ask, "from", sent)


def _known(home: Home, side: Side, key: str) -> str:
    if key not in ArchiveLinks(home.archive).keys(side):
        raise UsageError("this archive or workstation has been removed: reload the page")
    return key


@router.post("/send", dependencies=[requires_owner, logs("archive send")])
async def send_earlier(request: Request, ask: DaemonClientDep, sent: Form) -> Response:
    """Queue the recordings from before an archive was added."""
    key = await ask.run_in_thread(_known, "to", sent["node"])
    add_log_details(request, node=key)
    await ask.run_in_thread(queue_sessions, key, await ask.run_in_thread(earlier_sessions, key, None))
    return see_other(ADDRESS)


@router.post("/remove", dependencies=[requires_owner, logs("archive remove")])
async def remove_archive(request: Request, ask: DaemonClientDep, sent: Form) -> Response:
    """Stop delivering, or collect once more and stop."""
    side: Side = "to" if sent["side"] == "to" else "from"
    key = await ask.run_in_thread(_known, side, sent["node"])
    add_log_details(request, node=key)
    if side == "from":
        last = await ask.run_in_thread(lambda home: collect_last(NodeCaller(home, None), key))
        if last.problem and not sent.get("anyway"):
            raise UsageError(
                f"its last deliveries could not be collected ({last.problem}): correct that, or remove it anyway"
            )
    await ask.run_in_thread(remove_link, side, key)
    return see_other(ADDRESS)
