"""The pages on which operators add and remove accounts."""

from collections.abc import Mapping
from typing import Final

import trio
from fastapi import APIRouter, Request
from fastapi.responses import Response

from node.exits import CheckFailedError
from node.wallet.passphrases import validate_new_passphrase
from node.wallet.sign_in_factors import new_totp_secret, otpauth
from node.web.accounts import ROLES, Accounts, Recorders
from node.web.auth import OPERATOR, Authenticated, Form, accounts, check_totp, cookie, own_page
from node.web.daemon_client import DaemonClientDep
from node.web.errors import forms_on
from node.web.forms.refusals import field_error
from node.web.forms.state import refused_form
from node.web.login import PASSPHRASE_CHECKS, set_login
from node.web.owner_check import check_launcher
from node.web.pages.i18n import translatable
from node.web.rendering import page, see_other
from node.web.request_log import NOT_LOGGED, add_log_details, logs
from node.web.settings.workstations import chosen_limit, limit_choices

router: Final = APIRouter(prefix="/settings/accounts", dependencies=[*OPERATOR, forms_on("/settings/accounts")])


def authenticator_values(request: Request, name: str) -> dict[str, str]:
    """Return a TOTP secret to enrol. A refused form keeps its secret, which the app may have scanned already."""
    refused = refused_form(request)
    secret = (refused and refused.sent.get("secret")) or new_totp_secret()
    return {"secret": secret[:32], "otpauth": otpauth(name, secret[:32])}


def _enrol(
    known: Accounts, sent: Mapping[str, str], passphrase: bytes, recorders: Recorders, *, is_first: bool
) -> list[str]:
    """Create the account and return its recovery codes. Only one call runs at a time."""
    if is_first and known.operators():
        raise CheckFailedError("another operator account was created meanwhile: sign in with it to add more")
    role = "operator" if is_first else sent["role"]
    known.enrol(sent["name"], role, passphrase, sent["secret"], sent["new_code"], recorders)
    if is_first:
        known.set_local_account(sent["name"])
    return known.new_recovery_codes(sent["name"])


@router.get("", dependencies=[NOT_LOGGED])
async def show_accounts(request: Request, ask: DaemonClientDep) -> Response:
    """List the accounts."""
    known = accounts(request)
    values: dict[str, object] = {
        "accounts": [{**account, "codes": known.recovery_codes_left(account["name"])} for account in known.all()],
        "damage": known.damage("accounts"),
        "is_first": not known.operators(),
        "roles": list(ROLES),
        "workstations": await ask.run_in_thread(limit_choices),
        "next": request.query_params.get("next", ""),
    }
    return page(request, "settings_accounts.html", values | authenticator_values(request, ""))


@router.post("", dependencies=[logs("add account")])
async def add_account(request: Request, ask: DaemonClientDep, who: Authenticated, sent: Form) -> Response:
    """Add an account. The first operator account needs no other account's code, and replaces the link's login."""
    known = accounts(request)
    is_first = not known.operators()
    if is_first:
        add_log_details(request, role="operator")
    name = known.check_unused(sent["name"])
    passphrase = validate_new_passphrase(sent["passphrase"], sent["again"])
    known.check_authenticator(sent["secret"], sent["new_code"])
    recorders = None if is_first else await ask.run_in_thread(chosen_limit, request, sent)
    if is_first:
        await check_launcher(request, who, sent)
    else:
        await check_totp(request, who, sent)
    codes = await trio.to_thread.run_sync(
        lambda: _enrol(known, sent, passphrase, recorders, is_first=is_first), limiter=PASSPHRASE_CHECKS
    )
    login = known.login_for(name) if is_first else None
    if login is not None:
        known.sign_out(request.cookies[cookie(request)])
        request.state.visitor = known.visitor(login)  # the page's forms need the new login's CSRF token
    following = own_page(sent["next"], "/settings/accounts")
    answer = page(request, "settings_codes.html", name=name, codes=codes, next=following)
    return answer if login is None else set_login(request, answer, login)


@router.post("/limit", dependencies=[logs("limit account")])
async def limit_account(request: Request, ask: DaemonClientDep, who: Authenticated, sent: Form) -> Response:
    """Choose the workstations whose sessions an account may see."""
    known = accounts(request)
    recorders = await ask.run_in_thread(chosen_limit, request, sent)
    if recorders is not None and known.operators() == [sent["name"].strip().lower()]:
        raise field_error("name", translatable("This is the last operator who can manage accounts. Add another first."))
    await check_totp(request, who, sent)
    known.limit(sent["name"], recorders)
    return see_other("/settings/accounts")


@router.post("/remove", dependencies=[logs("remove account")])
async def remove_account(request: Request, who: Authenticated, sent: Form) -> Response:
    """Remove an account. Removing the last operator needs an explicit confirmation."""
    known = accounts(request)
    name = sent["name"].strip().lower()
    if known.operators() == [name] and not sent["lock_out"]:
        raise field_error("lock_out", translatable("This is the last operator. Add another first, or tick this box."))
    await check_totp(request, who, sent)
    known.remove(name)
    return see_other("/settings/accounts")
