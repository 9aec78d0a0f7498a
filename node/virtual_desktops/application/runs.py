"""Lets a visit run the application of a desktop that another process keeps.

Each connection to the desktop's socket is one run. The answer is the exit status, and closing the connection stops the
application, so that it cannot outlive a recorder that crashes.
"""

import os
import signal
import tempfile
from contextlib import suppress
from typing import Final

import trio

from node.exits import UnavailableError
from node.runtime.nursery import bare_nursery
from node.virtual_desktops.restarts import RunSession

OVERFULL: Final = -signal.SIGXFSZ
"""The status of a run that was ended for exceeding its storage limit."""


async def run_silently(run: RunSession) -> int:
    """Run a session and return its exit status. Its output is discarded, because it may repeat a password."""
    with open(os.devnull, "wb") as nowhere:
        return await run(nowhere.fileno())


async def offer_runs(run: RunSession, *, task_status: trio.TaskStatus[str] = trio.TASK_STATUS_IGNORED) -> None:
    """Report the path of a private socket, and serve one run at a time on it until cancelled."""
    with tempfile.TemporaryDirectory(prefix="lucid-") as folder, trio.socket.socket(trio.socket.AF_UNIX) as listening:
        await listening.bind(path := os.path.join(folder, "run"))
        listening.listen()
        task_status.started(path)
        while True:
            async with await trio.SocketListener(listening).accept() as visit, bare_nursery() as nursery:
                nursery.start_soon(_cancel_when_closed, visit, nursery.cancel_scope)
                status = await run_silently(run)
                with suppress(trio.BrokenResourceError):
                    await visit.send_all(str(status).encode())
                nursery.cancel_scope.cancel()


async def request_run(path: str) -> int:
    """Run the application until it ends or is cancelled, and return its exit status. Raises UnavailableError."""
    try:
        async with await trio.open_unix_socket(path) as desktop:
            return int(b"".join([data async for data in desktop]))
    except (OSError, trio.BrokenResourceError, ValueError) as error:
        raise UnavailableError("the application's desktop has ended: sign in again") from error


async def _cancel_when_closed(visit: trio.SocketStream, running: trio.CancelScope) -> None:
    with suppress(trio.BrokenResourceError):
        await visit.receive_some()
    running.cancel()
