"""The pages for network membership: creating a network, inviting members, choosing voters, and moving."""

from collections.abc import Mapping
from contextlib import suppress
from typing import Annotated, Final
from urllib.parse import urlencode

from fastapi import APIRouter, Query, Request
from fastapi.responses import Response

from consensus.ids import Network
from node.control.client import ask as ask_daemon
from node.exits import CommandError, ErrorId, UsageError
from node.health.calls import STATUS
from node.health.check_system import default_offer_gb
from node.health.finality import describe_finality
from node.health.isolation import reaches_no_member
from node.health.voter_changes import endorse, endorsement_warnings, tolerance_change
from node.home.data_directory import Home
from node.home.peer_names import ID_DIGITS
from node.joining.enrolment import FetchedNetwork
from node.joining.inviting import create_invitation
from node.joining.link import pasted_network
from node.joining.updating import find_update, install_update
from node.moving.move import MoveRequest, move_node, plan_move
from node.network_spec.calls import (
    CREATE_NETWORK,
    MEMBERS,
    RELOAD_NETWORK,
    CreateNetworkArguments,
    MemberList,
    MemberRow,
)
from node.network_spec.membership import former_network_file, former_networks, joined_network, terms_in
from node.network_spec.parameters import NEWEST_RULES
from node.network_spec.storage_terms import storage_fields
from node.text.value_parsers import decode_message, line
from node.web.auth import OPERATOR, Authenticated, Form, check_totp, requires_totp
from node.web.daemon_client import DaemonClientDep
from node.web.errors import forms_on, status_of_error
from node.web.forms.refusals import about_field, refusals_of
from node.web.forms.state import RefusedForm
from node.web.rendering import download_headers, page, restart_page, see_other
from node.web.request_log import NOT_LOGGED, add_log_details, logs
from node.web.settings.editing import read_setting

router: Final = APIRouter(prefix="/settings/network", dependencies=OPERATOR)
MEMBERS_SHOWN: Final = 100
"""The number of members on one page."""


def standalone_values(home: Home) -> dict[str, object]:
    """Return the data of the forms that create and join a network. Blocks."""
    return {
        "offer_gb": default_offer_gb(home),
        "is_loopback": home.config().transport == "loopback",
        "former": former_networks(home.former_networks),
    }


def offered_gb(sent: Mapping[str, str]) -> int:
    """Return the disk space that a form offers to other members. Raises FieldError."""
    return int(read_setting("replicas_gb", sent["gb"], "gb"))


def _member_values(home: Home, start: int) -> dict[str, object] | None:
    """Return the invitation and one page of members, or None if this node has no network. Blocks."""
    if (terms := joined_network(home)) is None:
        return None
    status = ask_daemon(home.path, STATUS)
    invitation, others = create_invitation(home, terms, status["addresses"], status["peers"])
    is_isolated = reaches_no_member(home, status)
    members = None
    with suppress(CommandError):  # the network has no chain
        members = ask_daemon(home.path, MEMBERS)
    return {
        "name": terms.genesis.name,
        "invitation": invitation.text(),
        "former": former_networks(home.former_networks),
        "storage": storage_fields(terms),
        "others": len(others),
        "members": members,
        "finality": [] if members is None else list(describe_finality(members["finality"], is_isolated=is_isolated)),
        "start": start,
        "shown": MEMBERS_SHOWN,
    }


def _chosen(members: MemberList, nodes: list[str], action: str) -> list[MemberRow]:
    """Return the members that a form names. Raises UsageError."""
    if action not in {"admit", "admit-no-vote", "dismiss"}:
        raise UsageError("the field `do` must be admit, admit-no-vote or dismiss")
    rows = [row for row in members["members"] if row["node"] in nodes]
    if not rows or len(rows) != len(set(nodes)):
        raise UsageError("no known member was chosen: go back and tick the members in the list")
    return rows


@router.get("", dependencies=[NOT_LOGGED])
async def show_membership(
    request: Request, ask: DaemonClientDep, start: Annotated[int, Query(ge=0)] = 0, saved: str = ""
) -> Response:
    """Show the invitation and the members, or the forms that create and join a network."""
    if (values := await ask.run_in_thread(_member_values, start)) is None:
        return page(request, "settings_standalone.html", await ask.run_in_thread(standalone_values))
    return page(request, "settings_network.html", values, saved=saved)


@router.post("/create", dependencies=[logs("create network"), forms_on("/settings/network")])
async def create_network(request: Request, ask: DaemonClientDep, who: Authenticated, sent: Form) -> Response:
    """Create a network. The daemon notices it and restarts as its founder."""
    name = line(sent["name"]).lower()
    offer = offered_gb(sent)
    await check_totp(request, who, sent)
    with about_field("name"):
        await ask(
            CREATE_NETWORK, CreateNetworkArguments(name=name, mode=sent["mode"], replicas_gb=offer, rules=NEWEST_RULES)
        )
    return restart_page(request, "/settings/network", joined=name)


def _named_network(home: Home, sent: Mapping[str, str]) -> tuple[FetchedNetwork, str]:
    """Return the network that a form names, and the same as text for the next form. Blocks."""
    from node.joining.fetch import network_from  # it loads the network stack

    link = sent["invitation"].strip()
    data = pasted_network(link) if link else sent["source"].encode() or sent["network"].encode("latin-1")
    if not data:
        raise UsageError("no network was given: paste an invitation or choose a network file", ErrorId.NETWORK_MISSING)
    network = network_from(data, "this", home, lambda _progress: None)
    return network, decode_message(data) if network.members else network.text


