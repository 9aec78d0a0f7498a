"""The HTTP API: one route for each daemon call that declares one, and the routes for metrics, proofs and events.

    GET /api/v1/sessions?limit=50     POST /api/v1/label {"session": …, "text": …}     GET /api/v1/events

`/openapi.json` and docs/reference/api.md describe every route. Results are passed on as the daemon sent them, except
that verification codes require `operate`. Their declared types only document them, so a schema can neither drop a field
nor fail a response.

Source: OpenAPI 3.1.
"""

import re
from dataclasses import replace
from functools import partial
from typing import Annotated, Any, Final, TypedDict, cast

import trio
from fastapi import APIRouter, Body, Depends, Path, Query, Request
from fastapi.responses import HTMLResponse, JSONResponse, Response
from fastapi.security import HTTPBearer

from node.alerts.state import load_health_state
from node.control.declaration import DaemonCall, HttpRoute, NoFields
from node.exits import CheckFailedError, ErrorId, UsageError
from node.health.calls import STATUS
from node.health.metrics import format_metrics
from node.home.data_directory import Home
from node.search.selecting import select_sessions
from node.sessions.calls import (
    ANNOTATIONS,
    DELETE,
    DELETION_PLAN,
    HOLD,
    LABEL,
    NOTE,
    RELEASE,
    REMOVE_NOTE,
    SESSIONS,
    SessionRow,
    SessionsArguments,
)
from node.sessions.export.proof_page import page_with
from node.sessions.listing import Selection
from node.sessions.protection import KnownBackups, Protection
from node.sessions.read_home import open_for_reading
from node.sessions.records import opened_at
from node.sharing.calls import DESKS
from node.web import filter_parameters as by
from node.web import log_api
from node.web.accounts import Scope
from node.web.auth import Authenticated, needs, rate_limit_key, still_has_scope
from node.web.call_catalog import CALLS
from node.web.daemon_client import DaemonClientDep
from node.web.events import KINDS, ChangeFeed, EventStream, without_codes
from node.web.openapi import ERROR_RESPONSES, arguments_model, result_model
from node.web.proofs import build_bundle, warning_headers
from node.web.request_log import NOT_LOGGED, actor_of, add_log_details, logs
from node.web.session_pages.search import api_router as search_router
from node.web.session_pages.sessions import for_client, selection
from node.web.streaming import StreamedBody
from node.web.workstation_limit import APPLIES_LIMIT, SESSIONS_IN_PATH, check_sessions, is_visible, visible_sessions

PAGE_MAX: Final = 1_000
_SESSION_ID: Final = re.compile("[0-9a-f]{64}")
_ABOUT_NAMED_SESSIONS: Final = (LABEL, NOTE, REMOVE_NOTE, HOLD, RELEASE, DELETION_PLAN, DELETE)
"""The calls that concern only the sessions in their argument `session` or `sessions`."""
_TEXT: Final = {"schema": {"type": "string"}}
_BINARY: Final = {"schema": {"type": "string", "format": "binary"}}

router: Final = APIRouter(
    prefix="/api/v1", dependencies=[Depends(HTTPBearer(auto_error=False))], responses=ERROR_RESPONSES
)


class SessionWithProtection(SessionRow):
    """The replication state of one session, and its protection against the loss of this disk."""

    protection: Annotated[Protection | None, "Null for a deleted session."]


class SessionsPage(TypedDict):
    """One page of sessions."""

    sessions: Annotated[list[SessionWithProtection], "Newest first."]
    next: Annotated[str | None, "The value of `before` for the next page; null on the last page."]


async def _require_token(who: Authenticated) -> None:
    """Reject browser logins, which would otherwise move money without the TOTP code that the forms ask for."""
    if who.csrf:
        raise CheckFailedError(
            "a browser login cannot move money through the API: use a token with the scope pay, or the web UI's forms"
        )


