"""Writes requests to the administrative log. Each route has `logs(ACTION)` or `NOT_LOGGED` among its dependencies.

A change has one entry when its permission has been checked, and one with its outcome. A read has one. The entry that
allows something is stored before the route runs or its response leaves. If that fails, the request is refused, unless
it is essential. An invalid token is logged on every route.
"""

import hashlib
import json
import time
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Final

import trio
from fastapi import Depends, Request
from fastapi.responses import PlainTextResponse, Response
from fastapi.routing import APIRoute
from starlette.types import ASGIApp, Message, Receive, Send

from node.admin_log.details import loggable
from node.admin_log.entries import FAILED, REFUSED, STARTED, SUCCEEDED, AdminEvent
from node.admin_log.writer import AdminLog
from node.exits import ErrorId, NotFoundError, UnavailableError, UsageError, reason
from node.web.accounts import NAME, Scope, Visitor
from node.web.auth import RateLimitError, RequestRateLimiter, bearer_token, form, identify
from node.web.forms.refusals import refusals_of
from node.web.forms.state import RefusedForm
from node.web.middleware import is_upload
from node.web.rendering import error_page
from node.web.session_sets import is_set_name

ANONYMOUS: Final = "anonymous"
VIEWING_S: Final = 600
"""A viewing, or a repeated search, is logged again after a pause of this length."""
ESSENTIAL: Final = frozenset(
    {
        *("start recording", "control recording pause", "control recording resume", "control recording stop"),
        *("delete", "hold", "end job stop", "desk deny", "desk refuse", "desk end", "desk stop", "desk cancel"),
        *("revoke proof links", "revoke token", "remove account", "revoke device", "revoke grant", "turn access off"),
    }
)
"""The actions that record, free a full disk, protect a recording or end access. They work without the log."""
_READING: Final = frozenset({"GET", "HEAD"})
_CHANGING: Final = frozenset({Scope.OPERATE, Scope.PAY})
_REFUSALS: Final = frozenset({401, 403, 429})
BURST: Final = 30
"""The refusals of one actor that get an entry each. One more is allowed per interval."""
INTERVAL_S: Final = 60
KINDS_LISTED: Final = 20
"""The names that a summary counts separately."""
SUMMARY_ACTION: Final = "many requests"


@dataclass(frozen=True, slots=True)
class RouteLog:
    """What a route writes to the log. See `logs`."""

    action: str | None
    verbs: tuple[str, ...] = ()
    verb_alone: bool = False
    once_per: Callable[[Request], str] | None = None

    async def __call__(self) -> None:
        """Do nothing. The middleware reads the declaration, because a refused request does not get this far."""

    def action_for(self, verb: object) -> str | None:
        """Name the action of a request whose field `do` has this value."""
        if verb not in self.verbs:
            return self.action
        return str(verb) if self.verb_alone else f"{self.action} {verb}"


def logs(action: str, *verbs: str, verb_alone: bool = False, once_per: Callable[[Request], str] | None = None) -> Any:
    """Return the dependency that declares a route's action.

    `verbs` are the values of its field `do`, which follow the action or, with `verb_alone`, replace it. `once_per`
    returns what a request reads: a client's repeated reads of it make one entry, and an empty result makes none.
    """
    return Depends(RouteLog(action, verbs, verb_alone, once_per))


NOT_LOGGED: Final = Depends(RouteLog(None))
"""The declaration of a route that changes nothing and reveals no recorded content."""
UNDECLARED: Final = RouteLog("undeclared route")


def declared_log(route: Any) -> RouteLog:
    """Return a route's declaration."""
    return next((each.dependency for each in route.dependencies if isinstance(each.dependency, RouteLog)), UNDECLARED)


def viewed_session(request: Request) -> str:
    """Return the subject of a viewing, for `once_per`."""
    return str(request.path_params["session"])


