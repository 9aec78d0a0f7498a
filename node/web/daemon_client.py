"""How a page asks the daemon: the command line's own client, in a thread."""

from collections.abc import Callable
from functools import partial
from typing import Annotated, Any, Final, TypeVar

import trio
from fastapi import Depends, Request

from node.config import Home
from node.control.client import ask, in_memory

_Found = TypeVar("_Found")
THREADS_MAX: Final = 16
"""Questions at once: the daemon takes 64 connections, and commands want some too."""


class Asking:
    """Asks the daemon of one home."""

    def __init__(self, home: Home) -> None:
        self.home = home
        self._limit = trio.CapacityLimiter(THREADS_MAX)

    async def __call__(self, call: str, **arguments: Any) -> dict[str, Any]:
        """What the daemon answers to a call of docs/formats.md, "Control socket"; raises Ended."""
        asked = partial(ask, self.home.path, call, arguments)
        return await trio.to_thread.run_sync(asked, abandon_on_cancel=True, limiter=self._limit)

    async def with_file(self, data: bytes, call: str, **arguments: Any) -> dict[str, Any]:
        """The same of a call that takes an open file: it is given one with these bytes."""

        def asked() -> dict[str, Any]:
            with in_memory(data) as fd:
                return ask(self.home.path, call, arguments, fd=fd)

        return await trio.to_thread.run_sync(asked, abandon_on_cancel=True, limiter=self._limit)

    async def gathered(self, facts: Callable[..., _Found], *arguments: Any) -> _Found:
        """What a blocking function finds out of the home."""
        return await trio.to_thread.run_sync(partial(facts, self.home, *arguments), abandon_on_cancel=True)


def _asking(request: Request) -> Asking:
    found: Asking = request.app.state.ask
    return found


Asked = Annotated[Asking, Depends(_asking)]
"""The type of a route's argument that asks the daemon."""
