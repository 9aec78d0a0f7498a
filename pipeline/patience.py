"""Timeouts for child processes that allow for a slow or busy machine.

A child that computes, or waits for a CPU or the disk, is making progress. One that hangs is asleep or stopped.

Source: proc_pid_stat(5), proc_tid_children(5).
"""

import os
import time
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from pathlib import Path
from typing import Final

import trio

SLOWDOWN: Final = 20
"""A second of work counts as this fraction of a second, so that an endless loop times out too."""
_SAMPLE_S: Final = 0.25


def move_on_when_stalled(seconds: float, pid: int | None = None) -> "AbstractContextManager[trio.CancelScope, bool]":
    """Cancel the block like `trio.move_on_after`, but hardly count the time in which a process is working.

    That is the process `pid` or any of its descendants, and by default any descendant of this process.
    """
    return _watched(seconds, pid or os.getpid())  # type: ignore[return-value]  # `bool`: it can absorb an exception


@contextmanager
def _watched(seconds: float, pid: int) -> Iterator[trio.CancelScope]:
    block, watching = trio.move_on_at(trio.current_time() + seconds), trio.CancelScope()

    async def watch() -> None:
        with watching:
            while True:
                since = trio.current_time()
                await trio.sleep(_SAMPLE_S)
                if _is_working(pid):
                    block.deadline += (trio.current_time() - since) * (1 - 1 / SLOWDOWN)

    trio.lowlevel.spawn_system_task(watch)  # a nursery would wrap the block's exceptions in a group
    try:
        with block:
            yield block
    finally:
        watching.cancel()


def is_busy(pid: int) -> bool:
    """Return whether another process itself, not a descendant, works for much of the next half second. Blocks."""
    working = 0
    with suppress(OSError):  # it has exited
        for _ in range(20):
            working += any(_is_active(pid, thread) for thread in Path(f"/proc/{pid}/task").iterdir())
            time.sleep(_SAMPLE_S / 10)
    return working >= 5


def _is_active(pid: int, thread: Path) -> bool:
    try:
        return pid != os.getpid() and (thread / "stat").read_bytes().rpartition(b") ")[2][:1] in {b"R", b"D"}
    except OSError:  # the thread has ended
        return False


def _is_working(pid: int) -> bool:
    with suppress(OSError):  # it has exited
        for thread in Path(f"/proc/{pid}/task").iterdir():
            if _is_active(pid, thread):
                return True
            if any(_is_working(int(child)) for child in (thread / "children").read_bytes().split()):
                return True
    return False
