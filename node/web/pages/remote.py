"""The page of shared desktops: connected guests, their requests, and the owner's controls."""

import re
from collections.abc import AsyncIterator
from contextlib import aclosing
from typing import Final

from fastapi import APIRouter, Request
from fastapi.responses import Response, StreamingResponse

from node.exits import CommandError, NotFoundError, UsageError
from node.sharing.calls import DESK, DESKS, DeskArguments
from node.sharing.desktop_api import OVER, stream_live_video
from node.web.accounts import Scope
from node.web.auth import Form, needs, still_has_scope
from node.web.daemon_client import DaemonClientDep
from node.web.rendering import page, see_other

router: Final = APIRouter()
FULL_ID: Final = re.compile(r"[0-9a-f]{64}")


@router.get("/remote")
async def remote(request: Request, ask: DaemonClientDep) -> Response:
    """Show all shared desktops."""
    return page(request, "remote.html", **await ask(DESKS), invitation="", wrong="", confirmation=None)


@router.get("/remote/{session}/film.mp4", dependencies=[needs(Scope.WATCH)])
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

    return StreamingResponse(parts(), media_type="video/mp4")


@router.post("/remote", dependencies=[needs(Scope.OPERATE)])
async def order(request: Request, ask: DaemonClientDep, sent: Form) -> Response:
    """Carry out the owner's command for a shared desktop, sent by a button on the page.

    An invitation or confirmation appears only in the response to this request.
    """
    invitation = ""
    wrong = ""
    confirmation = None
    try:
        days = sent["days"].strip() or "30"
        if not (days.isdecimal() and len(days) < 5):
            raise UsageError(f"{days[:40]!r} is not a number of days")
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
        done = await ask(DESK, arguments)
        invitation = done.get("invitation", "")
        if "confirmation" in done:
            confirmation = {**done["confirmation"], "session": sent["session"]}
    except CommandError as error:
        wrong = str(error)
    if not (invitation or wrong or confirmation):
        return see_other("/remote")
    facts = await ask(DESKS)
    return page(
        request,
        "remote.html",
        status=409 if wrong else 200,
        **facts,
        invitation=invitation,
        wrong=wrong,
        confirmation=confirmation,
    )
