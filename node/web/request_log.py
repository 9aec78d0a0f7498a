"""Writes requests to the administrative log. Routes add no calls for this, so a new one is covered by default.

    request                               entries
    any method but GET and HEAD           one when its permission has been checked, and one with its outcome
    a GET that needs the scope `watch`    one for each viewing of a session
    a search, a download, a proof link    one
    a GET with an invalid token           one

The entry that allows something is stored before the route runs or its response leaves. If that fails, the request is
refused, unless it is essential. The action is the route's operation ID or function name, and its field `do`.
"""

import hashlib
import json
import re
import time
from collections import Counter
from contextlib import suppress
from http.cookies import SimpleCookie
from typing import Final

import trio
from fastapi import Request
from fastapi.responses import PlainTextResponse
from starlette.datastructures import Headers
from starlette.types import ASGIApp, Message, Receive, Send

from node.admin_log.details import loggable
from node.admin_log.entries import FAILED, REFUSED, STARTED, SUCCEEDED, AdminEvent
from node.admin_log.writer import AdminLog
from node.exits import UnavailableError, UsageError, reason
from node.web.accounts import NAME, Scope, Visitor
from node.web.auth import RateLimitError, RequestRateLimiter, accounts, cookie, form, identify

ANONYMOUS: Final = "anonymous"
VIEWING_S: Final = 600
"""A viewing, or a repeated search, is logged again after a pause of this length."""
ESSENTIAL: Final = frozenset(
    {
        *("start recording", "control recording pause", "control recording resume", "control recording stop"),
        *("delete", "hold", "end job stop", "desk deny", "desk refuse", "desk end", "desk stop", "desk cancel"),
        *("revoke proof links", "revoke token", "remove account"),
    }
)
"""The actions that record, free a full disk, protect a recording or end access. They work without the log."""
_SAME_ACTIONS: Final = {"annotate": "", "order": "desk", "delete session": "delete"}
"""The routes of pages that do the same as a call of the API or a command, and are logged under its name."""
_READING: Final = frozenset({"GET", "HEAD"})
_CHANGING: Final = frozenset({Scope.OPERATE, Scope.PAY})
_REFUSALS: Final = frozenset({401, 403, 429})
_VERB: Final = re.compile(r"[a-z_-]{1,24}")
BURST: Final = 30
"""The refusals of one actor that get an entry each. One more is allowed per interval."""
INTERVAL_S: Final = 60
KINDS_LISTED: Final = 20
"""The combinations of action and name that a summary counts separately."""
SUMMARY_ACTION: Final = "many requests"


class RefusalLog:
    """The writer of the entries that anyone can cause."""

    def __init__(self, log: AdminLog) -> None:
        self._log = log
        self._pace = RequestRateLimiter(BURST, 1 / INTERVAL_S)
        self._counts = dict[str, Counter[str]]()

    async def add(self, event: AdminEvent) -> None:
        """Log an event, or count it for its actor's next summary."""
        try:
            self._pace.take(event.actor)
        except RateLimitError:
            self._count(event)
        else:
            await trio.to_thread.run_sync(self._log.try_append, event)

    def _count(self, event: AdminEvent) -> None:
        if event.actor not in self._counts:
            self._counts[event.actor] = Counter()
            # The summary outlives the request, and the application has no nursery of its own.
            trio.lowlevel.spawn_system_task(self._summarise, event.actor, event.via)
        counts = self._counts[event.actor]
        name = event.details.get("name", "")
        kind = f"{event.action} as {name}" if name.isascii() and 0 < len(name) <= 32 else event.action
        counts[kind if kind in counts or len(counts) < KINDS_LISTED else "others"] += 1

    async def _summarise(self, actor: str, via: str) -> None:
        await trio.sleep(INTERVAL_S)
        counts = self._counts.pop(actor)
        details = {
            "count": str(counts.total()),
            "requests": ", ".join(f"{kind} ({count})" for kind, count in counts.most_common()),
        }
        await trio.to_thread.run_sync(self._log.try_append, AdminEvent(actor, via, SUMMARY_ACTION, REFUSED, details))


def actor_of(who: Visitor | None) -> str:
    """Name a client as the log does. A browser that signed in with a link is named after a hash of its login."""
    if who is None:
        return ANONYMOUS
    if not who.csrf:
        return f"token:{who.name}"
    return f"account:{who.name}" if who.name else f"link:{hashlib.sha256(who.csrf.encode()).hexdigest()[:8]}"


