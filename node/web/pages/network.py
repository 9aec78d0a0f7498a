"""The network page: the members, this node's part in the network, and the chain's state under details."""

from collections.abc import Callable
from typing import Final, TypedDict

from fastapi import APIRouter, Request
from fastapi.responses import Response

from node.alerts.findings import Finding
from node.control.client import ask
from node.exits import ErrorId, UsageError
from node.health.calls import STATUS
from node.health.doctor import status_findings
from node.health.isolation import reaches_no_member
from node.health.language import ENGLISH, Language
from node.health.network_summary import NetworkSummary, summarise_network
from node.health.status import RunningStatus, stored_status
from node.health.waiting.listing import waiting_list
from node.home.data_directory import Home
from node.joining.link import pasted_network
from node.moving.move import join_or_move
from node.network_spec.credit_limit import credit_limit_bytes
from node.network_spec.membership import joined_network
from node.network_spec.network_file import NetworkTerms
from node.network_spec.storage_terms import storage_fields
from node.network_spec.timeline import calendar_of
from node.sessions.calls import DEVICES, DeviceRow
from node.sessions.storage.replica_disk import DISK_FAILURE
from node.web.accounts import Scope
from node.web.auth import Authenticated, Form, check_totp, needs
from node.web.daemon_client import DaemonClientDep
from node.web.errors import forms_on
from node.web.forms.refusals import about_field
from node.web.owner_check import check_launcher
from node.web.pages.network_pictures import NetworkPictures, network_pictures
from node.web.rendering import localizer_of, page, restart_page, see_other
from node.web.request_log import NOT_LOGGED, logs
from node.web.settings.network import MEMBERS_SHOWN, offered_gb

router: Final = APIRouter()


class _NetworkView(TypedDict):
    facts: RunningStatus
    summary: NetworkSummary
    pictures: NetworkPictures
    findings: list[Finding]
    members_shown: int
    credit_limit: int
    devices: list[DeviceRow]
    epoch_start: Callable[[int], int] | None


def network(home: Home, words: Language = ENGLISH) -> _NetworkView:
    """Return the data of `status` and `explain`. Blocks."""
    reported_status, waiting = ask(home.path, STATUS), waiting_list(home, has_daemon=False)
    status: RunningStatus = {"running": True, **reported_status, **stored_status(home), **waiting}
    reported = status_findings(status, is_isolated=reaches_no_member(home, status))
    findings = [finding for finding in reported if finding.code != "replicas.refused"]  # it has its own section
    if disk_problem := status["failed_work"].get(DISK_FAILURE):
        findings.insert(0, Finding("replicas.disk", disk_problem))
    terms = joined_network(home)
    return {
        "facts": status,
        "summary": summarise_network(home, status, words),
        "pictures": network_pictures(home),
        "findings": findings,
        "members_shown": MEMBERS_SHOWN,
        "credit_limit": credit_limit_bytes(status["replicas_held"], status["replica_bytes"]),
        "devices": ask(home.path, DEVICES)["devices"],
        "epoch_start": None if terms is None else calendar_of(terms).starts,
    }


def join(home: Home, data: bytes, replicas_gb: int) -> NetworkTerms:
    """Join the network of an invitation or a network file, and return its specification.

    Blocks; raises UsageError or UnavailableError.
    """
    from node.joining.fetch import network_from  # it loads the network stack, which no other page needs

    joined = network_from(data, "this", home, lambda _progress: None)
    join_or_move(home, joined, replicas_gb, wait=False)
    return joined.terms


@router.get("/network", dependencies=[NOT_LOGGED])
async def show_network(request: Request, ask: DaemonClientDep, who: Authenticated) -> Response:
    """Show the network. Without one, an operator gets the forms that create or join one."""
    if ask.home.network.exists():
        return page(request, "network.html", **await ask.run_in_thread(network, localizer_of(request)))
    if who.csrf and Scope.OPERATE in who.scopes:
        return see_other("/settings/network")
    return page(request, "no_network.html")


@router.post("/join", dependencies=[needs(Scope.OPERATE), logs("join from form"), forms_on("/settings/network")])
async def join_from_form(request: Request, ask: DaemonClientDep, who: Authenticated, sent: Form) -> Response:
    """Join a network with an invitation or a network file. The daemon notices it and restarts.

    An account confirms this with its TOTP code, and the launcher's login with the vault's passphrase.
    """
    replicas_gb = offered_gb(sent)
    link = sent["invitation"].strip()
    data = pasted_network(link) if link else sent["network"].encode("latin-1")
    if not data:
        raise UsageError("no network was given: paste an invitation or choose a network file", ErrorId.NETWORK_MISSING)
    if who.csrf and who.name:
        await check_totp(request, who, sent)
    await check_launcher(request, who, sent)
    with about_field("invitation" if link else "network"):
        terms = await ask.run_in_thread(join, data, replicas_gb)
    return restart_page(request, "/", joined=terms.genesis.name, storage=storage_fields(terms))
