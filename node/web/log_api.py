"""The API's routes of the administrative log. They read its files, and need no daemon."""

from typing import Annotated, Final, Literal

from fastapi import APIRouter, Query
from fastapi.responses import JSONResponse, Response
from pydantic import ConfigDict, RootModel

from node.admin_log.entries import AdminEntry
from node.admin_log.export import export_log
from node.admin_log.search import AdminLogPage, LogQuery, search_log
from node.exits import CheckFailedError
from node.web.accounts import Scope
from node.web.auth import Authenticated, needs
from node.web.daemon_client import DaemonClientDep
from node.web.openapi import ErrorBody, result_model
from node.web.request_log import NOT_LOGGED
from node.web.streaming import StreamedBody
from node.web.workstation_limit import APPLIES_LIMIT, visible_sessions

_Outcome = Literal["", "started", "succeeded", "refused", "failed"]
PAGE_MAX: Final = 1_000
JSON_LINES: Final = "application/x-ndjson"

router: Final = APIRouter(dependencies=[needs(Scope.READ_LOG)])


class AdminLogLines(RootModel[str]):
    """JSON Lines: one AdminEntry per line, oldest first."""

    model_config = ConfigDict(
        json_schema_extra={
            "contentMediaType": JSON_LINES,
            "contentSchema": {"type": "array", "items": {"$ref": f"#/components/schemas/{AdminEntry.__name__}"}},
        }
    )


class _JsonLinesResponse(StreamedBody):
    media_type: str | None = JSON_LINES


@router.get(
    "/log",
    dependencies=[APPLIES_LIMIT, NOT_LOGGED],
    operation_id="log",
    responses={200: {"model": result_model(AdminLogPage)}},
)
async def log(
    ask: DaemonClientDep,
    who: Authenticated,
    search: Annotated[str, Query(description="Words that must all occur in the actor, action or details.")] = "",
    session: Annotated[str, Query(description="A session's ID or ID prefix.")] = "",
    outcome: Annotated[_Outcome, Query(description="`started`, `succeeded`, `refused` or `failed`.")] = "",
    since: Annotated[int, Query(ge=0, description="The earliest time, in milliseconds since 1970.")] = 0,
    until: Annotated[int, Query(ge=0, description="The first time to leave out; 0 for none.")] = 0,
    limit: Annotated[int, Query(ge=1, le=PAGE_MAX, description=f"The page size, from 1 to {PAGE_MAX:,}.")] = 100,
    before: Annotated[int, Query(ge=0, description="The `next` of the previous page.")] = 0,
) -> Response:
    """Search the administrative log, one page at a time. Requires the scope `read:log`."""
    query = LogQuery(search, session, outcome, since, until or None, await ask.run_in_thread(visible_sessions, who))
    page = await ask.run_in_thread(lambda home: search_log(home.admin_log, query, limit, before or None))
    return JSONResponse(page)


@router.get(
    "/log/export",
    dependencies=[NOT_LOGGED],
    operation_id="log_export",
    response_class=_JsonLinesResponse,
    responses={
        200: {"model": AdminLogLines},
        409: {"model": ErrorBody, "description": "The cursor's entry is no longer in the log."},
    },
)
async def log_export(
    ask: DaemonClientDep,
    after: Annotated[str, Query(description="A cursor: the `seq` and `hash` of an entry, joined by a colon.")] = "",
) -> Response:
    """Return every entry of the administrative log after a cursor, as JSON Lines.

    The header `Lucid-Cursor` has the cursor for the next request. Requires the scope `read:log`.
    """
    try:
        export = await ask.run_in_thread(lambda home: export_log(home.admin_log, after))
    except CheckFailedError as error:
        return JSONResponse(error.fields(), 409)
    return _JsonLinesResponse(export.blocks, headers={"lucid-cursor": export.cursor})
