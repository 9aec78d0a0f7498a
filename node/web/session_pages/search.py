"""The search page and the search route of the API. Only clients with the scope `watch` search decrypted content."""

from functools import partial
from typing import Annotated, Final
from urllib.parse import urlencode

import trio
from fastapi import APIRouter, Query, Request
from fastapi.responses import JSONResponse, Response

from node.exits import UsageError
from node.search.calls import (
    ANNOTATION_KINDS,
    KINDS,
    PAGE,
    PAGE_MAX,
    SEARCH_INDEXING,
    SearchArguments,
    SearchIndexingArguments,
    SearchResults,
)
from node.search.languages import language_tag
from node.search.matching import split_at_matches
from node.search.selecting import search_selection
from node.sessions.listing import Selection
from node.web import filter_parameters as by
from node.web.accounts import Scope
from node.web.auth import Authenticated, Form, needs
from node.web.daemon_client import DaemonClient, DaemonClientDep
from node.web.forms.refusals import refusals_of
from node.web.forms.state import RefusedForm
from node.web.openapi import result_model
from node.web.pages.i18n import Localizer
from node.web.rendering import localizer_of, page, see_other
from node.web.request_log import add_log_details, logs
from node.web.session_pages.descriptions import titles_of
from node.web.session_pages.sessions import FILTERS, asked_selection, for_client, selection, workstation_choices
from node.web.workstation_limit import APPLIES_LIMIT, check_sessions

router: Final = APIRouter()
api_router: Final = APIRouter()
_LOGS_SEARCH: Final = logs("search", once_per=lambda request: request.url.query)
_ACTIONS: Final[dict[str, SearchIndexingArguments]] = {"on": {"enabled": True}, "off": {"enabled": False}, "retry": {}}


@api_router.get(
    "/search",
    dependencies=[APPLIES_LIMIT, needs(Scope.READ_SESSIONS), _LOGS_SEARCH],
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
    *,
    first: by.From = "",
    last: by.To = "",
    state: by.States,
    held: by.Held = False,
    recorder: by.Recorders,
    guest: by.Guest = "",
) -> Response:
    """Search the sessions that match all given filters, one page at a time.

    Labels, notes and holds require the scope `read:sessions`. Bookmarks, guests, files, applications, window titles,
    chat and on-screen text are searched only if the token also has `watch`.
    """
    content = Scope.WATCH in who.scopes
    arguments = SearchArguments(query=q, content=content, kind=kind, session=session, limit=limit, after=after)
    wanted = for_client(who, selection(first, last, "", state, held=held), recorder, guest)
    return JSONResponse(await _find(request, ask, wanted, arguments))


@router.get("/search", dependencies=[APPLIES_LIMIT, _LOGS_SEARCH])
async def search_sessions(
    request: Request,
    ask: DaemonClientDep,
    who: Authenticated,
    q: str = "",
    kind: str = "",
    session: str = "",
    after: str = "",
) -> Response:
    """Show the search form, one page of results, and the state of the index. Filters alone lead to the library."""
    filters = {name: value for name in FILTERS if (value := request.query_params.get(name, ""))}
    if "q" in request.query_params and not q.strip():
        return see_other(f"/sessions?{urlencode(filters)}".removesuffix("?"))
    content = Scope.WATCH in who.scopes
    refused = None
    try:
        arguments = SearchArguments(query=q, content=content, kind=kind, session=session, after=after)
        results = await _find(request, ask, asked_selection(who, filters), arguments)
    except UsageError as error:
        refused = RefusedForm("/search", request.query_params, refusals_of(error))
        results = await _find(request, ask, asked_selection(who, {}), SearchArguments(query="", content=content))

    def link(**changes: str) -> str:
        chosen = {"q": q, "kind": kind, "session": session, **filters} | changes
        return f"/search?{urlencode({name: value for name, value in chosen.items() if value})}".removesuffix("?")

    labels = {hits["session"]: hits["label"] for hits in results["sessions"]}
    return page(
        request,
        "search.html",
        status=200 if refused is None else 400,
        refused=refused,
        results=results,
        titles=await trio.to_thread.run_sync(titles_of, request, labels),
        asked={"q": q.strip(), "kind": kind, "session": session, **filters},
        workstations=await ask.run_in_thread(workstation_choices, request),
        kinds=KINDS if content else ANNOTATION_KINDS,
        is_first=not after,
        link=link,
        split=partial(split_at_matches, q),
        languages=partial(_name_languages, localizer_of(request)),
    )


def _name_languages(localizer: Localizer, codes: list[str]) -> str:
    return localizer.list([localizer.language_name(language_tag(code) or code) for code in codes])


async def _find(request: Request, ask: DaemonClient, wanted: Selection, arguments: SearchArguments) -> SearchResults:
    """Search, and log the sessions whose text the client gets to see."""
    await check_sessions(request, filter(None, [arguments.get("session")]))
    results = await ask.run_in_thread(search_selection, wanted, arguments)
    if results["sessions"]:
        add_log_details(request, session=" ".join(hits["session"] for hits in results["sessions"]))
    return results


@router.post("/search", dependencies=[needs(Scope.OPERATE), needs(Scope.WATCH), logs("change search index", *_ACTIONS)])
async def change_search_index(request: Request, ask: DaemonClientDep, sent: Form) -> Response:
    """Turn the search index on or off, or retry the sessions that could not be indexed. Then repeat the search."""
    if sent["do"] not in _ACTIONS:
        raise UsageError(f"the field `do` must be one of {', '.join(_ACTIONS)}")
    await ask(SEARCH_INDEXING, _ACTIONS[sent["do"]])
    return see_other(f"/search?{request.query_params}".removesuffix("?"))
