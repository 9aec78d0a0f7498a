"""The page on which operators create and revoke API tokens."""

from typing import Final

from fastapi import APIRouter, Request
from fastapi.responses import Response

from node.web.accounts import Scope
from node.web.auth import OPERATOR, Authenticated, Form, accounts, check_totp
from node.web.daemon_client import DaemonClientDep
from node.web.errors import forms_on
from node.web.forms.refusals import field_error
from node.web.pages.i18n import translatable
from node.web.rendering import page, see_other
from node.web.request_log import NOT_LOGGED, add_log_details, logs
from node.web.settings.workstations import chosen_limit, limit_choices

router: Final = APIRouter(prefix="/settings/tokens", dependencies=[*OPERATOR, forms_on("/settings/tokens")])


async def _page(request: Request, token: str = "") -> Response:
    tokens = sorted(accounts(request).tokens(), key=lambda token: token["name"])
    damage = accounts(request).damage("tokens")
    values = {"workstations": await request.app.state.ask.run_in_thread(limit_choices), "scopes": list(Scope)}
    return page(request, "settings_tokens.html", values, tokens=tokens, damage=damage, token=token)


@router.get("", dependencies=[NOT_LOGGED])
async def show_tokens(request: Request) -> Response:
    """List the tokens."""
    return await _page(request)


@router.post("", dependencies=[logs("create token")])
async def create_token(request: Request, ask: DaemonClientDep, who: Authenticated, sent: Form) -> Response:
    """Create a token and show it once."""
    known = accounts(request)
    scopes = frozenset(scope for scope in Scope if f"scope {scope}" in sent)
    add_log_details(request, scope=" ".join(sorted(scopes)))
    known.check_unused_token(sent["name"])
    if not scopes:
        raise field_error("scopes", translatable("Choose at least one permission."))
    recorders = await ask.run_in_thread(chosen_limit, request, sent)
    await check_totp(request, who, sent)
    token = known.issue_token(sent["name"], scopes, recorders)
    return await _page(request, token=token)


@router.post("/revoke", dependencies=[logs("revoke token")])
async def revoke_token(request: Request, sent: Form) -> Response:
    """Revoke a token. This only narrows access and may be urgent, so it needs no TOTP code."""
    accounts(request).revoke(sent["name"])
    return see_other("/settings/tokens")
