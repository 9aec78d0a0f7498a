"""The page of the administrative log."""

import re
from collections.abc import Mapping
from contextlib import suppress
from typing import Annotated, Final

from fastapi import APIRouter, Query, Request
from fastapi.responses import Response, StreamingResponse

from node.admin_log.export import export_log
from node.admin_log.search import LogQuery, search_log
from node.admin_log.verification import verify_folder
from node.exits import CommandError, UsageError
from node.home.data_directory import Home
from node.sessions.index.lookup_client import annotations_of
from node.web.accounts import Scope
from node.web.auth import needs
from node.web.daemon_client import DaemonClientDep
from node.web.log_api import JSON_LINES
from node.web.rendering import page
from node.web.request_log import NOT_LOGGED, logs
from node.web.session_pages.sessions import selection

PAGE: Final = 100
FILTERS: Final = ("search", "session", "outcome", "from", "to")
_CAUSES: Final = {
    "400": "invalid input",
    "401": "no valid login or token",
    "403": "not permitted, or wrong credentials",
    "404": "not found",
    "409": "could not be done as requested",
    "429": "too many requests",
    "503": "unavailable",
}
"""The meaning of each status. The error's own message is not logged, because it may quote a secret."""

router: Final = APIRouter(prefix="/log", dependencies=[needs(Scope.READ_LOG)])


def _entries(home: Home, asked: Mapping[str, str], before: int | None) -> dict[str, object]:
    """Return one page of the entries that match the filter form, or the error in that form. Blocks."""
    try:
        dates = selection(asked["from"], asked["to"], "", (), held=False)
    except UsageError as error:
        return {"entries": [], "next": None, "wrong": str(error)}
    query = LogQuery(asked["search"], asked["session"], asked["outcome"], dates.begin, dates.end)
    matches = search_log(home.admin_log, query, PAGE, before)
    named = {entry["details"].get("session", "") for entry in matches["entries"]}
    labels = dict[str, str]()
    with suppress(CommandError):  # the log must be readable without the session index
        annotated = annotations_of(home.path, [name for name in named if re.fullmatch("[0-9a-f]{64}", name)])
        labels = {session: annotations["label"] for session, annotations in annotated.items()}
    return {**matches, "labels": labels, "causes": _CAUSES, "wrong": ""}


@router.get("", dependencies=[NOT_LOGGED])
async def show_log(
    request: Request, ask: DaemonClientDep, before: Annotated[int | None, Query(ge=1)] = None, verify: bool = False
) -> Response:
    """List the entries that match the filter form. With `verify`, also check the whole log."""
    asked = {name: request.query_params.get(name, "").strip() for name in FILTERS}
    values = await ask.run_in_thread(_entries, asked, before)
    verdict = await ask.run_in_thread(lambda home: verify_folder(home.admin_log, home.node_id)) if verify else None
    chosen = {name: value for name, value in asked.items() if value}
    return page(request, "log.html", values, asked=asked, chosen=chosen, is_first=before is None, verdict=verdict)


@router.get("/export", dependencies=[logs("download log")])
async def download_log(ask: DaemonClientDep) -> Response:
    """Download the whole log as JSON Lines."""
    export = await ask.run_in_thread(lambda home: export_log(home.admin_log))
    headers = {"content-disposition": 'attachment; filename="lucid-log.jsonl"'}
    return StreamingResponse(export.blocks, media_type=JSON_LINES, headers=headers)
