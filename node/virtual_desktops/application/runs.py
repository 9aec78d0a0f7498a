"""Lets a visit run the application of a desktop that another process keeps.

A connection to the desktop's socket starts the application, and receives a greeting and later the exit status. Closing
it stops the application, so that it cannot outlive a recorder that crashes. Only if the visit first asks to keep it
does it run on for the next connection, or until the listener ends the desktop.
"""

import os
import signal
import tempfile
from collections.abc import Callable
from contextlib import suppress
from typing import Final

import trio

from node.exits import UnavailableError
from node.runtime.nursery import bare_nursery
from node.virtual_desktops.restarts import RunSession

OVERFULL: Final = -signal.SIGXFSZ
"""The status of a run that was ended for exceeding its storage limit."""
_STARTED: Final = b"s"
_KEPT: Final = b"k"

OnRunning = Callable[[bool], None]
"""Learns that the application is running, and whether an earlier visit has started it."""


async def _run_silently(run: RunSession) -> int:
    """Run a session and return its exit status. Its output is discarded, because it may repeat a password."""
    with open(os.devnull, "wb") as nowhere:
        return await run(nowhere.fileno())


async def run_here(run: RunSession, on_running: OnRunning) -> int:
    """Run an application in this process's own desktop, and return its exit status."""
    on_running(False)
    return await _run_silently(run)


async def offer_runs(run: RunSession, *, task_status: trio.TaskStatus[str] = trio.TASK_STATUS_IGNORED) -> None:
    """Report the path of a private socket, and serve one run at a time on it until cancelled."""
    with tempfile.TemporaryDirectory(prefix="lucid-") as folder, trio.socket.socket(trio.socket.AF_UNIX) as listening:
        await listening.bind(path := os.path.join(folder, "run"))
        listening.listen()
        task_status.started(path)
        while True:
            await _serve_run(run, trio.SocketListener(listening))


async def _serve_run(run: RunSession, listener: trio.SocketListener) -> None:
    status, has_ended = 0, trio.Event()

    async def execute() -> None:
        nonlocal status
        status = await _run_silently(run)
        has_ended.set()

    async def report(visit: trio.SocketStream, greeting: bytes) -> None:
        with suppress(trio.BrokenResourceError):
            await visit.send_all(greeting)
            await has_ended.wait()
            await visit.send_all(str(status).encode())
            await visit.send_eof()

    async def is_kept_by(visit: trio.SocketStream, greeting: bytes) -> bool:
        request = b""
        async with visit, bare_nursery() as reporting:
            reporting.start_soon(report, visit, greeting)
            with suppress(trio.BrokenResourceError):
                request = bytes(await visit.receive_some())
            reporting.cancel_scope.cancel()
        return request == _KEPT

    visit, greeting = await listener.accept(), _STARTED
    async with bare_nursery() as nursery:
        nursery.start_soon(execute)
        while await is_kept_by(visit, greeting):
            visit, greeting = await listener.accept(), _KEPT
        nursery.cancel_scope.cancel()


async def request_run(path: str, handover: trio.Event, on_running: OnRunning) -> int:
    """Run the application, or take over the kept one, and return its exit status. Raises UnavailableError.

    Cancellation stops it, unless `handover` is set.
    """
    try:
        async with await trio.open_unix_socket(path) as desktop:
            try:
                on_running(await desktop.receive_some(1) == _KEPT)
                return int(b"".join([data async for data in desktop]))
            except trio.Cancelled:
                if handover.is_set():
                    with trio.CancelScope(shield=True), suppress(trio.BrokenResourceError):
                        await desktop.send_all(_KEPT)
                raise
    except (OSError, trio.BrokenResourceError, ValueError) as error:
        raise UnavailableError("the application's desktop has ended: sign in again") from error
