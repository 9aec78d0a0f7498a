"""The web UI's client of the daemon: runs the blocking control socket client in a thread."""

from collections.abc import Callable
from functools import partial
from typing import Annotated, Any, Final, TypeVar

import trio
from fastapi import Depends, Request

from node.config import Home
from node.control.client import ask, in_memory

_Found = TypeVar("_Found")
THREADS_MAX: Final = 16
"""The maximum number of concurrent calls. The daemon accepts 64 connections, and commands need some of them."""


class Asking:
    """An asynchronous client of one daemon."""

    def __init__(self, home: Home) -> None:
        self.home = home
        self._limit = trio.CapacityLimiter(THREADS_MAX)

    async def __call__(self, call: str, **arguments: Any) -> dict[str, Any]:
        """Send a call to the daemon and return its result (see docs/api.md). Raises CommandError."""
        asked = partial(ask, self.home.path, call, arguments)
        return await trio.to_thread.run_sync(asked, abandon_on_cancel=True, limiter=self._limit)

    async def with_file(self, data: bytes, call: str, **arguments: Any) -> dict[str, Any]:
        """Send a call that takes a file descriptor, passing a file that contains `data`."""

        def asked() -> dict[str, Any]:
            with in_memory(data) as fd:
                return ask(self.home.path, call, arguments, fd=fd)

        return await trio.to_thread.run_sync(asked, abandon_on_cancel=True, limiter=self._limit)

    async def gathered(self, facts: Callable[..., _Found], *arguments: Any) -> _Found:
        """Run a blocking function of the data directory in a thread, and return its result."""
        return await trio.to_thread.run_sync(partial(facts, self.home, *arguments), abandon_on_cancel=True)


def _asking(request: Request) -> Asking:
    found: Asking = request.app.state.ask
    return found


Asked = Annotated[Asking, Depends(_asking)]
"""The annotation that injects the daemon client into a route."""
