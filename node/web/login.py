"""Signing in and out, with name, passphrase and TOTP code, or with a one-time link."""

from typing import Final

import trio
from fastapi import APIRouter, Request
from fastapi.responses import Response

from node.exits import CheckFailedError
from node.value_parsers import line
from node.web.accounts import LOGIN_S
from node.web.auth import Form, accounts, cookie, visitor
from node.web.rendering import page, see_other
from node.web.request_log import NOT_LOGGED, logs

router: Final = APIRouter(include_in_schema=False)
link_router: Final = APIRouter(include_in_schema=False)
PASSPHRASE_CHECKS: Final = trio.CapacityLimiter(1)
"""Allows one passphrase check at a time, because Argon2id uses 64 MiB for each."""


@router.get("/login", dependencies=[NOT_LOGGED])
async def show_form(request: Request) -> Response:
    """Show the sign-in form."""
    return page(request, "login.html", link="", name="", wrong="")


@router.post("/login", dependencies=[logs("sign in")])
async def sign_in(request: Request, sent: Form) -> Response:
    """Sign in with an account."""
    request.app.state.attempts.take(sent["name"].strip().lower())
    known = accounts(request)
    phrase = line(sent["passphrase"]).encode()
    try:
        login = await trio.to_thread.run_sync(
            known.sign_in, sent["name"], phrase, sent["code"], limiter=PASSPHRASE_CHECKS
        )
    except CheckFailedError as error:
        return page(request, "login.html", status=403, link="", name=sent["name"], wrong=str(error))
    return _start_login(request, login)


@link_router.get("/link/{secret}", dependencies=[NOT_LOGGED])
async def show_link(request: Request, secret: str) -> Response:
    """Show the page of a one-time sign-in link. It needs a click, so that link previews do not use the link up."""
    return page(request, "login.html", link=secret)


@link_router.post("/link/{secret}", dependencies=[logs("sign in with link")])
async def sign_in_with_link(request: Request, secret: str) -> Response:
    """Sign in with a one-time link."""
    return _start_login(request, accounts(request).redeem_link(secret))


@router.post("/logout", dependencies=[logs("sign out")])
async def sign_out(request: Request) -> Response:
    """End the current login."""
    await visitor(request)
    accounts(request).sign_out(request.cookies[cookie(request)])
    answer = see_other("/login")
    answer.delete_cookie(cookie(request))
    return answer


def _start_login(request: Request, login: str) -> Response:
    request.state.visitor = accounts(request).visitor(login)
    return set_login(request, see_other("/"), login)


def set_login(request: Request, answer: Response, login: str) -> Response:
    """Make a response sign the browser in, and return it."""
    answer.set_cookie(cookie(request), login, max_age=LOGIN_S, httponly=True, samesite="strict")
    return answer
