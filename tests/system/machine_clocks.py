"""The clocks of an imitated machine, which a test can set, or treat as a suspension does.

During a suspension the wall clock and CLOCK_BOOTTIME advance, and CLOCK_MONOTONIC, which trio sleeps on, does not. The
offsets apply to Python processes, through a sitecustomize module. Other programs, such as tor, see the real clocks.
"""

import mmap
import os
import signal
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from tests.system.waiting import wait_blocking

_WALL, _BOOTTIME, _MONOTONIC = range(3)
_SECOND_NS: Final = 10**9
_SITECUSTOMIZE: Final = f"""
import mmap, os, time

with open(os.path.join(os.path.dirname(__file__), "offsets"), "rb") as file:
    offsets = memoryview(mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ)).cast("q")
indexes = {{time.CLOCK_REALTIME: {_WALL}, time.CLOCK_BOOTTIME: {_BOOTTIME}, time.CLOCK_MONOTONIC: {_MONOTONIC}}}
real_ns = time.clock_gettime_ns

def shifted_ns(clock):
    if clock not in indexes:
        return real_ns(clock)
    while True:  # the process may be suspended between the two readings
        offset = offsets[indexes[clock]]
        now = real_ns(clock)
        if offset == offsets[indexes[clock]]:
            return now + offset

time.clock_gettime_ns = shifted_ns
time.clock_gettime = lambda clock: shifted_ns(clock) / 1e9
time.time_ns = lambda: shifted_ns(time.CLOCK_REALTIME)
time.time = lambda: shifted_ns(time.CLOCK_REALTIME) / 1e9
time.monotonic_ns = time.perf_counter_ns = lambda: shifted_ns(time.CLOCK_MONOTONIC)
time.monotonic = time.perf_counter = lambda: shifted_ns(time.CLOCK_MONOTONIC) / 1e9
"""


class MachineClocks:
    """The clocks of the commands that start with `prefix`, and of their children. `folder` is created."""

    def __init__(self, folder: Path) -> None:
        folder.mkdir()
        (folder / "sitecustomize.py").write_text(_SITECUSTOMIZE)
        (folder / "offsets").write_bytes(bytes(3 * 8))
        with (folder / "offsets").open("r+b") as file:
            self._offsets_ns = memoryview(mmap.mmap(file.fileno(), 0)).cast("q")
        self.folder: Final = folder
        self.prefix: Final = ("env", f"PYTHONPATH={folder}")

    def set_wrong_by(self, seconds: int) -> None:
        """Set the wall clock ahead of the true time, or behind it. Zero corrects it."""
        self._offsets_ns[_WALL] = self._offsets_ns[_BOOTTIME] + seconds * _SECOND_NS

    def skip(self, seconds: int) -> None:
        """Imitate a suspension that takes no real time. Stop the processes first, and skip on every machine."""
        self._offsets_ns[_BOOTTIME] += seconds * _SECOND_NS
        self._offsets_ns[_WALL] += seconds * _SECOND_NS

    @contextmanager
    def suspended(self, pids: Sequence[int]) -> Iterator[None]:
        """Suspend all of the machine's processes for the duration of the block, while other machines keep running."""
        with frozen(pids):
            _wait_until_stopped(pids)
            began_ns = time.monotonic_ns()
            try:
                yield
            finally:
                self._offsets_ns[_MONOTONIC] -= time.monotonic_ns() - began_ns


def signal_all(pids: Sequence[int], how: signal.Signals) -> None:
    """Send a signal to those of the processes that still exist."""
    for pid in pids:
        with suppress(ProcessLookupError):
            os.kill(pid, how)


@contextmanager
def frozen(pids: Sequence[int]) -> Iterator[None]:
    """Stop some processes for the duration of the block. All their clocks keep running."""
    signal_all(pids, signal.SIGSTOP)
    try:
        yield
    finally:
        signal_all(pids, signal.SIGCONT)


def _wait_until_stopped(pids: Sequence[int]) -> None:
    """A thread that read the clock after the suspension began would later see it go backwards."""

    def is_stopped(thread: Path) -> bool:
        with suppress(FileNotFoundError, ProcessLookupError):
            return (thread / "stat").read_text().rpartition(") ")[2][0] != "R"
        return True

    for pid in pids:
        with suppress(FileNotFoundError, ProcessLookupError):
            threads = list(Path(f"/proc/{pid}/task").iterdir())
            wait_blocking(f"stop of process {pid}", lambda threads=threads: all(map(is_stopped, threads)))
