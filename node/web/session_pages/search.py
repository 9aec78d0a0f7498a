"""The search page and the search route of the API. Only clients with the scope `watch` search decrypted content."""

import re
from typing import Annotated, Final
from urllib.parse import urlencode

from fastapi import APIRouter, Query, Request
from fastapi.responses import JSONResponse, Response

from node.console import clock
from node.exits import UsageError
from node.search.calls import (
    ANNOTATION_KINDS,
    KINDS,
    PAGE,
    PAGE_MAX,
    SEARCH,
    SEARCH_INDEXING,
    SearchArguments,
    SearchIndexingArguments,
    SearchResults,
)
from node.web.accounts import Scope
from node.web.auth import Authenticated, Form, needs
from node.web.daemon_client import DaemonClient, DaemonClientDep
from node.web.openapi import result_model
from node.web.rendering import page, see_other
from node.web.request_log import add_log_details, logs

router: Final = APIRouter()
api_router: Final = APIRouter()
_LOGS_SEARCH: Final = logs("search", once_per=lambda request: request.url.query)
_ACTIONS: Final[dict[str, SearchIndexingArguments]] = {"on": {"enabled": True}, "off": {"enabled": False}, "retry": {}}


@api_router.get(
    "/search",
    dependencies=[needs(Scope.READ_SESSIONS), _LOGS_SEARCH],
    operation_id="search",
    responses={200: {"model": result_model(SearchResults)}},
)
async def search(
    request: Request,
    ask: DaemonClientDep,
    who: Authenticated,
    q: Annotated[str, Query(description="The words to find. Without any, only `index` is filled in.")] = "",
    kind: Annotated[str, Query(description=f"Find only one kind of hit: {', '.join(KINDS)}.")] = "",
    session: Annotated[str, Query(description="List all hits in the session with this ID or ID prefix.")] = "",
    limit: Annotated[int, Query(ge=1, le=PAGE_MAX, description="Sessions per page or, with `session`, hits.")] = PAGE,
    after: Annotated[str, Query(description="The `next` of the previous page.")] = "",
) -> Response:
    """Search all sessions, one page at a time.

    Labels, notes and holds require the scope `read:sessions`. Bookmarks, guests, files, applications, window titles,
    chat and on-screen text are searched only if the token also has `watch`.
    """
    content = Scope.WATCH in who.scopes
    arguments = SearchArguments(query=q, content=content, kind=kind, session=session, limit=limit, after=after)
    return JSONResponse(await _find(request, ask, arguments))


@router.get("/search", dependencies=[_LOGS_SEARCH])
async def search_sessions(
    request: Request,
    ask: DaemonClientDep,
    who: Authenticated,
    q: str = "",
    kind: str = "",
    session: str = "",
    after: str = "",
) -> Response:
    """Show the search form, one page of results, and the state of the index."""
    content = Scope.WATCH in who.scopes
    arguments = SearchArguments(query=q, content=content, kind=kind, session=session, after=after)
    results = await _find(request, ask, arguments)

    def link(**changes: str) -> str:
        chosen = {"q": q, "kind": kind, "session": session} | changes
        return f"/search?{urlencode({name: value for name, value in chosen.items() if value})}".removesuffix("?")

    return page(
        request,
        "search.html",
        results=results,
        query=q.strip(),
        kind=kind,
        kinds=KINDS if content else ANNOTATION_KINDS,
        only=session,
        is_first=not after,
        link=link,
        clock=clock,
        split=lambda text: _split_at_words(text, q.split()),
    )


async def _find(request: Request, ask: DaemonClient, arguments: SearchArguments) -> SearchResults:
    """Search, and log the sessions whose text the client gets to see."""
    results = await ask(SEARCH, arguments)
    if results["sessions"]:
        add_log_details(request, session=" ".join(hits["session"] for hits in results["sessions"]))
    return results


def _split_at_words(text: str, words: list[str]) -> list[str]:
    """Split a text so that the occurrences of the words are at the odd places."""
    pattern = "|".join(map(re.escape, sorted(words, key=len, reverse=True)))
    return re.split(f"({pattern})", text, flags=re.IGNORECASE)


@router.post("/search", dependencies=[needs(Scope.OPERATE), needs(Scope.WATCH), logs("change search index", *_ACTIONS)])
async def change_search_index(request: Request, ask: DaemonClientDep, sent: Form) -> Response:
    """Turn the search index on or off, or retry the sessions that could not be indexed. Then repeat the search."""
    if sent["do"] not in _ACTIONS:
        raise UsageError(f"the field `do` must be one of {', '.join(_ACTIONS)}")
    await ask(SEARCH_INDEXING, _ACTIONS[sent["do"]])
    return see_other(f"/search?{request.query_params}".removesuffix("?"))
