"""Authentication, authorisation and rate limits for all routes.

A browser sends a cookie, and a CSRF token with each form. A program sends `Authorization: Bearer TOKEN`; cookies are
then ignored.
"""

import hmac
import math
import re
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Annotated, Any, Final
from urllib.parse import parse_qsl

import trio
from fastapi import Depends, Request

from node.exits import CheckFailedError, CommandError, ErrorId, UsageError
from node.tor.onion import SUFFIX
from node.wallet.passphrases import vault_bytes
from node.wallet.vault import needs_passphrase
from node.web.accounts import Accounts, Scope, Visitor
from node.web.workstation_limit import admits

FIELDS_MAX: Final = 100
BOUNDARY: Final = re.compile(r'multipart/form-data\s*;\s*boundary="?([!-~]{1,70}?)"?\s*$', re.IGNORECASE)
COOKIE: Final = "lucid"
_OWN_PAGE: Final = re.compile(r"/(?![/\\])[!-~]{0,2000}")


class NotAuthenticatedError(CommandError):
    """The request has no valid login or token."""

    code = CheckFailedError.code


class MissingScopeError(CheckFailedError):
    """The client may not use the route at all."""


class RateLimitError(CommandError):
    """The client exceeded its request rate."""

    code = CheckFailedError.code

    def __init__(self, wait_s: float, sentence: str = "") -> None:
        self.wait_s = math.ceil(wait_s)
        super().__init__(
            sentence or f"too many requests: retry in {self.wait_s} s", ErrorId.RATE_LIMITED, seconds=self.wait_s
        )


class RequestRateLimiter:
    """A token bucket for each name: a burst of `most` requests, refilled at `each_s` per second."""

    def __init__(self, most: int, each_s: float, now: Callable[[], float] = time.monotonic) -> None:
        self._most = most
        self._each_s = each_s
        self._now = now
        self._full_at = dict[str, float]()

    def take(self, name: str) -> None:
        """Count one request. Raises RateLimitError."""
        now = self._now()
        gain_s = 1 / self._each_s
        self._full_at = {key: at for key, at in self._full_at.items() if at > now}
        full_at = max(now, self._full_at.get(name, now)) + gain_s
        if full_at - now > self._most * gain_s:
            raise RateLimitError(full_at - now - self._most * gain_s)
        self._full_at[name] = full_at

    @contextmanager
    def guess(self, name: str) -> Iterator[None]:
        """Count the check of a secret, unless it passes. Raises RateLimitError.

        It is counted while it runs, so that simultaneous guesses are limited too.
        """
        self.take(name)
        yield
        if name in self._full_at:
            self._full_at[name] -= 1 / self._each_s


def accounts(request: Request) -> Accounts:
    """Return the credentials store of this application."""
    accounts: Accounts = request.app.state.accounts
    return accounts


def cookie(request: Request) -> str:
    """Return the cookie's name. It includes the port, because browsers share cookies between the ports of a host."""
    return f"{COOKIE}-{request.url.port or 80}"


def own_page(address: str, default: str = "/") -> str:
    """Return an address that a request supplied if it is on this site, and otherwise the default."""
    return address if _OWN_PAGE.fullmatch(address) else default


async def form(request: Request) -> dict[str, str]:
    """Parse a submitted form. Raises UsageError.

    A missing field reads as an empty string. An uploaded file is decoded as Latin-1, one character per byte.
    """
    body = await request.body()
    boundary = BOUNDARY.match(request.headers.get("content-type", ""))
    try:
        if boundary is not None:
            pairs = list(_parts(body, boundary[1].encode()))
        else:
            pairs = parse_qsl(body.decode(), keep_blank_values=True, max_num_fields=FIELDS_MAX)
    except ValueError:
        raise UsageError(f"a form must be UTF-8 and have at most {FIELDS_MAX} fields") from None
    request.state.fields = fields = _Fields(pairs)  # an error handler cannot read the body again
    return fields


def _parts(body: bytes, boundary: bytes) -> Iterator[tuple[str, str]]:
    """Yield the fields of a multipart/form-data body (RFC 7578), which forms with files use."""
    for part in (b"\r\n" + body).split(b"\r\n--" + boundary)[1 : FIELDS_MAX + 1]:
        head, _, data = part.partition(b"\r\n\r\n")
        if (name := re.search(rb'[; ]name="([^"]*)"', head)) is not None:
            yield name[1].decode(), data.decode("latin-1" if b"filename=" in head else "utf-8")


class _Fields(dict[str, str]):
    def __missing__(self, _name: str) -> str:
        return ""


Form = Annotated[dict[str, str], Depends(form)]
"""The type of a route argument that receives the submitted form."""


