"""Notifies systemd that the daemon is ready, stopping or alive (sd_notify). Outside systemd it does nothing.

Watchdog pings come from the daemon's own event loop, so a stuck loop sends none, and systemd restarts the daemon.

Source: sd_notify(3), sd_watchdog_enabled(3).
"""

import resource
import socket
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final

import trio

from node.home.data_directory import notify_socket, watchdog_s

EXTEND_S: Final = 120
"""How long start-up may go without progress once the unit's own timeout has passed."""


def send(state: str) -> None:
    """Send a state such as READY=1, if systemd has provided a notification socket."""
    name = notify_socket()
    if name is None:
        return
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sock:
        sock.sendto(state.encode(), "\0" + name[1:] if name.startswith("@") else name)


def extend_once() -> None:
    """Give start-up another EXTEND_S seconds."""
    send(f"EXTEND_TIMEOUT_USEC={EXTEND_S * 1_000_000}")


async def extend(progress: Callable[[], int]) -> None:
    """Extend systemd's start timeout whenever there is progress, until cancelled."""
    before = progress()
    while True:
        await trio.sleep(EXTEND_S / 2)
        if progress() != before:
            extend_once()
        before = progress()


@contextmanager
def extend_while_busy(nursery: trio.Nursery) -> Iterator[None]:
    """Extend systemd's start timeout while the block keeps the disk or the CPU busy.

    Compacting or rebuilding a large store can take longer than the unit's start timeout, and would be killed at every
    start.
    """
    scope = trio.CancelScope()

    async def keep_extending() -> None:
        with scope:
            await extend(_work_done)

    nursery.start_soon(keep_extending)
    try:
        yield
    finally:
        scope.cancel()


def _work_done() -> int:
    usage = resource.getrusage(resource.RUSAGE_SELF)
    return usage.ru_inblock + usage.ru_oublock + int(usage.ru_utime)


async def ping_watchdog() -> None:
    """Ping the watchdog twice per interval until cancelled. Returns at once if there is no watchdog."""
    patience = watchdog_s()
    while patience is not None:
        send("WATCHDOG=1")
        await trio.sleep(patience / 2)
