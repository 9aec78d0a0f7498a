"""Ends the programs of a desktop that fills the disk, and lets its guest start them again."""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final

from node.runtime.nursery import bare_nursery
from node.virtual_desktops.application.notice import offer_restart
from node.virtual_desktops.application.runs import OVERFULL
from node.virtual_desktops.restarts import RunSession
from pipeline.sources.x11.display import NoDisplayError

_NOTICE: Final = "Your programs were closed for exceeding the storage limit. Start again and delete files."


async def run_within_limit(watch: Callable[[], Awaitable[None]], run: RunSession, output: int) -> int:
    """Run a session, and end it with the status OVERFULL if `watch` returns."""
    status = OVERFULL

    async def end_when_overfull() -> None:
        await watch()
        nursery.cancel_scope.cancel()

    async with bare_nursery() as nursery:
        nursery.start_soon(end_when_overfull)
        status = await run(output)
        nursery.cancel_scope.cancel()
    return status


async def restart_when_overfull(display: str, run: RunSession, output: int) -> int:
    """Run a session again after each OVERFULL. The reason stays on the display, where an absent guest finds it too."""
    with suppress(NoDisplayError):  # the desktop ends with its display
        while (status := await run(output)) == OVERFULL:
            await offer_restart(display, _NOTICE)
    return status
