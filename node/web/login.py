"""Signing in and out, with name, passphrase and TOTP code, or with a one-time link."""

import re
from typing import Final

import trio
from fastapi import APIRouter, Request
from fastapi.responses import Response

from node.exits import CheckFailedError
from node.text.value_parsers import line
from node.web.accounts import LOGIN_S
from node.web.auth import Form, RateLimitError, accounts, cookie, own_page, visitor
from node.web.errors import retry_headers, status_of_error
from node.web.forms.refusals import refusals_of
from node.web.forms.state import RefusedForm
from node.web.rendering import page, see_other
from node.web.request_log import NOT_LOGGED, logs
from node.web.workstation_limit import OWN_LOGIN

router: Final = APIRouter(include_in_schema=False)
link_router: Final = APIRouter(include_in_schema=False)
PASSPHRASE_CHECKS: Final = trio.CapacityLimiter(1)
"""Allows one passphrase check at a time, because Argon2id uses 64 MiB for each."""
_LINKED_PAGE: Final = re.compile(r"/[a-z]*|/(?:sessions|play)/\w+")


@router.get("/login", dependencies=[NOT_LOGGED])
async def show_form(request: Request) -> Response:
    """Show the sign-in form.

    A browser withholds its cookie when it follows a link from another site or a file, so such a visitor is sent on to
    the page once more, now from here. That is not done for downloads, which no other site may start.
    """
    wanted = own_page(request.query_params.get("next", ""))
    answer = page(request, "login.html", link="", next=wanted)
    if request.headers.get("sec-fetch-site") == "cross-site" and _LINKED_PAGE.fullmatch(wanted.partition("?")[0]):
        answer.headers["refresh"] = f"0; url={wanted}"
    return answer


@router.post("/login", dependencies=[logs("sign in")])
async def sign_in(request: Request, sent: Form) -> Response:
    """Sign in with an account, and continue to the page that was asked for."""
    wanted = own_page(sent["next"])
    phrase = line(sent["passphrase"]).encode()
    try:
        request.app.state.attempts.take(sent["name"].strip().lower())
        login = await trio.to_thread.run_sync(
            accounts(request).sign_in, sent["name"], phrase, sent["code"], limiter=PASSPHRASE_CHECKS
        )
    except (CheckFailedError, RateLimitError) as error:
        refused = RefusedForm("/login", sent, refusals_of(error))
        answer = page(request, "login.html", status=status_of_error(error), refused=refused, link="", next=wanted)
        answer.headers.update(retry_headers(error))
        return answer
    return _start_login(request, login, wanted)


@link_router.get("/link/{secret}", dependencies=[NOT_LOGGED])
async def show_link(request: Request, secret: str) -> Response:
    """Show the page of a one-time sign-in link. It needs a click, so that link previews do not use the link up."""
    return page(request, "login.html", link=secret)


@link_router.post("/link/{secret}", dependencies=[logs("sign in with link")])
async def sign_in_with_link(request: Request, secret: str) -> Response:
    """Sign in with a one-time link, and continue to the page that it names."""
    return _start_login(request, accounts(request).redeem_link(secret), own_page(request.query_params.get("next", "")))


@router.post("/logout", dependencies=[OWN_LOGIN, logs("sign out")])
async def sign_out(request: Request) -> Response:
    """End the current login."""
    await visitor(request)
    accounts(request).sign_out(request.cookies[cookie(request)])
    answer = see_other("/login")
    answer.delete_cookie(cookie(request))
    return answer


def _start_login(request: Request, login: str, wanted: str = "/") -> Response:
    request.state.visitor = accounts(request).visitor(login)
    return set_login(request, see_other(wanted), login)


def set_login(request: Request, answer: Response, login: str) -> Response:
    """Make a response sign the browser in, and return it."""
    answer.set_cookie(cookie(request), login, max_age=LOGIN_S, httponly=True, samesite="strict")
    return answer
