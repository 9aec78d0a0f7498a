"""The page of running recordings, visits and shared desktops: guests, their requests, and the owner's controls."""

import re
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import aclosing, suppress
from typing import Any, Final, cast

import trio
from fastapi import APIRouter, Request
from fastapi.responses import Response

from node.control.declaration import NoFields
from node.exits import CommandError, NotFoundError, UsageError
from node.home.data_directory import Home
from node.jobs.directory import current_jobs
from node.jobs.options import SHARE
from node.jobs.requests import is_headless_service
from node.sessions.recording.pause_control import PAUSED, missing_video, recorder_state, screen_recorders
from node.sharing.calls import DESK, DESK_VERBS, DESKS, ChatLine, DeskArguments, DesktopRow, ListedGuestRow
from node.sharing.host.calls import ATTEND, CHAT
from node.sharing.managing.desktop_api import OVER, call_desktop, find_owner_socket, stream_live_video
from node.web.accounts import Scope
from node.web.auth import Form, may_be_remote, needs, still_has_scope
from node.web.daemon_client import DaemonClient, DaemonClientDep
from node.web.errors import forms_on
from node.web.forms.refusals import field_error
from node.web.pages.i18n import translatable
from node.web.rendering import page, see_other
from node.web.request_log import NOT_LOGGED, logs, viewed_session
from node.web.session_pages.descriptions import titles_if_readable
from node.web.streaming import StreamedBody
from pipeline.clock import wall_ms

router: Final = APIRouter()
FULL_ID: Final = re.compile(r"[0-9a-f]{64}")


@router.get("/remote", dependencies=[NOT_LOGGED])
async def remote(request: Request, ask: DaemonClientDep) -> Response:
    """Show all running recordings, shared desktops and visits."""
    return await render_remote(request, ask)


async def render_remote(
    request: Request,
    ask: DaemonClient,
    *,
    invitation: str = "",
    confirmation: Mapping[str, object] | None = None,
) -> Response:
    """Render the page, with the invitation or confirmation that a form resulted in."""
    who = request.state.visitor
    may_start = bool(who.csrf) and Scope.OPERATE in who.scopes
    desks = (await ask(DESKS))["desks"]
    activity = await ask.run_in_thread(_activity, {desk["session"] for desk in desks}, may_start)
    activity |= {"desks": desks, "may_start": may_start, "needs_code": may_be_remote(request)}
    activity |= {"invitation": invitation, "confirmation": confirmation}
    if recorded := [recording["session"] for recording in activity["recordings"]]:
        activity["titles"] = await trio.to_thread.run_sync(titles_if_readable, request, recorded)
        activity["now_ms"] = wall_ms()
    activity["chats"] = await _chats(ask.home, desks) if may_start else {}
    activity["is_service"] = is_headless_service()
    return page(request, "remote.html", listed_guests=listed_guests, **activity)


async def _chats(home: Home, desks: Sequence[DesktopRow]) -> dict[str, list[ChatLine]]:
    """Return the recent chat of each session. Only its own process has it."""
    chats = {}
    for session in (desk["session"] for desk in desks if "unread" in desk):  # release 0.6.0 has no such call
        with suppress(CommandError):  # it is ending
            chats[session] = (await call_desktop(find_owner_socket(home, session, OVER), CHAT, NoFields()))["lines"]
    return chats


def listed_guests(desk: DesktopRow) -> list[ListedGuestRow]:
    """Return a desktop's guest list. A `share` of 0.3.0, which outlives an update, reports only connected guests."""
    if "guest_list" in desk:
        return desk["guest_list"]
    session_wide = {"state": "admitted", "rights": desk.get("allowed", []), "once": desk.get("once", [])}
    return [cast(ListedGuestRow, {"name": "", **guest, **session_wide}) for guest in desk.get("guests", ())]


def _activity(home: Home, shared: set[str], with_jobs: bool) -> dict[str, Any]:
    """Return the recordings that are not shared, and the jobs, which hold links and guests' messages. Blocks."""
    try:
        jobs = current_jobs(home.jobs) if with_jobs else []
    except OSError:  # `doctor` names the directory, and the owner must still be able to remove a guest
        jobs = []
    running = [job for job in jobs if not job.has_ended]
    starting = {job.session for job in running if job.command == SHARE}
    recordings = [
        {"session": folder.name, "is_paused": recorder_state(folder) == PAUSED, "missing": missing_video(folder)}
        for folder in screen_recorders(home.journals).values()
        if folder.name not in shared | starting
    ]
    shown = shared | {recording["session"] for recording in recordings}
    return {
        "recordings": recordings,
        "job_of": {job.session: job for job in running},
        "other_jobs": [job for job in running if job.session not in shown],
        "ended_jobs": [job for job in jobs if job.has_ended],
    }


@router.get(
    "/remote/{session}/film.mp4", dependencies=[needs(Scope.WATCH), logs("watch live", once_per=viewed_session)]
)
async def stream_preview(request: Request, ask: DaemonClientDep, session: str) -> Response:
    """Stream the desktop as it is being recorded."""
    if not FULL_ID.fullmatch(session):
        raise UsageError("a session ID has 64 hexadecimal digits")
    if all(desktop["session"] != session for desktop in (await ask(DESKS))["desks"]):
        raise NotFoundError(OVER)

    async def parts() -> AsyncIterator[bytes]:
        async with aclosing(stream_live_video(ask.home, session)) as coming:
            async for part in coming:
                if not still_has_scope(request, Scope.WATCH):
                    return
                yield part

    return StreamedBody(parts(), media_type="video/mp4")


@router.post("/remote/focus", dependencies=[needs(Scope.OPERATE), NOT_LOGGED])
async def note_focus(request: Request, ask: DaemonClientDep, sent: Form) -> Response:
    """Tell a shared desktop that this page has the focus, so that a waiting guest raises no second prompt."""
    if not may_be_remote(request):  # someone elsewhere must not silence the prompts of whoever sits at the desktop
        with suppress(CommandError):  # it is ending, or belongs to a release without this call
            await call_desktop(find_owner_socket(ask.home, sent["session"], OVER), ATTEND, NoFields())
    return Response(status_code=204)


@router.post("/remote", dependencies=[needs(Scope.OPERATE), logs("desk", *DESK_VERBS), forms_on("/remote", 409)])
async def order(request: Request, ask: DaemonClientDep, sent: Form) -> Response:
    """Carry out the owner's command for a shared desktop, sent by a button on the page.

    An invitation or confirmation appears only in the response to this request.
    """
    days = sent["days"].strip() or "30"
    if not (days.isdecimal() and len(days) < 5):
        raise field_error("days", translatable("Enter a number of days."))
    arguments = DeskArguments(
        session=sent["session"],
        do=sent["do"],
        node=sent["node"],
        rights=sent["right"].split(),
        once=bool(sent["once"]),
        watch=bool(sent["watch"]),
        days=int(days),
        interactive=True,
        code=sent["code"],
    )
    if sent["do"] == "say":
        arguments["text"] = sent["text"]
    if sent["level"]:
        arguments["level"] = sent["level"]
    if sent["node"] and sent["do"] in {"allow", "deny"}:
        arguments["only"] = True
    done = await ask(DESK, arguments)
    invitation = done.get("invitation", "")
    confirmation = {**done["confirmation"], "session": sent["session"]} if "confirmation" in done else None
    if not (invitation or confirmation):
        return see_other("/remote")
    return await render_remote(request, ask, invitation=invitation, confirmation=confirmation)