class RefusalLog:
    """The writer of the entries that anyone can cause."""

    def __init__(self, log: AdminLog) -> None:
        self._log = log
        self._pace = RequestRateLimiter(BURST, 1 / INTERVAL_S)
        self._counts = dict[tuple[str, str, str, str], Counter[str]]()

    async def add(self, event: AdminEvent) -> None:
        """Log an event, or count it for the next summary of the same actor, interface, action and outcome."""
        try:
            self._pace.take(event.actor)
        except RateLimitError:
            self._count(event)
        else:
            await trio.to_thread.run_sync(self._log.try_append, event)

    def _count(self, event: AdminEvent) -> None:
        key = (event.actor, event.via, event.action, event.outcome)
        if key not in self._counts:
            self._counts[key] = Counter()
            # The summary outlives the request, and the application has no nursery of its own.
            trio.lowlevel.spawn_system_task(self._summarise, *key)
        counts = self._counts[key]
        name = event.details.get("name", "")
        kind = f"{event.action} as {name}" if name.isascii() and 0 < len(name) <= 32 else event.action
        counts[kind if kind in counts or len(counts) < KINDS_LISTED else "others"] += 1

    async def _summarise(self, actor: str, via: str, action: str, outcome: str) -> None:
        await trio.sleep(INTERVAL_S)
        counts = self._counts.pop((actor, via, action, outcome))
        details = {
            "count": str(counts.total()),
            "requests": ", ".join(f"{kind} ({count})" for kind, count in counts.most_common()),
        }
        await trio.to_thread.run_sync(self._log.try_append, AdminEvent(actor, via, SUMMARY_ACTION, outcome, details))


def actor_of(who: Visitor | None) -> str:
    """Name a client as the log does. A browser that signed in with a link is named after a hash of its login."""
    if who is None:
        return ANONYMOUS
    if not who.csrf:
        return f"token:{who.name}"
    return f"account:{who.name}" if who.name else f"link:{hashlib.sha256(who.csrf.encode()).hexdigest()[:8]}"


def add_log_details(request: Request, **details: str) -> None:
    """Add details to a request's entry that only its route knows. They must not be secret."""
    request.state.log_details |= details


class RequestLogMiddleware:
    """The ASGI middleware that logs requests."""

    def __init__(self, app: ASGIApp, log: AdminLog) -> None:
        self._app = app
        self._log = log
        self._refusals = RefusalLog(log)
        self._viewings = _Viewings()

    async def __call__(self, scope: Message, receive: Receive, send: Send) -> None:
        """Handle one ASGI connection."""
        if scope["type"] != "http":
            await self._app(scope, receive, send)
            return
        logged = _LoggedRequest(scope, receive, self._log, self._refusals, self._viewings)
        # A server may share the state between the requests of a connection, which need not have the same client.
        scope["state"] = {"on_scope_check": logged.on_scope_check, "log_details": {}, "is_unauthenticated": False}
        has_answered = is_withheld = False

        async def answer(message: Message) -> None:
            nonlocal has_answered, is_withheld
            if message["type"] == "http.response.start":
                has_answered = True
                try:
                    await logged.finish(message["status"])
                except UnavailableError as error:
                    is_withheld = True
                    await _withheld(Request(scope), error)(scope, receive, send)
                    withholding.cancel()
            if not is_withheld:
                await send(message)

        with trio.CancelScope() as withholding:
            try:
                await self._app(scope, logged.receive, answer)
            finally:
                if not has_answered:
                    await logged.finish(500)


def _withheld(request: Request, error: UnavailableError) -> Response:
    if "text/html" in request.headers.get("accept", ""):
        return error_page(request, 503, RefusedForm("", {}, refusals_of(error)))
    return PlainTextResponse(f"{error}\n", 503)


class _Viewings:
    """The recent reads, so that the many requests of one viewing make one entry."""

    def __init__(self) -> None:
        self._seen = dict[tuple[str, ...], float]()
        self.lock = trio.Lock()
        """Held while a read is logged, because a player sends its first requests at once."""

    def continues(self, key: tuple[str, ...]) -> bool:
        """Return whether a read belongs to a viewing that was logged, and if so, extend that viewing."""
        while self._seen and next(iter(self._seen.values())) < time.monotonic() - VIEWING_S:
            del self._seen[next(iter(self._seen))]
        if self._seen.pop(key, None) is None:
            return False
        self.add(key)
        return True

    def add(self, key: tuple[str, ...]) -> None:
        """Note a read that was logged."""
        self._seen[key] = time.monotonic()


