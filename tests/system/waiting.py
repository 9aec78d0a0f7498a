"""The wait helpers for all tests. Every wait has a deadline and reports what it was waiting for."""

import inspect
import socket
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import trio

PATIENCE_S = 120
"""The deadline for a single event, long enough for a busy machine."""
POLL_S = 0.05
COMMAND_POLL_S = 1.0
"""The pause between checks that each start a command, and would otherwise keep a core busy."""


@contextmanager
def within(describe: Callable[[], str], seconds: float = PATIENCE_S) -> Iterator[None]:
    """Fail if the block takes longer than `seconds`. `describe` is called then, so it can report the latest state."""
    with trio.move_on_after(seconds) as waiting:
        yield
    if waiting.cancelled_caught:
        raise AssertionError(f"after {seconds:g} s: {describe()}")


async def awaited(
    what: str, holds: Callable[[], object], seconds: float = PATIENCE_S, *, pause_s: float = POLL_S
) -> Any:
    """Poll a function, which may be async, and return its first true result."""
    with within(lambda: f"still no {what}", seconds):
        while True:
            result = holds()
            if inspect.isawaitable(result):
                result = await result
            if result:
                return result
            await trio.sleep(pause_s)


async def until_listening(path: Path) -> None:
    """Wait for a Unix socket. Its file exists a moment before it accepts connections."""

    def accepts() -> bool:
        with socket.socket(socket.AF_UNIX) as probe:
            return probe.connect_ex(str(path)) == 0

    await awaited(f"listener at {path}", accepts)


def wait_blocking(
    what: str,
    holds: Callable[[], object],
    seconds: float = PATIENCE_S,
    not_ready: tuple[type[Exception], ...] = (),
    *,
    pause_s: float = POLL_S,
) -> Any:
    """Like `awaited`, for code outside trio. The exceptions in `not_ready` count as a false result."""
    deadline = time.monotonic() + seconds
    cause = None
    while time.monotonic() < deadline:
        try:
            if result := holds():
                return result
        except not_ready as error:
            cause = error
        time.sleep(pause_s)
    raise AssertionError(f"after {seconds:g} s: still no {what}") from cause
