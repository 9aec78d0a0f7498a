"""The routes that add and remove a session's bookmarks. The session index stores them (node.store.index)."""

import re
from collections.abc import Mapping
from typing import Final
from urllib.parse import quote

from fastapi import APIRouter, Request
from fastapi.responses import Response

from consensus.time_units import HOUR_S
from node.sessions.calls import ADD_BOOKMARK, REMOVE_BOOKMARK, AddBookmarkArguments, RemoveBookmarkArguments
from node.web.accounts import Scope
from node.web.auth import Authenticated, Form, needs
from node.web.daemon_client import DaemonClientDep
from node.web.errors import forms_on
from node.web.forms.refusals import field_error
from node.web.pages.i18n import translatable
from node.web.playback.routes import open_indexed
from node.web.rendering import see_other
from node.web.request_log import actor_of, add_log_details, logs
from node.web.workstation_limit import SESSIONS_IN_PATH


def _player_of(request: Request, _sent: Mapping[str, str]) -> str:
    return f"/play/{quote(request.path_params['session'], safe='')}"


router: Final = APIRouter(
    prefix="/play", dependencies=[SESSIONS_IN_PATH, needs(Scope.OPERATE), needs(Scope.WATCH), forms_on(_player_of)]
)
_POSITION: Final = re.compile(r"(?:(?:(\d{1,5}):)?(\d{1,5}):)?(\d{1,8}(?:\.\d{1,3})?)", re.ASCII)


def parse_position(text: str) -> int:
    """Convert a position such as 1:02:03.5, 2:03 or 123 to ms. Raises UsageError."""
    match = _POSITION.fullmatch(text.strip())
    if match is None:
        raise field_error("position", translatable("This is not a time. Write it as 2:03 or 1:02:03."))
    hours, minutes, seconds = (float(part or 0) for part in match.groups())
    return round(1000 * (HOUR_S * hours + 60 * minutes + seconds))


@router.post("/{session}/bookmarks", dependencies=[logs("add bookmark")])
async def add_bookmark(
    request: Request, ask: DaemonClientDep, who: Authenticated, session: str, sent: Form
) -> Response:
    """Bookmark a position, with a comment."""
    position = parse_position(sent["position"])
    watched = await open_indexed(request, session)
    if position > 1000 * (watched.period.seconds + 1):
        raise field_error("position", translatable("This is after the end of the recording."))
    add_log_details(request, position=str(position / 1000))
    author = actor_of(who)
    text = sent["text"].strip()
    await ask(ADD_BOOKMARK, AddBookmarkArguments(session=watched.session, position=position, text=text, author=author))
    return see_other(f"/play/{watched.session}?t={position / 1000}")


@router.post("/{session}/bookmarks/remove", dependencies=[logs("remove bookmark")])
async def remove_bookmark(request: Request, ask: DaemonClientDep, session: str, sent: Form) -> Response:
    """Remove a bookmark."""
    left = await ask(REMOVE_BOOKMARK, RemoveBookmarkArguments(session=session, id=sent["bookmark"]))
    add_log_details(request, bookmark=sent["bookmark"])
    return see_other(f"/play/{left['session']}")