def add_log_details(request: Request, **details: str) -> None:
    """Add details to a request's entry that only its route knows. They must not be secret."""
    request.state.log_details = details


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
        scope["state"] = {"on_scope_check": logged.on_scope_check}
        has_answered = is_withheld = False

        async def answer(message: Message) -> None:
            nonlocal has_answered, is_withheld
            if message["type"] == "http.response.start":
                has_answered = True
                try:
                    await logged.finish(message["status"], Headers(raw=message.get("headers", [])))
                except UnavailableError as error:
                    is_withheld = True
                    await PlainTextResponse(f"{error}\n", 503)(scope, receive, send)
                    withholding.cancel()
            if not is_withheld:
                await send(message)

        with trio.CancelScope() as withholding:
            try:
                await self._app(scope, logged.receive, answer)
            finally:
                if not has_answered:
                    await logged.finish(500, Headers())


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
        self._needs_watch = False
        self._has_started = False
        self._start: int | None = None
        self._is_change = scope["method"] not in _READING

    async def receive(self) -> Message:
        """Pass on the next part of the request, and keep a copy of its body."""
        message = await self._receive()
        self._body += message.get("body", b"")
        return message

    async def _replay(self) -> Message:
        return {"type": "http.request", "body": bytes(self._body)}

    async def on_scope_check(self, request: Request, scope: Scope, who: Visitor) -> None:
        """Log the start of a change that the client may make. Raises UnavailableError if that is impossible."""
        self._needs_watch |= scope is Scope.WATCH
        if self._is_change and not self._has_started and scope in _CHANGING & who.scopes:
            await request.body()
            event = await self._event(who, STARTED)
            self._has_started = True
            self._start = await self._append(event, is_required=event.action not in ESSENTIAL)

    async def finish(self, status: int, headers: Headers) -> None:
        """Log the outcome. Raises UnavailableError if the response must be withheld because that is impossible."""
        if "route" not in self._request.scope or not (self._is_change or self._read_action(status, headers)):
            return
        who = self._client(headers)
        if who is None and headers.get("location") == "/login":
            status = 401
        outcome = SUCCEEDED if status < 400 else REFUSED if status in _REFUSALS else FAILED
        with trio.CancelScope(shield=True):
            event = await self._event(who, outcome, "" if self._is_change else self._read_action(status, headers))
            if outcome != SUCCEEDED:
                event = event._replace(details={**event.details, "status": str(status)})
            if outcome == SUCCEEDED and not self._is_change:
                await self._log_read(event, headers)
            elif self._has_started or (outcome == SUCCEEDED and who is not None):
                await self._append(event, is_required=False)
            else:
                await self._refusals.add(event)

    def _read_action(self, status: int, headers: Headers) -> str:
        """Name the action of a GET request; empty if it is not logged."""
        request = self._request
        path = request.scope["route"].path
        is_download = headers.get("content-disposition", "").startswith("attachment")
        if "search" in path:
            return "search" if request.query_params else ""
        if path.startswith("/proof/"):
            return "open proof link"
        if is_download or path.endswith("/proof"):
            return "export" if {"session", "wanted"} & request.path_params.keys() else self._route_name()
        if self._needs_watch:
            return "watch live" if path.startswith("/remote/") else "watch"
        is_turned_away = status == 401 or headers.get("location") == "/login"
        return "use token" if is_turned_away and "authorization" in request.headers else ""

    async def _log_read(self, event: AdminEvent, headers: Headers) -> None:
        if "content-disposition" in headers and "range" not in self._request.headers:
            await self._append(event, is_required=True)  # each download is another copy
            return
        subject = self._request.url.query if event.action == "search" else event.details.get("session", "")
        key = (event.actor, event.action, hashlib.sha256(subject.encode()).hexdigest())
        async with self._viewings.lock:
            if not self._viewings.continues(key):
                await self._append(event, is_required=True)
                self._viewings.add(key)

    async def _append(self, event: AdminEvent, *, is_required: bool) -> int | None:
        try:
            return await trio.to_thread.run_sync(self._log.append if is_required else self._log.try_append, event)
        except OSError as error:
            raise UnavailableError(
                f"nothing was done, because the administrative log cannot be written: {reason(error)}"
            ) from error

    def _client(self, headers: Headers) -> Visitor | None:
        """Return the client whom the response signs in, or else the one who sent the request."""
        known: Visitor | None = getattr(self._request.state, "visitor", None)
        login = SimpleCookie(headers.get("set-cookie", "")).get(cookie(self._request))
        if known is None and login is not None:
            return accounts(self._request).visitor(login.value)
        return known or identify(self._request)

    def _route_name(self) -> str:
        route = self._request.scope["route"]
        return str(getattr(route, "operation_id", None) or route.name).replace("_", " ").strip()

    async def _event(self, who: Visitor | None, outcome: str, action: str = "") -> AdminEvent:
        request = self._request
        fields = await self._fields() if self._is_change else dict[str, object](request.query_params)
        if who is None:  # anyone can send this, so nothing is kept but what could be the name of an account
            name = str(fields.get("name", "")).strip().lower()
            details = {"name": name} if NAME.fullmatch(name) else {}
        else:
            path = request.path_params
            if request.url.path.startswith("/settings"):
                fields.pop("version", None)  # the digest of config.toml, not a release
            details = loggable(fields | path | ({"session": path["wanted"]} if "wanted" in path else {}))
        if not action:
            verb = str(fields.get("do", ""))
            action = _SAME_ACTIONS.get(self._route_name(), self._route_name())
            action = f"{action} {verb if _VERB.fullmatch(verb) else ''}".strip() or self._route_name()
        details |= getattr(request.state, "log_details", {})
        via = "api" if "authorization" in request.headers else "web"
        return AdminEvent(actor_of(who), via, action, outcome, details, self._start)

    async def _fields(self) -> dict[str, object]:
        """Return the fields of the body as its route reads them: JSON for the API, and a form otherwise."""
        with suppress(UsageError, ValueError, RecursionError):
            is_json = self._request.url.path.startswith("/api/")
            fields = json.loads(self._body) if is_json else await form(self._request)
            return dict(fields) if isinstance(fields, dict) else {}
        return {}
