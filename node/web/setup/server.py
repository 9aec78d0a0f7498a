"""The launcher's own web server, which runs until the daemon's web UI takes over."""

import socket
from collections.abc import Awaitable, Callable
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final

import trio
from fastapi import FastAPI, Request
from fastapi.responses import Response
from hypercorn.config import Config
from hypercorn.trio import serve
from starlette.staticfiles import StaticFiles

from node.admin_log.writer import AdminLog
from node.exits import CommandError, UnavailableError
from node.web import login, manual
from node.web.accounts import Accounts
from node.web.auth import RequestRateLimiter
from node.web.daemon_client import DaemonClient
from node.web.errors import handle_errors, status_of_error
from node.web.forms.refusals import Refusal
from node.web.forms.state import RefusedForm
from node.web.middleware import SecurityMiddleware
from node.web.pages.i18n import translatable
from node.web.rendering import HERE, error_page, see_other
from node.web.request_log import RequestLogMiddleware
from node.web.setup.background import FOLLOW
from node.web.setup.routes import OtherStepError, router, step_page
from node.web.setup.steps import SetupSteps

IDLE_S: Final = 30 * 60
"""The time after which an abandoned set-up ends, so that it does not keep new keys unlocked."""
LAST_PAGE_S: Final = 3.0
"""The time a browser gets to load the last page before the server stops."""
START_WAIT_S: Final = 2.0
"""How long a request waits for the daemon before the page shows that it is still starting."""
POLL_S: Final = 0.1


class SetupServer:
    """The application for one set-up. `logins` is a private, empty directory for its one link and login."""

    def __init__(self, steps: SetupSteps, logins: Path) -> None:
        self._steps = steps
        self._lifetime = trio.CancelScope()
        self._has_ended = False
        self._failure: CommandError | None = None
        self._accounts = Accounts(logins)
        self.attempts = RequestRateLimiter(5, 1 / 30)
        """The limit on attempts to unlock the vault."""
        app = FastAPI(docs_url=None, redoc_url=None, openapi_url=None)
        app.state.steps = steps
        app.state.ask = DaemonClient(steps.home)
        app.state.accounts = self._accounts
        app.state.pace = RequestRateLimiter(200, 20)
        app.state.attempts = self.attempts
        app.state.one_form = trio.Semaphore(1)
        app.state.last_form = RefusedForm("", {}, ())
        app.state.on_activity = self._on_activity
        app.state.wait_for_link = self._wait_for_link
        app.include_router(login.link_router)
        app.include_router(router)
        app.mount("/static", StaticFiles(directory=HERE / "pages" / "static"))
        app.mount(manual.PATH, manual.ManualFiles())
        handle_errors(app)
        app.add_exception_handler(CommandError, _render_error)
        app.add_middleware(RequestLogMiddleware, log=AdminLog(steps.home.admin_log))
        self.app: Any = SecurityMiddleware(app)  # hypercorn and starlette declare different ASGI message types

    def create_link(self) -> str:
        """Return the path that admits one browser."""
        return f"/link/{self._accounts.create_link('operator')}"

    async def run(self, show: Callable[[str], Awaitable[None]]) -> None:
        """Pass the link to `show`, and serve until the browser has moved on. Raises CommandError."""
        listener = socket.create_server(("127.0.0.1", 0))
        link = f"http://127.0.0.1:{listener.getsockname()[1]}{self.create_link()}{FOLLOW}"
        config = Config()
        config.bind = [f"fd://{listener.detach()}"]
        config.accesslog = None
        config.loglevel = "WARNING"
        config.include_server_header = False
        self._on_activity()
        with self._lifetime:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(show, link)
                await serve(self.app, config)
        if self._failure is not None:
            raise self._failure
        if self._lifetime.cancelled_caught and not self._has_ended:
            raise UnavailableError(f"the page was not used for {IDLE_S // 60} minutes: run `lucid-node open` again")
        if not self._has_ended:
            raise UnavailableError("stopped before the set-up was finished: run `lucid-node open` again")

    def _on_activity(self) -> None:
        if not self._has_ended:
            self._lifetime.deadline = trio.current_time() + IDLE_S

    def _end(self) -> None:
        self._has_ended = True
        self._lifetime.deadline = trio.current_time() + LAST_PAGE_S

    async def _wait_for_link(self) -> str | None:
        """Return the link to the daemon's web UI, or None if it is still starting. Raises CommandError."""
        until = trio.current_time() + START_WAIT_S
        while trio.current_time() < until:
            try:
                link = await trio.to_thread.run_sync(self._steps.daemon.sign_in_link)
            except CommandError as error:
                self._failure = error
                self._end()
                raise
            if link is not None:
                self._end()
                return link
            await trio.sleep(POLL_S)
        return None


async def _render_error(request: Request, error: Exception) -> Response:
    """Show an error in the current step's form. Anyone without the login learns nothing about that step."""
    if isinstance(error, OtherStepError):
        return see_other("/setup")
    assert isinstance(error, CommandError)
    if hasattr(request.state, "visitor"):
        return await step_page(request, error)
    text = translatable("This page works only in the browser that Lucid opened, and only once. Open Lucid again.")
    return error_page(request, status_of_error(error), RefusedForm("", {}, [Refusal(text)]))


async def serve_setup(steps: SetupSteps, show: Callable[[str], Awaitable[None]]) -> None:
    """Lead one browser through the steps and on to the daemon's web UI. Raises CommandError."""
    with TemporaryDirectory(prefix="lucid-") as logins:
        await SetupServer(steps, Path(logins)).run(show)
