"""The page on which a person of any role changes their own passphrase, authenticator app and recovery codes."""

from typing import Final

import trio
from fastapi import APIRouter, Depends, Request
from fastapi.responses import Response

from node.exits import CheckFailedError
from node.text.value_parsers import line
from node.wallet.passphrases import validate_new_passphrase
from node.web.auth import Authenticated, Form, accounts, check_totp, requires_login
from node.web.errors import forms_on
from node.web.login import PASSPHRASE_CHECKS, set_login
from node.web.rendering import page, see_other
from node.web.request_log import NOT_LOGGED, logs
from node.web.settings.accounts import authenticator_values
from node.web.workstation_limit import OWN_LOGIN

router: Final = APIRouter(
    prefix="/settings/account", dependencies=[OWN_LOGIN, requires_login, forms_on("/settings/account")]
)


async def _require_account(who: Authenticated) -> None:
    if not who.name:
        raise CheckFailedError("you signed in with a link, which has no account: sign in with your name instead")


def _renew_login(request: Request, name: str, what: str) -> Response:
    """Keep this browser signed in after a change that ended all of the account's logins."""
    return set_login(request, see_other(f"/settings/account?saved={what}"), accounts(request).login_for(name))


@router.get("", dependencies=[NOT_LOGGED])
async def show_own_account(request: Request, who: Authenticated, saved: str = "") -> Response:
    """Show the forms for the visitor's account."""
    values = {"codes_left": accounts(request).recovery_codes_left(who.name), "saved": saved}
    return page(request, "settings_account.html", values | authenticator_values(request, who.name))


@router.post("/passphrase", dependencies=[Depends(_require_account), logs("change own passphrase")])
async def change_own_passphrase(request: Request, who: Authenticated, sent: Form) -> Response:
    """Change the passphrase, and sign out the account's other browsers."""
    new = validate_new_passphrase(sent["passphrase"], sent["again"])
    await check_totp(request, who, sent)
    change = accounts(request).change_passphrase
    await trio.to_thread.run_sync(change, who.name, line(sent["current"]).encode(), new, limiter=PASSPHRASE_CHECKS)
    return _renew_login(request, who.name, "passphrase")


@router.post("/authenticator", dependencies=[Depends(_require_account), logs("replace own authenticator")])
async def replace_own_authenticator(request: Request, who: Authenticated, sent: Form) -> Response:
    """Move the account to another authenticator app, given the passphrase and an old TOTP code or a recovery code."""
    known = accounts(request)
    known.check_authenticator(sent["secret"], sent["new_code"])
    request.app.state.attempts.take(who.name)
    arguments = who.name, line(sent["current"]).encode(), sent["code"], sent["secret"]
    await trio.to_thread.run_sync(known.replace_authenticator, *arguments, limiter=PASSPHRASE_CHECKS)
    return _renew_login(request, who.name, "authenticator")


@router.post("/recovery", dependencies=[Depends(_require_account), logs("renew own recovery codes")])
async def renew_own_recovery_codes(request: Request, who: Authenticated, sent: Form) -> Response:
    """Replace the recovery codes and show them once."""
    await check_totp(request, who, sent)
    codes = await trio.to_thread.run_sync(accounts(request).new_recovery_codes, who.name)
    return page(request, "settings_codes.html", name=who.name, codes=codes, next="/settings/account")
