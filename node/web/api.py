"""The API for programs: calls of the daemon (docs/formats.md, "Control socket") by address, each behind the right that
it takes.

    GET /api/v1/sessions?limit=50     POST /api/v1/label {"session": …, "text": …}     GET /api/v1/events

`/openapi.json` describes all of it. Source: OpenAPI 3.1.
"""

from collections.abc import Mapping
from functools import partial
from typing import Annotated, Any, Final

import trio
from fastapi import APIRouter, Body, Depends, Query, Request
from fastapi.responses import HTMLResponse, Response, StreamingResponse
from fastapi.security import HTTPBearer
from pydantic import ConfigDict, create_model

from node.alerts.state import watched
from node.exits import CheckFailedError, UsageError
from node.health.metrics import exposition
from node.sessions.proof_page import page_with
from node.web.accounts import Scope
from node.web.auth import Signed, named, needs, still_may
from node.web.daemon_client import Asked
from node.web.events import KINDS, Changes, EventStream
from node.web.proofs import bundled

PAGE_MAX: Final = 1_000

Arguments = Mapping[str, Any]
"""Of a call: the type of each."""

READS: Final[Mapping[str, tuple[Scope, str, Arguments]]] = {
    "status": (Scope.READ_SESSIONS, "How the node does.", {}),
    "explain": (Scope.READ_SESSIONS, "Why the credits of a node are what they are.", {"node": str}),
    "annotations": (Scope.READ_SESSIONS, "Labels, notes and legal holds of all sessions.", {}),
    "governance": (Scope.READ_SESSIONS, "What the nodes vote on.", {}),
    "desks": (Scope.READ_SESSIONS, "Desktops that are shared now, and their guests.", {}),
    "anchors": (Scope.READ_PROOFS, "How far sessions are on the chain.", {"sessions": list[str]}),
    "chain_sessions": (Scope.READ_PROOFS, "What anybody opened on the chain in the last HOURs.", {"hours": int}),
    "rewards": (Scope.READ_PROOFS, "LUCID minted to this node's accounts from a block on.", {"first": int}),
    "payroll": (Scope.READ_PROOFS, "What a MONTH pays to whom.", {"month": int}),
    "payouts": (Scope.READ_PROOFS, "What each MONTH owes to this node's accounts, and what was paid.", {}),
    "tron_account": (Scope.READ_PROOFS, "What this node's account has on TRON.", {}),
    "devices": (Scope.OPERATE, "The owner's devices.", {}),
    "deletion_plan": (Scope.OPERATE, "What would go with some sessions.", {"sessions": list[str]}),
}
_SESSION: Final = {"session": str}
_TRANSFER: Final = {"name": str, "to": str, "amount": str, "lucid": bool}
_ORDER: Final = {"do": str, "amount": int, "to": str, "name": str, "most": int, "look": bool}
_DESK: Final = {"do": str, "rights": list[str], "once": bool, "watch": bool, "node": str, "days": int}
_VOTE: Final = {"do": str, "parameter": str, "value": Any, "signers": list[str], "description": str}
DOES: Final[Mapping[str, tuple[Scope, str, Arguments]]] = {
    "label": (Scope.OPERATE, "Call a session something.", {**_SESSION, "text": str}),
    "note": (Scope.OPERATE, "Note something of a session.", {**_SESSION, "text": str}),
    "hold": (Scope.OPERATE, "Put a session on legal hold.", {**_SESSION, "reason": str}),
    "release": (Scope.OPERATE, "End a session's legal hold.", _SESSION),
    "restore": (Scope.OPERATE, "Bring back a session's chunks, or the records of all.", _SESSION),
    "delete": (Scope.OPERATE, "Delete a session.", {**_SESSION, "reason": str}),
    "leave": (Scope.OPERATE, "Hand on what this node holds, and go.", {"for_good": bool}),
    "desk": (Scope.OPERATE, "Say what guests may do, invite one, or end it.", {**_SESSION, **_DESK}),
    "govern": (Scope.OPERATE, "Propose, vote or execute.", {**_VOTE, "proposal": str, "support": Any, "look": bool}),
    "send_coins": (Scope.PAY, "Send coins or LUCID; the same name is the same transfer.", _TRANSFER),
    "collect": (Scope.PAY, "Move what former accounts have to the present one.", {"look": bool}),
    "tron_order": (Scope.PAY, "Withdraw USDT, or stake TRX; the same name is the same order.", _ORDER),
    "pause_payouts": (Scope.PAY, "Stop payouts, or let them go on.", {"pause": bool}),
}

