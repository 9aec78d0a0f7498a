"""The page on which operators create and revoke API tokens."""

from collections.abc import Mapping
from typing import Final

from fastapi import APIRouter, Request
from fastapi.responses import Response

from node.exits import CommandError, UsageError
from node.web.accounts import Scope
from node.web.auth import Authenticated, Form, accounts, check_totp
from node.web.rendering import see_other
from node.web.request_log import NOT_LOGGED, add_log_details, logs
from node.web.settings.forms import OPERATOR, form_page

router: Final = APIRouter(prefix="/settings/tokens", dependencies=OPERATOR)


def _page(request: Request, sent: Mapping[str, str], error: CommandError | None = None, token: str = "") -> Response:
    tokens = sorted(accounts(request).tokens(), key=lambda token: token["name"])
    return form_page(request, "settings_tokens.html", error, tokens=tokens, scopes=list(Scope), sent=sent, token=token)


@router.get("", dependencies=[NOT_LOGGED])
async def show_tokens(request: Request) -> Response:
    """List the tokens."""
    return _page(request, {})


@router.post("", dependencies=[logs("create token")])
async def create_token(request: Request, who: Authenticated, sent: Form) -> Response:
    """Create a token and show it once."""
    known = accounts(request)
    scopes = frozenset(scope for scope in Scope if f"scope {scope}" in sent)
    add_log_details(request, scope=" ".join(sorted(scopes)))
    try:
        known.check_unused_token(sent["name"])
        if not scopes:
            raise UsageError("the token would allow nothing: choose at least one scope")
        await check_totp(request, who, sent)
        token = known.issue_token(sent["name"], scopes)
    except CommandError as error:
        return _page(request, sent, error)
    return _page(request, {}, token=token)


@router.post("/revoke", dependencies=[logs("revoke token")])
async def revoke_token(request: Request, sent: Form) -> Response:
    """Revoke a token. This only narrows access and may be urgent, so it needs no TOTP code."""
    accounts(request).revoke(sent["name"])
    return see_other("/settings/tokens")
