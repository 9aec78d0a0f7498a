"""Turns errors into responses: JSON for the API, a refused form's own page, or an error page."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any, Final
from urllib.parse import unquote, urlencode

from fastapi import Depends, FastAPI, Request
from fastapi.exceptions import RequestValidationError
from fastapi.responses import JSONResponse, Response
from starlette.exceptions import HTTPException
from starlette.requests import ClientDisconnect
from starlette.types import Message, Receive, Scope, Send

from node.exits import CheckFailedError, CommandError, ErrorId, NotFoundError, UnavailableError, UsageError
from node.runtime.entrypoint import as_command_error
from node.web.auth import MissingScopeError, NotAuthenticatedError, RateLimitError
from node.web.forms.refusals import Refusal, refusals_of
from node.web.forms.state import REFUSED, RefusedForm, refused_form
from node.web.pages.i18n import translatable
from node.web.rendering import error_page, see_other

STATUS: Final = {
    NotAuthenticatedError: 401,
    RateLimitError: 429,
    CheckFailedError: 403,
    UsageError: 400,
    NotFoundError: 404,
}
_PageOf = Callable[[Request, Mapping[str, str]], str]


@dataclass(frozen=True, slots=True)
class _FormPage:
    address: str | _PageOf
    status: int | None

    async def __call__(self) -> None:
        """Do nothing. The error handler reads the declaration, because an earlier dependency may raise."""


def forms_on(address: str | _PageOf, status: int | None = None) -> Any:
    """Return the dependency that names the page of a route's or a router's forms, which returns if one is refused.

    `address` may be a function of the request and its fields. `status` replaces the one that the error would get.
    """
    return Depends(_FormPage(address, status))


def status_of_error(error: Exception) -> int:
    """Return the HTTP status that reports an error."""
    return next((code for kind, code in STATUS.items() if isinstance(error, kind)), 503)


def retry_headers(error: Exception) -> dict[str, str]:
    """Return the header that says when to try again, if the error knows."""
    return {"retry-after": str(error.wait_s)} if isinstance(error, RateLimitError) else {}


def handle_errors(app: FastAPI) -> None:
    """Register the handlers."""
    app.add_exception_handler(CommandError, render_error)
    app.add_exception_handler(RequestValidationError, _handle_invalid_arguments)
    app.add_exception_handler(HTTPException, _handle_http_error)
    app.add_exception_handler(ClientDisconnect, _handle_disconnect)
    app.add_exception_handler(OSError, _handle_os_error)
    app.add_exception_handler(Exception, _handle_crash)


async def render_error(request: Request, error: Exception) -> Response:
    """Report a CommandError."""
    assert isinstance(error, CommandError)
    status = status_of_error(error)
    headers = retry_headers(error)
    if request.url.path.startswith("/api/"):
        return JSONResponse(error.fields(), status, headers)
    if isinstance(error, NotAuthenticatedError):
        return see_other(_sign_in_page(request))
    refused = refused_form(request) or RefusedForm(request.url.path, _own_fields(request), refusals_of(error))
    declared = [each.dependency for each in request.scope["route"].dependencies]
    pages = [each for each in declared if isinstance(each, _FormPage)]
    is_admitted = hasattr(request.state, "visitor") and not isinstance(error, MissingScopeError)
    if request.method == "POST" and pages and is_admitted:
        shown = pages[-1]
        status = shown.status or status
        if refused.sent:
            address = shown.address if isinstance(shown.address, str) else shown.address(request, refused.sent)
            return _PageAgain(address, refused, status, headers)
    answer = error_page(request, status, refused, str(error))
    answer.headers.update(headers)
    return answer


def _sign_in_page(request: Request) -> str:
    """Return the address of the sign-in form, which leads back to the page that was asked for."""
    asked = f"{request.url.path}?{request.url.query}".removesuffix("?")
    return "/login" if request.method != "GET" or asked == "/" else f"/login?{urlencode({'next': asked})}"


def _own_fields(request: Request) -> Mapping[str, str]:
    """Return a form's fields, unless it may have come from another site, which could then fill it in."""
    who = getattr(request.state, "visitor", None)
    return getattr(request.state, "fields", {}) if who is not None and who.csrf else {}


class _PageAgain(Response):
    """The response to a GET request for a page, with the status of the refusal.

    That request passes through the whole application, so the page checks its own permissions and logs what it shows.
    """

    def __init__(self, address: str, refused: RefusedForm, status: int, headers: Mapping[str, str]) -> None:
        super().__init__(status_code=status)
        self._address = address
        self._refused = refused
        self._extra = [(name.encode(), value.encode()) for name, value in headers.items()]

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        path, _, query = self._address.partition("?")
        connection = {name: scope.get(name) for name in ("type", "asgi", "http_version", "scheme", "server", "headers")}
        asked = {"method": "GET", "path": unquote(path), "query_string": query.encode(), REFUSED: self._refused}

        async def answer(message: Message) -> None:
            if message["type"] == "http.response.start":
                message = {**message, "status": self.status_code, "headers": [*message["headers"], *self._extra]}
            await send(message)

        await scope["app"](connection | asked, receive, answer)


async def _handle_invalid_arguments(request: Request, error: Exception) -> Response:
    """Report the invalid arguments of a request."""
    assert isinstance(error, RequestValidationError)
    problems = [(".".join(map(str, problem["loc"][1:])) or "body", problem["msg"]) for problem in error.errors()]
    message = "; ".join(f"{name}: {problem}" for name, problem in problems)
    wrong = UsageError(message, ErrorId.INVALID_FIELD, field=problems[0][0])
    return _report(request, 400, wrong, translatable("This address is not valid. Check the link that you followed."))


async def _handle_http_error(request: Request, error: Exception) -> Response:
    """Report an unknown path, an unsupported method, or a request body that is not JSON."""
    assert isinstance(error, HTTPException)
    message = f"there is no route for {request.method} {request.url.path}: /openapi.json lists all routes"
    if error.status_code == 400:
        message = "the request body must be a JSON object in UTF-8"
    return _report(request, error.status_code, UsageError(message), translatable("There is no page at this address."))


async def _handle_disconnect(_request: Request, _error: Exception) -> Response:
    """End a request whose client left while sending it. Nobody reads the response, and there is nothing to log."""
    return Response(status_code=400)


async def _handle_os_error(request: Request, error: Exception) -> Response:
    """Report a file that cannot be used, which is no fault in Lucid. Any other OSError is unexpected."""
    if not isinstance(error, OSError) or error.filename is None:
        raise error
    return await render_error(request, as_command_error(error))


async def _handle_crash(request: Request, _error: Exception) -> Response:
    """Report an unexpected exception, which the server logs."""
    error = UnavailableError(
        "internal error: please report it with the details from the node's log", ErrorId.INTERNAL_ERROR
    )
    text = translatable("This is a fault in Lucid. Please report it, with the details from the node's log.")
    return _report(request, status_of_error(error), error, text)


def _report(request: Request, status: int, error: CommandError, text: str) -> Response:
    if request.url.path.startswith("/api/"):
        return JSONResponse(error.fields(), status)
    return error_page(request, status, refused_form(request) or RefusedForm("", {}, [Refusal(text)]))
