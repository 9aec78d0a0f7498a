"""Starts a desktop's session again after it has failed, ever more slowly, and says why it failed."""

import os
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final

import trio

from consensus.backoff import RetryDelays
from node.runtime.nursery import bare_nursery
from node.text.console import one_line
from node.virtual_desktops.workspace.root_window import RIGHT_BUTTON, show_notice
from pipeline.sources.x11.display import NoDisplayError

RETRY_S: Final = (10.0, 3600.0)
"""The first and the longest delay. Each start may be a logon attempt that counts towards locking an account."""
STABLE_S: Final = 300.0
"""A session that has lasted this long has worked, so its failure is a new one."""
_TAIL_BYTES: Final = 600
_TAIL_LINES: Final = 5
_PIPE_BYTES: Final = 65_536

RunSession = Callable[[int], Awaitable[int]]
"""Runs a session once, with its output on the given file descriptor, and returns its exit status."""


async def keep_running(
    display: str,
    run: RunSession,
    report: Callable[[str], Awaitable[None]],
    repair: Callable[[], Awaitable[RunSession | None]] | None = None,
    on_failing: Callable[[bool], None] = lambda _is_failing: None,
) -> None:
    """Run a session until cancelled. The guest sees each failure, and the first of a series goes to `report`.

    After a failure the guest may choose the session that `repair` returns, if any. `on_failing` learns when the wait
    for the next attempt begins and ends.
    """
    delays = RetryDelays(*RETRY_S)
    is_reported = False
    chosen = run
    while True:
        started = trio.current_time()
        status, output = await run_once(chosen)
        on_failing(True)
        is_new = not is_reported or trio.current_time() - started >= STABLE_S
        ending = f"was ended by signal {-status}" if status < 0 else f"has ended with status {status}"
        if is_new:
            await report(f"its command {ending}" + (f": {' / '.join(output)}" if output else ""))
            is_reported = True
        notice = [f"The desktop could not start: its command {ending}.", "", *output, ""]
        notice.append("It will be tried again later. Click to try now.")
        if repair and await repair():
            notice.append("Right-click to get the default desktop with a terminal.")
        button = await _wait(display, notice, delays.next(restart=is_new))
        chosen = (await repair() if repair and button == RIGHT_BUTTON else None) or run
        on_failing(False)


async def _wait(display: str, notice: list[str], delay: float) -> int | None:
    """Show a notice during a delay, and return the button of a click that has cut it short."""
    with trio.move_on_after(delay):
        with suppress(NoDisplayError):  # the recorder reports the loss of the display
            return await show_notice(display, notice)
        await trio.sleep_forever()
    return None


async def run_once(run: RunSession) -> tuple[int, list[str]]:
    """Return a session's exit status and the last lines of its output."""
    reading, writing = os.pipe()
    os.set_blocking(reading, False)
    tail = bytearray()

    def read() -> None:
        with suppress(BlockingIOError):
            tail.extend(os.read(reading, _PIPE_BYTES))
            del tail[:-_TAIL_BYTES]

    async def follow() -> None:
        while True:
            await trio.lowlevel.wait_readable(reading)
            read()

    try:
        async with bare_nursery() as nursery:
            nursery.start_soon(follow)
            status = await run(writing)
            nursery.cancel_scope.cancel()
        read()
    finally:
        os.close(reading)
        os.close(writing)
    lines = [one_line(line.strip()) for line in tail.decode(errors="replace").splitlines() if line.strip()]
    return status, lines[-_TAIL_LINES:]
