"""The page that shows what deleting a session would remove, and deletes it after a confirmation."""

from typing import Final

from fastapi import APIRouter, Request
from fastapi.responses import Response

from consensus.ids import SessionId
from node.exits import CommandError, UsageError
from node.home.data_directory import Home
from node.sessions.calls import DELETE, DELETION_PLAN, DeleteArguments, DeletionPlanArguments
from node.sessions.deletions.remains import Remainder, find_remains
from node.sessions.local import LocalSessions
from node.web.accounts import Scope
from node.web.auth import Form, needs
from node.web.daemon_client import DaemonClient, DaemonClientDep
from node.web.rendering import page, see_other
from node.web.request_log import NOT_LOGGED, logs
from node.web.session_pages.session import session_heading

router: Final = APIRouter(dependencies=[needs(Scope.OPERATE)])


@router.get("/sessions/{wanted}/delete", dependencies=[NOT_LOGGED])
async def show_deletion_plan(request: Request, ask: DaemonClientDep, wanted: str) -> Response:
    """Show what would be deleted, or why the session cannot be deleted."""
    return await _render_plan(request, ask, wanted)


@router.post("/sessions/{wanted}/delete", dependencies=[logs("delete")])
async def delete_session(request: Request, ask: DaemonClientDep, wanted: str, sent: Form) -> Response:
    """Delete a session, given by its full ID."""
    try:
        if not sent["confirmed"]:
            raise UsageError("nothing was deleted: confirm that the recording cannot be restored")
        done = await ask(DELETE, DeleteArguments(session=wanted, reason=sent["reason"].strip()))
    except CommandError as error:
        return await _render_plan(request, ask, wanted, sent["reason"], str(error))
    return see_other(f"/sessions/{done['session']}")


def _find_remains(home: Home, session: str) -> list[Remainder]:
    return find_remains(LocalSessions.of(home), home.backups, {SessionId(bytes.fromhex(session))})


async def _render_plan(request: Request, ask: DaemonClient, wanted: str, reason: str = "", wrong: str = "") -> Response:
    heading = await ask.run_in_thread(session_heading, wanted)
    status = 409 if wrong else 200
    plan = None
    try:
        (plan,) = (await ask(DELETION_PLAN, DeletionPlanArguments(sessions=[heading["session"]])))["sessions"]
    except CommandError as error:
        wrong = str(error)
    remains = await ask.run_in_thread(_find_remains, heading["session"])
    values = {"plan": plan, "remains": remains, "reason": reason, "wrong": wrong}
    return page(request, "delete.html", status=status, **heading, **values)
