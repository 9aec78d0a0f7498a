"""Ends all programs of a desktop where no cgroup does.

A desktop's process adopts orphans, so its programs remain its descendants however they detach themselves. If it has
been killed, they are recognised by a variable that they have inherited.
"""

import ctypes
import os
import signal
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Final

from pipeline.child import GRACE_S

DESKTOP_MARK: Final = "LUCID_DESKTOP"
_PR_SET_CHILD_SUBREAPER: Final = 36
_POLL_S: Final = 0.05


@contextmanager
def owning_descendants() -> Iterator[None]:
    """Adopt orphans during the block, and then end every descendant of this process."""
    ctypes.CDLL(None).prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
    try:
        yield
    finally:
        _end_all(_descendants)


def reap_orphans() -> None:
    """Release the adopted processes that have exited."""
    with suppress(ChildProcessError):
        while os.waitpid(-1, os.WNOHANG)[0]:
            pass


def end_marked(mark: str) -> None:
    """End the programs that a killed desktop has left behind. Blocks."""
    _end_all(partial(_marked, os.fsencode(f"{DESKTOP_MARK}={mark}")))


def _end_all(find: Callable[[], set[int]]) -> None:
    """Ask processes to exit, and then kill those that remain or have been started meanwhile."""
    _send(find(), signal.SIGTERM)
    started = time.monotonic()
    while (remaining := find()) and (waited := time.monotonic() - started) < 2 * GRACE_S:
        if waited > GRACE_S / 2:
            _send(remaining, signal.SIGKILL)
        time.sleep(_POLL_S)
    _send(remaining, signal.SIGKILL)


def _send(processes: set[int], number: signal.Signals) -> None:
    for pid in processes:
        with suppress(ProcessLookupError, PermissionError):  # only systemd can end what sudo has started
            os.kill(pid, number)


def _descendants() -> set[int]:
    reap_orphans()
    parents = {pid: int(stat.rpartition(b")")[2].split()[1]) for pid, stat in _read_all("stat")}
    descendants, generation = set[int](), {os.getpid()}
    while generation := {pid for pid, parent in parents.items() if parent in generation} - descendants:
        descendants |= generation
    return descendants


def _marked(variable: bytes) -> set[int]:
    return {pid for pid, environment in _read_all("environ") if variable in environment.split(b"\0")}


def _read_all(name: str) -> Iterator[tuple[int, bytes]]:
    """Yield one file of /proc for each other process."""
    for pid in {int(entry) for entry in os.listdir("/proc") if entry.isdigit()} - {os.getpid()}:
        with suppress(OSError):  # it has exited, or is not ours to read
            if content := Path(f"/proc/{pid}/{name}").read_bytes():
                yield pid, content
