"""Nurseries that raise plain exceptions instead of groups, so that callers can catch them by type."""

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import Any

import trio


@asynccontextmanager
async def bare_nursery() -> AsyncIterator[trio.Nursery]:
    """Open a nursery that raises the first error from its tasks or body unwrapped, and discards any others.

    Groups that contain a KeyboardInterrupt, or only cancellations, are raised unchanged.
    """
    try:
        async with trio.open_nursery() as nursery:
            yield nursery
    except BaseExceptionGroup as group:
        _, errors = group.split(trio.Cancelled)
        if errors is None or not isinstance(errors, ExceptionGroup):
            raise
        error: BaseException = errors
        while isinstance(error, BaseExceptionGroup):
            error = error.exceptions[0]
        raise error from error.__cause__


async def run_concurrently(*asks: Callable[[], Awaitable[Any]]) -> list[Any]:
    """Run the calls concurrently and return their results in order. The first error cancels all and is raised."""
    results: dict[int, Any] = {}

    async def one(index: int, ask: Callable[[], Awaitable[Any]]) -> None:
        results[index] = await ask()

    async with bare_nursery() as nursery:
        for index, ask in enumerate(asks):
            nursery.start_soon(one, index, ask)
    return [results[index] for index in range(len(asks))]
