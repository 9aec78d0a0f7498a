"""The page on which a volunteer sees, limits and refuses the owners of replicas."""

from collections.abc import Mapping
from typing import Annotated, Final

from fastapi import APIRouter, Query, Request
from fastapi.responses import Response

from consensus.ids import NodeId
from node.exits import UsageError
from node.text import value_parsers
from node.volunteering.owners import limit_owner, list_owners, parse_limit
from node.web.auth import OPERATOR, Form
from node.web.daemon_client import DaemonClientDep
from node.web.errors import forms_on
from node.web.forms.refusals import FieldError, Refusal
from node.web.pages.i18n import translatable
from node.web.rendering import page, see_other
from node.web.request_log import NOT_LOGGED, add_log_details, logs
from node.web.settings.network import MEMBERS_SHOWN

router: Final = APIRouter(prefix="/settings/owners", dependencies=OPERATOR)


@router.get("", dependencies=[NOT_LOGGED])
async def show_owners(
    request: Request, ask: DaemonClientDep, start: Annotated[int, Query(ge=0)] = 0, saved: str = ""
) -> Response:
    """Show how much each owner stores on this node."""
    listing = await ask.run_in_thread(list_owners)
    return page(request, "settings_owners.html", listing=listing, start=start, shown=MEMBERS_SHOWN, saved=saved)


def _chosen_limit(sent: Mapping[str, str]) -> int | None:
    if sent["do"] == "allow":
        return None
    try:
        return 0 if sent["do"] == "refuse" else parse_limit(sent["size"])
    except value_parsers.InvalidValueError as error:
        refusal = Refusal(translatable("Enter a size such as 500 MB or 5 GB."), ("size",))
        raise FieldError(str(error), refusal) from error


def _page_of(_request: Request, sent: Mapping[str, str]) -> str:
    return f"/settings/owners?start={sent['start'] if sent['start'].isdecimal() else 0}"


@router.post("", dependencies=[logs("change owner limit"), forms_on(_page_of)])
async def change_owner_limit(request: Request, ask: DaemonClientDep, sent: Form) -> Response:
    """Limit or refuse an owner, or undo that."""
    try:
        owner = value_parsers.key(sent["node"])
    except value_parsers.InvalidValueError as error:
        raise UsageError(str(error)) from error
    limit = _chosen_limit(sent)
    add_log_details(request, node=owner, limit="none" if limit is None else str(limit))
    await ask.run_in_thread(limit_owner, NodeId(bytes.fromhex(owner)), limit)
    return see_other(f"{_page_of(request, sent)}&saved=limit")
