"""The web application for tests that each need their own."""

from typing import Any

from starlette.routing import BaseRoute

from node.home.data_directory import Home
from node.web.app import make_app

_routes = list[BaseRoute]()


def new_app(home: Home, *, has_onion: bool = False) -> Any:
    """Return an application with its own state, and with the routes of the first one in this process.

    FastAPI analyses each route on first use, which takes longer than most tests. Routes hold no state.
    """
    app: Any = make_app(home, has_onion=has_onion)
    if not _routes:
        _routes.extend(app.app.routes)
    app.app.router.routes[:] = _routes
    return app