class _LoggedRequest:
    """One request on its way through the application."""

    def __init__(
        self, scope: Message, receive: Receive, log: AdminLog, refusals: RefusalLog, viewings: _Viewings
    ) -> None:
        self._request = Request(scope, self._replay)
        self._receive = receive
        self._log = log
        self._refusals = refusals
        self._viewings = viewings
        self._body = bytearray()
        self._has_fields = not is_upload(self._request)
        self._has_started = False
        self._start: int | None = None
        self._is_change = scope["method"] not in _READING

    async def receive(self) -> Message:
        """Pass on the next part of the request, and keep a copy of its body unless that is an upload."""
        message = await self._receive()
        if self._has_fields:
            self._body += message.get("body", b"")
        return message

    async def _replay(self) -> Message:
        return {"type": "http.request", "body": bytes(self._body)}

    async def on_scope_check(self, request: Request, scope: Scope, who: Visitor) -> None:
        """Log the start of a change that the client may make. Raises UnavailableError if that is impossible."""
        if self._is_change and not self._has_started and scope in _CHANGING & who.scopes:
            if self._has_fields:
                await request.body()
            event = await self._event(who, STARTED)
            self._has_started = True
            self._start = await self._append(event, is_required=event.action not in ESSENTIAL)

    async def finish(self, status: int) -> None:
        """Log the outcome. Raises UnavailableError if the response must be withheld because that is impossible."""
        request = self._request
        route = request.scope.get("route")
        if not isinstance(route, APIRoute) or request.method not in (route.methods or ()):
            return
        declared = declared_log(route)
        subject = None if declared.once_per is None else declared.once_per(request)
        has_invalid_token = request.state.is_unauthenticated and bearer_token(request) is not None
        if (declared.action is None or subject == "") and not has_invalid_token:
            return
        who = getattr(request.state, "visitor", None) or identify(request)
        if request.state.is_unauthenticated:
            status = 401  # a browser is redirected instead
        outcome = SUCCEEDED if status < 400 else REFUSED if status in _REFUSALS else FAILED
        with trio.CancelScope(shield=True):
            event = await self._event(who, outcome)
            if outcome != SUCCEEDED:
                event = event._replace(details={**event.details, "status": str(status)})
            if outcome == SUCCEEDED and not self._is_change:
                await self._log_read(event, who, subject)
            elif self._has_started or (outcome == SUCCEEDED and who is not None):
                await self._append(event, is_required=False)
            else:
                await self._refusals.add(event)

    async def _log_read(self, event: AdminEvent, who: Visitor | None, subject: str | None) -> None:
        if subject is None:
            await self._append(event, is_required=True)
            return
        login = "" if who is None else who.csrf  # an account may be in use in two browsers
        read = f"{subject} {event.details.get('session')}"  # the same search may find other sessions
        key = (event.actor, login, event.action, hashlib.sha256(read.encode()).hexdigest())
        async with self._viewings.lock:
            if not self._viewings.continues(key):
                await self._append(event, is_required=True)
                self._viewings.add(key)

    async def _append(self, event: AdminEvent, *, is_required: bool) -> int | None:
        try:
            return await trio.to_thread.run_sync(self._log.append if is_required else self._log.try_append, event)
        except OSError as error:
            raise UnavailableError(
                f"nothing was done, because the administrative log cannot be written: {reason(error)}",
                ErrorId.LOG_UNWRITABLE,
            ) from error

    async def _event(self, who: Visitor | None, outcome: str) -> AdminEvent:
        request = self._request
        fields = await self._fields() if self._is_change else dict[str, object](request.query_params)
        if who is None:  # anyone can send this, so nothing is kept but what could be the name of an account
            name = str(fields.get("name", "")).strip().lower()
            details = {"name": name} if NAME.fullmatch(name) else {}
        else:
            path = request.path_params
            fields.pop("version", None)  # in a form, the digest of config.toml
            details = loggable(
                fields | path | ({"session": path["wanted"].replace(",", " ")} if "wanted" in path else {})
            )
            if is_set_name(path.get("wanted", "")):
                with suppress(NotFoundError):
                    details["session"] = " ".join(request.app.state.session_sets.get(who, path["wanted"]).names)
        action = declared_log(request.scope["route"]).action_for(fields.get("do")) or "use token"
        via = "web" if bearer_token(request) is None else "api"
        return AdminEvent(actor_of(who), via, action, outcome, details | request.state.log_details, self._start)

    async def _fields(self) -> dict[str, object]:
        """Return the fields of the body as its route reads them: JSON if it declares a body, and a form otherwise."""
        with suppress(UsageError, ValueError, RecursionError):
            is_json = self._request.scope["route"].body_field is not None
            fields = json.loads(self._body) if is_json else await form(self._request)
            return dict(fields) if isinstance(fields, dict) else {}
        return {}
