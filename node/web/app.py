"""Assembles the web application and turns errors into responses."""

from collections import Counter
from typing import Final, get_args, get_origin

import trio
from fastapi import Depends, FastAPI, Request
from fastapi.dependencies.utils import get_flat_params
from fastapi.exceptions import RequestValidationError
from fastapi.params import Cookie, Header, Path
from fastapi.responses import JSONResponse, Response
from fastapi.routing import APIRoute
from starlette.exceptions import HTTPException
from starlette.requests import ClientDisconnect
from starlette.staticfiles import StaticFiles
from starlette.types import ASGIApp
from starlette.types import Scope as AsgiScope

from node.admin_log.writer import AdminLog
from node.exits import CheckFailedError, CommandError, NotFoundError, UnavailableError, UsageError
from node.home.data_directory import Home
from node.web import api, login, proofs
from node.web.accounts import Accounts, Scope
from node.web.auth import NotAuthenticatedError, RateLimitError, RequestRateLimiter, needs, visitor
from node.web.daemon_client import DaemonClient
from node.web.events import ChangeFeed
from node.web.middleware import SecurityMiddleware
from node.web.pages.diagnosis import Diagnoses
from node.web.pages.routes import router as pages
from node.web.playback.bookmarks import router as bookmarks
from node.web.playback.recordings import Recordings
from node.web.playback.routes import router as playback
from node.web.rendering import HERE, page, see_other
from node.web.request_log import RequestLogMiddleware

STATUS: Final = {
    NotAuthenticatedError: 401,
    RateLimitError: 429,
    CheckFailedError: 403,
    UsageError: 400,
    NotFoundError: 404,
}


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


def make_app(home: Home, *, has_onion: bool = False) -> ASGIApp:
    """Build the application for one data directory. `has_onion` says that the daemon publishes it through Tor."""
    app = FastAPI(title="Lucid node", docs_url=None, redoc_url=None)  # both pages load scripts from other hosts
    app.router.dependencies.append(Depends(check_query))
    app.state.ask, app.state.accounts = DaemonClient(home), Accounts(home.web)
    app.state.recordings, app.state.opening = Recordings(home), trio.Lock()
    app.state.has_onion = has_onion
    app.state.diagnoses = Diagnoses(home)
    app.state.decoding = trio.CapacityLimiter(1)  # thumbnails must not starve a recorder
    app.state.changes = ChangeFeed(app.state.ask)
    app.state.pace, app.state.attempts = RequestRateLimiter(200, 20), RequestRateLimiter(5, 1 / 30)
    app.include_router(login.router)
    app.include_router(login.link_router)
    app.include_router(proofs.router)
    app.include_router(api.router, dependencies=[Depends(visitor)])
    app.include_router(pages, dependencies=[needs(Scope.READ_SESSIONS)], include_in_schema=False)
    app.include_router(playback, dependencies=[Depends(visitor)], include_in_schema=False)
    app.include_router(bookmarks, dependencies=[Depends(visitor)], include_in_schema=False)
    app.mount("/static", _Files(directory=HERE / "pages" / "static"))
    app.mount("/player", _Files(directory=HERE / "playback" / "static"))
    app.add_exception_handler(CommandError, _render_error)
    app.add_exception_handler(RequestValidationError, _handle_invalid_arguments)
    app.add_exception_handler(HTTPException, _handle_http_error)
    app.add_exception_handler(ClientDisconnect, _handle_disconnect)
    app.add_exception_handler(Exception, _handle_crash)
    app.add_middleware(RequestLogMiddleware, log=AdminLog(home.admin_log))
    return SecurityMiddleware(app)


def status_of_error(error: Exception) -> int:
    """Return the HTTP status that reports an error."""
    return next((code for kind, code in STATUS.items() if isinstance(error, kind)), 503)


async def _render_error(request: Request, error: Exception) -> Response:
    """Render an error as JSON for the API, or as a page for a browser."""
    status = status_of_error(error)
    headers = {"retry-after": str(error.wait_s)} if isinstance(error, RateLimitError) else {}
    if request.url.path.startswith("/api/"):
        return JSONResponse({"error": str(error)}, status, headers)
    if isinstance(error, NotAuthenticatedError):
        return see_other("/login")
    answer = page(request, "error.html", status=status, sentence=str(error))
    answer.headers.update(headers)
    return answer


async def _handle_invalid_arguments(request: Request, error: Exception) -> Response:
    """Report the invalid arguments of a request."""
    assert isinstance(error, RequestValidationError)
    wrong = [
        f"{'.'.join(str(part) for part in problem['loc'][1:]) or 'body'}: {problem['msg']}"
        for problem in error.errors()
    ]
    return await _render_error(request, UsageError("; ".join(wrong)))


async def _handle_http_error(request: Request, error: Exception) -> Response:
    """Report an unknown path, an unsupported method, or a request body that is not JSON."""
    assert isinstance(error, HTTPException)
    if error.status_code == 400:
        return await _render_error(request, UsageError("the request body must be a JSON object in UTF-8"))
    sentence = f"there is no route for {request.method} {request.url.path}"
    if request.url.path.startswith("/api/"):
        return JSONResponse({"error": f"{sentence}: /openapi.json lists all routes"}, error.status_code)
    return page(request, "error.html", status=error.status_code, sentence=sentence)


async def _handle_disconnect(_request: Request, _error: Exception) -> Response:
    """End a request whose client left while sending it. Nobody reads the response, and there is nothing to log."""
    return Response(status_code=400)


async def _handle_crash(request: Request, _error: Exception) -> Response:
    """Report an unexpected exception, which the server logs."""
    return await _render_error(
        request, UnavailableError("internal error: please report it with the details from the node's log")
    )
