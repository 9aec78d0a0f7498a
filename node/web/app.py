"""The application: its parts put together, and what becomes of an error."""

from collections.abc import MutableMapping
from typing import Any, Final

import trio
from fastapi import Depends, FastAPI, Request
from fastapi.exceptions import RequestValidationError
from fastapi.responses import JSONResponse, Response
from starlette.exceptions import HTTPException
from starlette.staticfiles import StaticFiles

from node.config import Home
from node.exits import CheckFailedError, CommandError, UnavailableError, UsageError
from node.web import api, login, proofs
from node.web.accounts import Accounts, Scope
from node.web.auth import NotAuthenticatedError, Pace, RateLimitError, needs, visitor
from node.web.daemon_client import Asking
from node.web.events import Changes
from node.web.middleware import App, Guard
from node.web.pages.routes import router as pages
from node.web.playback.recordings import Recordings
from node.web.playback.routes import router as playback
from node.web.rendering import HERE, page, see_other

STATUS: Final = {NotAuthenticatedError: 401, RateLimitError: 429, CheckFailedError: 403, UsageError: 400}


class _Files(StaticFiles):
    """Scripts and styles, which a browser keeps, and asks whether they are as they were: over Tor each kilobyte counts."""

    async def get_response(self, path: str, scope: MutableMapping[str, Any]) -> Response:
        answer = await super().get_response(path, scope)
        answer.headers["cache-control"] = "no-cache"
        return answer


def make_app(home: Home) -> App:
    """The application of one home."""
    app = FastAPI(title="Lucid node", docs_url=None, redoc_url=None)  # both load scripts from elsewhere
    app.state.ask, app.state.accounts = Asking(home), Accounts(home.web)
    app.state.recordings, app.state.opening = Recordings(home), trio.Lock()
    app.state.changes = Changes(app.state.ask)
    app.state.pace, app.state.attempts = Pace(200, 20), Pace(5, 1 / 30)
    app.include_router(login.router)
    app.include_router(proofs.router)
    app.include_router(api.router, dependencies=[Depends(visitor)])
    app.include_router(pages, dependencies=[needs(Scope.READ_SESSIONS)], include_in_schema=False)
    app.include_router(playback, dependencies=[Depends(visitor)], include_in_schema=False)
    app.mount("/static", _Files(directory=HERE / "pages" / "static"))
    app.mount("/player", _Files(directory=HERE / "playback" / "static"))
    app.add_exception_handler(CommandError, _told)
    app.add_exception_handler(RequestValidationError, _misspelled)
    app.add_exception_handler(HTTPException, _nowhere)
    app.add_exception_handler(Exception, _failed)
    return Guard(app)


async def _told(request: Request, error: Exception) -> Response:
    """The sentence of an error, for a program or for a person."""
    status = next((code for kind, code in STATUS.items() if isinstance(error, kind)), 503)
    headers = {"retry-after": str(error.wait_s)} if isinstance(error, RateLimitError) else {}
    if request.url.path.startswith("/api/"):
        return JSONResponse({"error": str(error)}, status, headers)
    if isinstance(error, NotAuthenticatedError):
        return see_other("/login")
    answer = page(request, "error.html", status=status, sentence=str(error))
    answer.headers.update(headers)
    return answer


async def _misspelled(request: Request, error: Exception) -> Response:
    """What is wrong with the arguments of a call."""
    assert isinstance(error, RequestValidationError)
    wrong = [f"{'.'.join(str(part) for part in one['loc'][1:]) or 'body'}: {one['msg']}" for one in error.errors()]
    return await _told(request, UsageError("; ".join(wrong)))


async def _nowhere(request: Request, error: Exception) -> Response:
    """There is nothing at this address, or not for this method; or the body of a call is no JSON."""
    assert isinstance(error, HTTPException)
    if error.status_code == 400:
        return await _told(request, UsageError("the body of a call is an object in JSON, in UTF-8"))
    sentence = f"there is nothing at {request.url.path} that takes {request.method}"
    if request.url.path.startswith("/api/"):
        return JSONResponse({"error": f"{sentence}: /openapi.json lists what there is"}, error.status_code)
    return page(request, "error.html", status=error.status_code, sentence=sentence)


async def _failed(request: Request, _error: Exception) -> Response:
    """What nobody foresaw; the server logs it."""
    return await _told(
        request, UnavailableError("a fault of this program: the node's log has its details, please report them")
    )