def _add_route(call: DaemonCall[Any, Any], route: HttpRoute) -> None:
    """Add the route that forwards requests to a daemon call."""

    async def forward(request: Request, ask: DaemonClientDep, who: Authenticated, arguments: Any) -> Response:
        given = arguments.model_dump(exclude_none=True)
        if call in _ABOUT_NAMED_SESSIONS:
            await check_sessions(request, [given["session"]] if "session" in given else given.get("sessions", ()))
        if call is ANNOTATIONS and (visible := await ask.run_in_thread(visible_sessions, who)) is not None:
            given["sessions"] = sorted(visible)
        actor = {"actor": actor_of(who)} if "actor" in call.arguments.__annotations__ else {}
        return JSONResponse(await ask(call, given | actor))

    async def forward_without_arguments(ask: DaemonClientDep, who: Authenticated) -> Response:
        answer = await ask(call)
        return JSONResponse(without_codes(answer) if call is DESKS and Scope.OPERATE not in who.scopes else answer)

    result: type = call.result
    source = Query() if route.method == "GET" else Body()
    forward.__annotations__["arguments"] = Annotated[arguments_model(call), source]
    scope = Scope(route.scope)
    checks = [needs(scope), NOT_LOGGED if route.log_as is None else logs(route.log_as, *route.verbs)]
    if scope is Scope.PAY:
        checks.append(Depends(_require_token))
    if call in (*_ABOUT_NAMED_SESSIONS, ANNOTATIONS):
        checks.append(APPLIES_LIMIT)
    router.add_api_route(
        f"/{call.name}",
        forward_without_arguments if route.method == "GET" and call.arguments is NoFields else forward,
        methods=[route.method],
        dependencies=checks,
        summary=call.summary,
        description=f"{call.details} Requires the scope `{scope}`.".strip(),
        operation_id=call.name,
        responses={200: {"model": result_model(result)}},
    )


for _call in CALLS.values():
    if _call.http is not None:
        _add_route(_call, _call.http)
router.include_router(log_api.router)
router.include_router(search_router)


@router.get(
    "/metrics",
    dependencies=[needs(Scope.READ_SESSIONS), NOT_LOGGED],
    operation_id="metrics",
    response_class=Response,
    responses={200: {"content": {"text/plain": _TEXT}}},
)
async def metrics(ask: DaemonClientDep) -> Response:
    """Return the node's metrics in the Prometheus text format. Requires the scope `read:sessions`."""
    status = await ask(STATUS)
    text = format_metrics(status, load_health_state(ask.home))
    return Response(text, media_type="text/plain; version=0.0.4; charset=utf-8")


@router.get(
    "/sessions",
    dependencies=[
        APPLIES_LIMIT,
        needs(Scope.READ_SESSIONS),
        logs("search", once_per=lambda sent: sent.url.query if sent.query_params.get("containing") else ""),
    ],
    operation_id="sessions",
    responses={200: {"model": result_model(SessionsPage)}},
)
async def sessions(
    request: Request,
    ask: DaemonClientDep,
    who: Authenticated,
    limit: Annotated[int, Query(ge=1, le=PAGE_MAX, description=f"The page size, from 1 to {PAGE_MAX:,}.")] = 100,
    before: Annotated[str, Query(description="The `next` of the previous page.")] = "",
    *,
    first: by.From = "",
    last: by.To = "",
    search: Annotated[
        str, Query(description="Text in the label, a note or the reason for a hold, or the start of the ID.")
    ] = "",
    state: by.States,
    held: by.Held = False,
    recorder: by.Recorders,
    guest: by.Guest = "",
    containing: Annotated[str, Query(description="Words that `GET /api/v1/search` finds in the session.")] = "",
) -> Response:
    """List the sessions that match all given filters, with their replication state and protection, one page at a time.

    Requires the scope `read:sessions`.
    """
    filters = replace(
        for_client(who, selection(first, last, search, state, held=held), recorder, guest), words=containing
    )
    if not filters.is_everything:
        await check_sessions(request, [before] if before else [])
        rows = await ask.run_in_thread(_matching_rows, replace(filters, last=limit + 1, is_local=True), before)
    else:
        wanted: SessionsArguments = {"limit": limit + 1}
        if before:
            wanted["before"] = before
        rows = (await ask(SESSIONS, wanted))["sessions"][::-1]
    if containing and rows:
        add_log_details(request, session=" ".join(row["session"] for row in rows[:limit]))
    following = rows[limit - 1]["session"] if len(rows) > limit else None
    backups = await trio.to_thread.run_sync(KnownBackups.load, ask.home.backups)
    listed: list[SessionWithProtection] = [{**row, "protection": backups.protection(row)} for row in rows[:limit]]
    return JSONResponse(SessionsPage(sessions=listed, next=following))


