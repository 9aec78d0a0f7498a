"""Who is asking, and whether he may: what each route stands behind.

A browser has a cookie and brings `csrf` with what it sends; a program brings `Authorization: Bearer TOKEN`, and no cookie counts then.
"""

import hmac
import math
import re
import time
from collections.abc import Callable, Iterator
from typing import Annotated, Any, Final
from urllib.parse import parse_qsl

import trio
from fastapi import Depends, Request

from node.exits import CheckFailedError, CommandError, UsageError
from node.web.accounts import Accounts, Scope, Visitor

FIELDS_MAX: Final = 100
BOUNDARY: Final = re.compile(r'multipart/form-data\s*;\s*boundary="?([!-~]{1,70}?)"?\s*$', re.IGNORECASE)
COOKIE: Final = "lucid"


class NotAuthenticatedError(CommandError):
    """Nobody has signed in, or the token is none."""

    code = CheckFailedError.code


class RateLimitError(CommandError):
    """Somebody asks more often than he may."""

    code = CheckFailedError.code

    def __init__(self, wait_s: float, sentence: str = "") -> None:
        self.wait_s = math.ceil(wait_s)
        super().__init__(sentence or f"this was asked too often: ask again in {self.wait_s} s")


class Pace:
    """So many requests at once for each name, and so many more a second."""

    def __init__(self, most: int, each_s: float, now: Callable[[], float] = time.monotonic) -> None:
        self._most, self._each_s, self._now = most, each_s, now
        self._full_at = dict[str, float]()

    def take(self, name: str) -> None:
        """Count one; raises TooMany."""
        now, gain_s = self._now(), 1 / self._each_s
        self._full_at = {key: at for key, at in self._full_at.items() if at > now}
        full_at = max(now, self._full_at.get(name, now)) + gain_s
        if full_at - now > self._most * gain_s:
            raise RateLimitError(full_at - now - self._most * gain_s)
        self._full_at[name] = full_at


def accounts(request: Request) -> Accounts:
    """Those of this home."""
    found: Accounts = request.app.state.accounts
    return found


def cookie(request: Request) -> str:
    """What it is called: a browser shows the cookies of one port to all others of its machine."""
    return f"{COOKIE}-{request.url.port or 80}"


async def form(request: Request) -> dict[str, str]:
    """The fields of what a form has sent; raises Usage. One that is missing is empty, and a file has a letter of Latin-1 for each byte."""
    body, boundary = await request.body(), BOUNDARY.match(request.headers.get("content-type", ""))
    try:
        if boundary is not None:
            pairs = list(_parts(body, boundary[1].encode()))
        else:
            pairs = parse_qsl(body.decode(), keep_blank_values=True, max_num_fields=FIELDS_MAX)
    except ValueError:
        raise UsageError(f"a form sends UTF-8, and {FIELDS_MAX} fields at the most") from None
    return _Fields(pairs)


def _parts(body: bytes, boundary: bytes) -> Iterator[tuple[str, str]]:
    """The fields of multipart/form-data (RFC 7578), which forms with files send."""
    for part in (b"\r\n" + body).split(b"\r\n--" + boundary)[1 : FIELDS_MAX + 1]:
        head, _, data = part.partition(b"\r\n\r\n")
        if (name := re.search(rb'[; ]name="([^"]*)"', head)) is not None:
            yield name[1].decode(), data.decode("latin-1" if b"filename=" in head else "utf-8")


class _Fields(dict[str, str]):
    def __missing__(self, _name: str) -> str:
        return ""


Form = Annotated[dict[str, str], Depends(form)]
"""The type of a route's argument that has what a form sent."""


def _found(request: Request) -> Visitor | None:
    """Whose token or login it is that comes with a request."""
    kind, _, token = request.headers.get("authorization", "").partition(" ")
    known = accounts(request)
    if kind.lower() == "bearer":
        return known.program(token.strip())
    return known.visitor(request.cookies.get(cookie(request), ""))


def named(who: Visitor) -> str:
    """By what his requests are counted."""
    return f"{'account' if who.csrf else 'program'} {who.name}"


def still_may(request: Request, scope: Scope) -> bool:
    """Whether who has asked is still let in: a long answer ends when a token is revoked."""
    found = _found(request)
    return found is not None and scope in found.scopes


async def visitor(request: Request) -> Visitor:
    """Who is asking; raises SignedOut, TooMany, and Refuted for what another page has sent in his name."""
    found = _found(request)
    if found is None:
        raise NotAuthenticatedError(
            "sign in first, or bring a token that is still good: `lucid-node web token add NAME --scope SCOPE` makes one"
        )
    request.app.state.pace.take(named(found))
    if found.csrf and request.method not in {"GET", "HEAD"}:
        brought = request.headers.get("x-csrf") or (await form(request))["csrf"]
        if not hmac.compare_digest(brought.encode(), found.csrf.encode()):
            raise CheckFailedError(
                "this form is not one of this page, or is older than your login: load the page again"
            )
    request.state.visitor = found
    return found


Signed = Annotated[Visitor, Depends(visitor)]
"""The type of a route's argument that is who has signed in."""


def needs(scope: Scope) -> Any:
    """What a route depends on that not everybody may use."""

    async def check(who: Signed) -> None:
        if scope not in who.scopes:
            raise CheckFailedError(f"this takes the right {scope}, which you do not have here")

    return Depends(check)


async def _second_look(request: Request, who: Signed, sent: Form) -> None:
    if not who.csrf:  # a token may have the same name as an account, and must not pass for it
        raise CheckFailedError("this requires an account and its code, not a token: sign in to the web UI")
    request.app.state.attempts.take(who.name)
    await trio.to_thread.run_sync(accounts(request).confirm, who, sent["code"])


second_look: Final = Depends(_second_look)
"""What a route depends on that moves money or keys: the form's `code` has to be one that was not used."""