@router.post("/terms", dependencies=[logs("network show"), forms_on("/settings/network")])
async def review_terms(request: Request, ask: DaemonClientDep, sent: Form) -> Response:
    """Show a network's storage terms in the form that joins it."""
    network, source = await ask.run_in_thread(_named_network, sent)
    values = await ask.run_in_thread(standalone_values)
    values |= {"network": network, "source": source, "storage": storage_fields(network.terms), "offer_gb": sent["gb"]}
    return page(request, "settings_standalone.html", values)


def _move_request(home: Home, sent: Mapping[str, str]) -> tuple[MoveRequest, str]:
    """Return the move that a form asks for, and its destination as text for the next form. Blocks."""
    network, source = (None, "") if sent["to"] == "standalone" else _named_network(home, sent)
    return MoveRequest(network, force=bool(sent["force"]), leave_missing=bool(sent["leave_missing"])), source


async def _move_page(
    request: Request, ask: DaemonClientDep, wanted: MoveRequest, source: str, error: CommandError | None = None
) -> Response:
    plan = await ask.run_in_thread(plan_move, wanted)
    terms = None if wanted.network is None else wanted.network.terms
    values = {"plan": plan, "source": source, "terms": terms}
    if error is None:
        return page(request, "settings_move.html", values)
    refused = RefusedForm(request.url.path, request.state.fields, refusals_of(error))
    return page(request, "settings_move.html", values, status=status_of_error(error), refused=refused)


@router.post("/move/review", dependencies=[logs("network show"), forms_on("/settings/network")])
async def review_move(request: Request, ask: DaemonClientDep, sent: Form) -> Response:
    """Show what moving to another network, or to standalone use, would change."""
    return await _move_page(request, ask, *await ask.run_in_thread(_move_request, sent))


@router.post("/move", dependencies=[logs("network move")])
async def move_from_form(request: Request, ask: DaemonClientDep, who: Authenticated, sent: Form) -> Response:
    """Move the node. The daemon restarts at its destination."""
    await check_totp(request, who, sent)  # first, because the code expires while an invitation is fetched
    wanted, source = await ask.run_in_thread(_move_request, sent)
    add_log_details(request, to="standalone" if wanted.network is None else wanted.network.terms.genesis.name)
    try:
        await ask.run_in_thread(lambda home: move_node(home, wanted, wait=False))
    except CommandError as error:
        return await _move_page(request, ask, wanted, source, error)
    return restart_page(request, "/", is_moving=True)


@router.get("/file", dependencies=[logs("download network file")])
async def download_network_file(
    ask: DaemonClientDep, former: Annotated[str, Query(pattern="^([0-9a-f]{64})?$")] = ""
) -> Response:
    """Download the file of this network or of a former one, which auditors need to verify its proofs."""
    home = ask.home
    file = former_network_file(home.former_networks, Network(bytes.fromhex(former))) if former else home.network
    if (terms := await ask.run_in_thread(lambda _home: terms_in(file))) is None:
        raise UsageError("this node has no network file: create or join a network first")
    headers = download_headers(f"{terms.genesis.name}.network")
    return Response(file.read_bytes(), media_type="text/plain; charset=utf-8", headers=headers)


@router.get("/update", dependencies=[NOT_LOGGED])
async def review_update(request: Request, ask: DaemonClientDep) -> Response:
    """Show what the members' newer network file changes, if they have one."""
    return page(request, "settings_update.html", update=await ask.run_in_thread(find_update))


@router.post("/update", dependencies=[requires_totp, logs("network update"), forms_on("/settings/network/update")])
async def update_from_form(request: Request, ask: DaemonClientDep, sent: Form) -> Response:
    """Install the network file that the page showed. It needs a TOTP code, because a file can change the payouts."""
    update = await ask.run_in_thread(install_update, sent["fingerprint"])
    add_log_details(request, sequence=str(update.revision.terms.sequence))
    await ask(RELOAD_NETWORK)
    return restart_page(request, "/network", is_revised=True)


@router.get("/voters", dependencies=[NOT_LOGGED])
async def review_endorsement(request: Request, ask: DaemonClientDep, do: str = "") -> Response:
    """Show what admitting or dismissing the chosen members would mean."""
    members = await ask(MEMBERS)
    rows = _chosen(members, request.query_params.getlist("node"), do)
    warnings, _ = endorsement_warnings(members, rows, admit=do == "admit")
    change = tolerance_change(members, rows, admit=do == "admit")
    quorum = members["finality"]["quorum"]
    return page(request, "settings_voters.html", rows=rows, do=do, warnings=warnings, change=change, quorum=quorum)


def _review_of(_request: Request, sent: Mapping[str, str]) -> str:
    return f"/settings/network/voters?{urlencode({'do': sent['do'], 'node': sent['nodes'].split()}, doseq=True)}"


@router.post(
    "/voters", dependencies=[logs("endorse voters", "admit", "admit-no-vote", "dismiss"), forms_on(_review_of)]
)
async def endorse_voters(request: Request, ask: DaemonClientDep, who: Authenticated, sent: Form) -> Response:
    """Endorse the admission or dismissal of voters."""
    members = await ask(MEMBERS)
    rows = _chosen(members, sent["nodes"].split(), sent["do"])
    add_log_details(request, nodes=" ".join(row["node"][:ID_DIGITS] for row in rows))
    endorsement_warnings(members, rows, admit=sent["do"] == "admit")  # refuses to dismiss the last voter
    await check_totp(request, who, sent)
    admit, no_vote = sent["do"] != "dismiss", sent["do"] == "admit-no-vote"
    await ask.run_in_thread(lambda home: endorse(home, rows, admit=admit, no_vote=no_vote))
    return see_other("/settings/network?saved=endorsement")