router: Final = APIRouter(prefix="/api/v1", dependencies=[Depends(HTTPBearer(auto_error=False))])


async def _program(who: Signed) -> None:
    """Only a token moves money here: a browser's login would be without a second look."""
    if who.csrf:
        raise CheckFailedError(
            "payments require a token with the scope pay, or the web UI's forms, which ask for a TOTP code"
        )


def _offer(name: str, scope: Scope, does: str, arguments: Arguments, *, reads: bool) -> None:
    """Add a call of the daemon as a route."""
    fields: dict[str, Any] = {key: (kind | None if kind is not Any else Any, None) for key, kind in arguments.items()}
    model = create_model(f"{name}_arguments", __config__=ConfigDict(extra="forbid"), **fields)

    async def call(ask: Asked, arguments: Any) -> dict[str, Any]:
        return await ask(name, **arguments.model_dump(exclude_none=True))

    call.__annotations__["arguments"] = Annotated[model, Query() if reads else Body()]
    method, allowed = "GET" if reads else "POST", [needs(scope)]
    if scope is Scope.PAY:
        allowed.append(Depends(_program))
    router.add_api_route(f"/{name}", call, methods=[method], dependencies=allowed, summary=does, operation_id=name)


for _name, _row in READS.items():
    _offer(_name, *_row, reads=True)
for _name, _row in DOES.items():
    _offer(_name, *_row, reads=False)


@router.get("/metrics", dependencies=[needs(Scope.READ_SESSIONS)], operation_id="metrics")
async def metrics(ask: Asked) -> Response:
    """The node's figures in Prometheus' text format."""
    text = exposition(await ask("status"), watched(ask.home))
    return Response(text, media_type="text/plain; version=0.0.4; charset=utf-8")


@router.get("/sessions", dependencies=[needs(Scope.READ_SESSIONS)], operation_id="sessions")
async def sessions(
    ask: Asked, limit: Annotated[int, Query(ge=1, le=PAGE_MAX)] = 100, before: str = ""
) -> dict[str, Any]:
    """How safe sessions are, the youngest first; `next` is the `before` of the page after this one, or null."""
    rows = (await ask("sessions", limit=limit + 1, **({"before": before} if before else {})))["sessions"][::-1]
    return {"sessions": rows[:limit], "next": rows[limit - 1]["session"] if len(rows) > limit else None}


@router.get("/sessions/{session}/proof", dependencies=[needs(Scope.READ_PROOFS)], operation_id="proof")
async def proof(ask: Asked, session: str, chunks: bool = False, page: bool = False) -> Response:
    """A closed session's proof bundle, as `lucid-node export` writes it; with `chunks` its sealed chunks are in it.

    With `page` it comes in a page that checks it in any browser.
    """
    name, parts = await trio.to_thread.run_sync(partial(bundled, ask.home, session, with_chunks=chunks))
    if page:
        headers = {"content-disposition": f'attachment; filename="{name}.html"'}
        return HTMLResponse(await trio.to_thread.run_sync(page_with, parts), headers=headers)
    headers = {"content-disposition": f'attachment; filename="{name}.tar"'}
    return StreamingResponse(parts, media_type="application/x-tar", headers=headers)


@router.get("/events", dependencies=[needs(Scope.READ_SESSIONS)], operation_id="events")
async def events(request: Request, who: Signed, since: str = "", only: str = "") -> Response:
    """Server-sent events: each session and shared desktop as soon as it changes, after all there are now, or with
    `since=now` without those.

    `only` names the kinds that are wanted, with a comma between them. A client that brings the `id` of the last one
    that it saw as Last-Event-ID misses nothing.
    """
    changes: Changes = request.app.state.changes
    last = request.headers.get("last-event-id") or since
    kinds = frozenset(only.split(",")) if only else KINDS
    if not kinds <= KINDS:
        raise UsageError(f"only must list kinds of events: {', '.join(sorted(KINDS))}")
    told = changes.told(last, lambda: still_may(request, Scope.READ_SESSIONS), kinds)
    return EventStream(told, changes.watching, named(who))