def _matching_rows(home: Home, wanted: Selection, before: str) -> list[SessionRow]:
    """Return the matching sessions that precede the session `before`, newest first. Blocks."""
    if before:
        with open_for_reading(home.records) as reader:
            opening = reader.get("sessions", (bytes.fromhex(before),)) if _SESSION_ID.fullmatch(before) else None
        if opening is None:
            raise UsageError(
                "no such session: set before to the `next` of the previous page", ErrorId.SESSION_NOT_FOUND
            )
        wanted = replace(wanted, before=(opened_at(opening), before))
    rows = select_sessions(home, wanted).rows
    fields = SessionRow.__annotations__
    return [cast(SessionRow, {name: value for name, value in row.items() if name in fields}) for row in reversed(rows)]


@router.get(
    "/sessions/{session}/proof",
    dependencies=[SESSIONS_IN_PATH, needs(Scope.READ_PROOFS), logs("export")],
    operation_id="proof",
    response_class=Response,
    responses={200: {"content": {"application/x-tar": _BINARY, "text/html": _TEXT}}},
)
async def proof(
    ask: DaemonClientDep,
    session: Annotated[str, Path(description="The session's ID or ID prefix.")],
    chunks: Annotated[bool, Query(description="Include the sealed chunks.")] = False,
    page: Annotated[bool, Query(description="Wrap the bundle in an HTML page that verifies it in a browser.")] = False,
) -> Response:
    """Return a closed session's proof bundle, as `lucid-node export` writes it.

    If `export` would warn, the header `Lucid-Warnings` holds a JSON object with the reasons that apply: `no_anchors`,
    `not_final`, `unstated_deletion`, and the first items of the lists `damage` and `timestamps`. Requires the scope
    `read:proofs`.
    """
    name, parts, warnings = await trio.to_thread.run_sync(partial(build_bundle, ask.home, session, with_chunks=chunks))
    file = f"{name}.html" if page else f"{name}.tar"
    headers = {"content-disposition": f'attachment; filename="{file}"', **warning_headers(warnings)}
    if page:
        return HTMLResponse(await trio.to_thread.run_sync(page_with, parts), headers=headers)
    return StreamedBody(parts, media_type="application/x-tar", headers=headers)


@router.get(
    "/events",
    dependencies=[APPLIES_LIMIT, needs(Scope.READ_SESSIONS), NOT_LOGGED],
    operation_id="events",
    response_class=Response,
    responses={200: {"content": {"text/event-stream": _TEXT}}},
)
async def events(
    request: Request,
    who: Authenticated,
    since: Annotated[str, Query(description="`now` to skip the current state, or the ID of the last event.")] = "",
    only: Annotated[str, Query(description="A comma-separated list of `session`, `desk` and `node`.")] = "",
) -> Response:
    """Stream changes of sessions, shared desktops and the node as server-sent events.

    The stream starts with the current state. To resume without missing a change, send the last event's `id` in the
    header `Last-Event-ID`. A token that is limited to some workstations gets only the events of their sessions.
    Requires the scope `read:sessions`.
    """
    changes: ChangeFeed = request.app.state.changes
    last = request.headers.get("last-event-id") or since
    kinds = frozenset(only.split(",")) if only else KINDS
    if not kinds <= KINDS:
        raise UsageError(f"the parameter `only` accepts these kinds of events: {', '.join(sorted(KINDS))}")
    may = partial(still_has_scope, request, Scope.READ_SESSIONS)
    kinds = kinds & {"session"} if who.is_limited else kinds
    stream = changes.stream(
        last, may, kinds, with_codes=Scope.OPERATE in who.scopes, shows=partial(is_visible, request)
    )
    return EventStream(stream, changes.watching, rate_limit_key(who))