def bearer_token(request: Request) -> str | None:
    """Return the API token that a request presents, whether or not it is valid."""
    kind, _, token = request.headers.get("authorization", "").partition(" ")
    return token.strip() if kind.lower() == "bearer" else None


def identify(request: Request) -> Visitor | None:
    """Return the owner of the request's token or login cookie, or None."""
    known = accounts(request)
    if (token := bearer_token(request)) is not None:
        return known.program(token)
    return known.visitor(request.cookies.get(cookie(request), ""))


def rate_limit_key(who: Visitor) -> str:
    """Return the key under which a client's requests are rate-limited."""
    return f"{'account' if who.csrf else 'program'} {who.name}"


def still_has_scope(request: Request, scope: Scope) -> bool:
    """Return whether the client still has a scope and the same workstations, so that a streaming response can end."""
    visitor = identify(request)
    return visitor is not None and scope in visitor.scopes and visitor.recorders == request.state.visitor.recorders


async def visitor(request: Request) -> Visitor:
    """Authenticate a request.

    Raises NotAuthenticatedError, RateLimitError, CheckFailedError if the CSRF token is wrong, or the errors of a limit
    to some workstations.
    """
    visitor = identify(request)
    if visitor is None:
        request.state.is_unauthenticated = True
        raise NotAuthenticatedError(
            "sign in, or send a valid API token: create one with `lucid-node web token add NAME --scope SCOPE`"
        )
    request.app.state.pace.take(rate_limit_key(visitor))
    if visitor.csrf and request.method not in {"GET", "HEAD"}:
        brought = request.headers.get("x-csrf") or (await form(request))["csrf"]
        if not hmac.compare_digest(brought.encode(), visitor.csrf.encode()):
            raise CheckFailedError(
                "this form came from another site or from an earlier login: reload the page", ErrorId.FORM_OUTDATED
            )
    request.state.visitor = visitor
    if not await admits(request, visitor):
        raise MissingScopeError(
            "this is not available to an account or token that is limited to some workstations",
            ErrorId.WORKSTATIONS_LIMITED,
        )
    return visitor


Authenticated = Annotated[Visitor, Depends(visitor)]
"""The type of a route argument that receives the authenticated client."""


def needs(scope: Scope) -> Any:
    """Return a route dependency that requires a scope."""

    async def check(request: Request, who: Authenticated) -> None:
        await request.state.on_scope_check(request, scope, who)  # see node.web.request_log
        if scope not in who.scopes:
            raise MissingScopeError(
                f"this requires the scope {scope}, which you do not have", ErrorId.SCOPE_MISSING, scope=scope
            )

    return Depends(check)


async def check_totp(request: Request, who: Authenticated, sent: Form) -> None:
    """Use up the form's TOTP code. A route calls this itself if it validates the form first. Raises CommandError."""
    if not who.csrf:  # a token may have the same name as an account, and must not pass for it
        raise CheckFailedError("this requires an account and its TOTP code, not an API token: sign in to the web UI")
    request.app.state.attempts.take(who.name)
    await trio.to_thread.run_sync(accounts(request).confirm, who, sent["code"])


requires_totp: Final = Depends(check_totp)
"""The dependency of routes that affect money or keys: the form's `code` must be an unused TOTP code."""
PAYS: Final = [needs(Scope.PAY), requires_totp]
"""The dependencies of routes that move money."""


async def _check_login(who: Authenticated) -> None:
    if not who.csrf:
        raise MissingScopeError("this is not available to API tokens: sign in to the web UI")


requires_login: Final = Depends(_check_login)
"""The dependency of routes that would give a token more than its scopes promise."""
OPERATOR: Final = [needs(Scope.OPERATE), requires_login]
"""The dependencies of a route for operators. Tokens are refused, because they could widen their own access."""


def may_be_remote(request: Request) -> bool:
    """Return whether a request may have come through Tor.

    tor forwards to the local address, and the client chooses the Host header. A web UI with an onion service therefore
    cannot tell its local visitors from the others. The service outlives its setting until the node restarts.
    """
    if request.app.state.has_onion or (request.url.hostname or "").endswith(SUFFIX):
        return True
    try:
        return bool(request.app.state.ask.home.config().web_reader)
    except CommandError:
        return True


def confirms_with_passphrase(request: Request, who: Visitor) -> bool:
    """Return whether the vault's passphrase stands in for a TOTP code: for a local login without an account."""
    if who.name or not who.csrf or may_be_remote(request):
        return False
    with suppress(CommandError):  # an unusable vault confirms nothing, and `doctor` names it
        return needs_passphrase(vault_bytes(request.app.state.ask.home))
    return False


async def check_totp_if_remote(request: Request) -> None:
    """Require a TOTP code in the form of an authenticated request that may have come through Tor."""
    if may_be_remote(request):
        await check_totp(request, request.state.visitor, await form(request))
