"""The page that shows what deleting sessions would remove, and deletes them after a confirmation."""

from typing import Final

from fastapi import APIRouter, Request
from fastapi.responses import Response

from consensus.ids import SessionId
from node.exits import CommandError
from node.home.data_directory import Home
from node.sessions.calls import (
    DELETE_SESSIONS,
    DELETION_PLAN,
    DeleteSessionsArguments,
    DeletionPlanArguments,
)
from node.sessions.deletions.remains import Remainder, find_remains
from node.sessions.local import LocalSessions
from node.web.accounts import Scope
from node.web.auth import Form, needs, own_page
from node.web.daemon_client import DaemonClientDep
from node.web.errors import forms_on
from node.web.forms.refusals import field_error, refusal_of
from node.web.pages.i18n import translatable
from node.web.rendering import page, see_other
from node.web.request_log import NOT_LOGGED, logs
from node.web.session_pages.chosen import Chosen, action_page
from node.web.session_sets import sessions_in_address
from node.web.workstation_limit import SESSIONS_IN_PATH

router: Final = APIRouter(dependencies=[SESSIONS_IN_PATH, needs(Scope.OPERATE)])


@router.get("/sessions/{wanted}/delete", dependencies=[NOT_LOGGED])
async def show_deletion_plan(request: Request, ask: DaemonClientDep, chosen: Chosen, back: str = "") -> Response:
    """Show what would be deleted, or why the sessions cannot be deleted."""
    size = obstacle = None
    unheard, undelivered = list[str](), list[str]()
    try:
        planned = await ask(DELETION_PLAN, DeletionPlanArguments(sessions=chosen.ids))
        size, unheard = sum(plan["size"] for plan in planned["sessions"]), planned.get("unheard", [])
        undelivered = sorted({name for plan in planned["sessions"] for name in plan.get("undelivered", ())})
    except CommandError as error:
        obstacle = refusal_of(error)
    remains = await ask.run_in_thread(_find_remains, chosen.ids)
    return page(
        request,
        "delete.html",
        chosen=chosen,
        size=size,
        obstacle=obstacle,
        remains=remains,
        unheard=unheard,
        undelivered=undelivered,
        back=own_page(back, ""),
    )


@router.post("/sessions/{wanted}/delete", dependencies=[logs("delete"), forms_on(action_page("delete"), 409)])
async def delete_sessions(request: Request, ask: DaemonClientDep, wanted: str, sent: Form) -> Response:
    """Delete sessions, given by their full IDs: all of them, or none if one is on hold."""
    if not sent["confirmed"]:
        raise field_error("confirmed", translatable("Nothing was deleted. Tick this box to confirm."))
    sessions = [*sessions_in_address(request, wanted).names]
    await ask(DELETE_SESSIONS, DeleteSessionsArguments(sessions=sessions, reason=sent["reason"].strip()))
    return see_other(own_page(sent["back"], f"/sessions/{sessions[0]}"))


def _find_remains(home: Home, sessions: list[str]) -> list[Remainder]:
    return find_remains(LocalSessions.of(home), home.backups, {SessionId(bytes.fromhex(one)) for one in sessions})
