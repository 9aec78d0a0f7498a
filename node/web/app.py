"""Assembles the web application."""

from collections import Counter
from functools import partial
from typing import get_args, get_origin

import trio
from fastapi import Depends, FastAPI, Request
from fastapi.dependencies.utils import get_flat_params
from fastapi.params import Cookie, Header, Path
from fastapi.responses import JSONResponse, Response
from fastapi.routing import APIRoute
from starlette.staticfiles import StaticFiles
from starlette.types import ASGIApp
from starlette.types import Scope as AsgiScope

from node.admin_log.writer import AdminLog
from node.exits import UsageError
from node.home.data_directory import Home
from node.upkeep.state import last_job_end
from node.web import api, login, manual, proofs
from node.web.accounts import Accounts, Scope
from node.web.auth import RequestRateLimiter, needs, visitor
from node.web.daemon_client import DaemonClient
from node.web.errors import handle_errors
from node.web.events import ChangeFeed
from node.web.middleware import SecurityMiddleware
from node.web.pages.overview import Diagnoses
from node.web.pages.routes import router as pages
from node.web.playback.bookmarks import router as bookmarks
from node.web.playback.recordings import Recordings
from node.web.playback.routes import router as playback
from node.web.rendering import HERE
from node.web.request_log import RequestLogMiddleware
from node.web.session_pages.descriptions import Descriptions
from node.web.session_pages.session import player_router
from node.web.session_pages.thumbnails import Thumbnails
from node.web.session_sets import SessionSets


async def check_query(request: Request) -> None:
    """Raise UsageError for a parameter that an API route does not declare, or that is repeated but is not a list."""
    if not request.scope["query_string"] or not request.scope["path"].startswith("/api/"):
        return
    declared = _query_parameters(request.scope["route"])
    for name, count in Counter(name for name, _ in request.query_params.multi_items()).items():
        if name not in declared:
            accepted = f"use {', '.join(declared)}" if declared else "this route has none"
            raise UsageError(f"{name[:40]}: unknown query parameter; {accepted}")
        if count > 1 and not declared[name]:
            raise UsageError(f"{name}: this query parameter can be given only once")


def _query_parameters(route: APIRoute) -> dict[str, bool]:
    """Return the names of a route's query parameters, each with whether it is a list."""
    return {
        field.alias: _is_list(field.field_info.annotation)
        for field in get_flat_params(route.dependant)
        if not isinstance(field.field_info, (Cookie, Header, Path))
    }


def _is_list(annotation: object) -> bool:
    return get_origin(annotation) is list or any(map(_is_list, get_args(annotation)))


class _Files(StaticFiles):
    """Scripts and styles, which browsers cache and revalidate, because every kilobyte counts over Tor."""

    async def get_response(self, path: str, scope: AsgiScope) -> Response:
        answer = await super().get_response(path, scope)
        answer.headers["cache-control"] = "no-cache"
        return answer


async def _describe_api(request: Request) -> JSONResponse:
    return JSONResponse(request.app.openapi())


def make_app(home: Home, *, has_onion: bool = False) -> ASGIApp:
    """Build the application for one data directory. `has_onion` says that the daemon publishes it through Tor."""
    app = FastAPI(title="Lucid node", openapi_url=None)  # FastAPI's documentation pages load scripts from other hosts
    # FastAPI's own route is an API route in some versions, and would then need a declaration like Lucid's.
    app.add_route("/openapi.json", _describe_api, include_in_schema=False)
    app.router.dependencies.append(Depends(check_query))
    app.state.ask, app.state.accounts = DaemonClient(home), Accounts(home.web)
    app.state.recordings, app.state.opening = Recordings(home), trio.Lock()
    app.state.previewing = trio.Lock()
    app.state.descriptions, app.state.thumbnails = Descriptions(home), Thumbnails(home, app.state.recordings)
    app.state.addition = app.state.online_check = None
    app.state.has_onion = has_onion
    app.state.session_sets, app.state.recording_nodes = SessionSets(), {}
    app.state.diagnoses = Diagnoses(home)
    app.state.decoding = trio.CapacityLimiter(1)  # thumbnails must not starve a recorder
    app.state.exporting = trio.Lock()  # deriving a key from a passphrase needs much memory
    app.state.changes = ChangeFeed(app.state.ask, last_upkeep=partial(last_job_end, home))
    app.state.pace, app.state.attempts = RequestRateLimiter(200, 20), RequestRateLimiter(5, 1 / 30)
    app.include_router(login.router)
    app.include_router(login.link_router)
    app.include_router(proofs.router)
    app.include_router(api.router, dependencies=[Depends(visitor)])
    app.include_router(pages, dependencies=[needs(Scope.READ_SESSIONS)], include_in_schema=False)
    app.include_router(playback, dependencies=[Depends(visitor)], include_in_schema=False)
    app.include_router(player_router, dependencies=[Depends(visitor)], include_in_schema=False)
    app.include_router(bookmarks, dependencies=[Depends(visitor)], include_in_schema=False)
    app.mount("/static", _Files(directory=HERE / "pages" / "static"))
    app.mount(manual.PATH, manual.ManualFiles())
    app.mount("/player", _Files(directory=HERE / "playback" / "static"))
    handle_errors(app)
    app.add_middleware(RequestLogMiddleware, log=AdminLog(home.admin_log))
    return SecurityMiddleware(app)
