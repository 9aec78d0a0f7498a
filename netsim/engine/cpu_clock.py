"""A clock of CPU time that is cheap enough to read before and after every event."""

from time import perf_counter_ns, thread_time_ns
from typing import Final

UNINTERRUPTED_NS: Final = 250_000
"""Two readings that are closer than this are assumed to have had the CPU between them."""


class CpuClock:
    """The CPU time of the calling thread, in nanoseconds.

    Asking the kernel takes a system call, which on a virtual machine can cost half as much as an event. So the clock
    follows real time, and asks only after a pause that was long enough for another process to run.
    """

    def __init__(self) -> None:
        self._read_at = perf_counter_ns()
        self._cpu_ns = thread_time_ns()

    def read(self) -> int:
        """Return the CPU time. It never goes backwards."""
        now = perf_counter_ns()
        if now - self._read_at < UNINTERRUPTED_NS:
            self._cpu_ns += now - self._read_at
        else:
            self._cpu_ns = max(self._cpu_ns, thread_time_ns())
            now = perf_counter_ns()
        self._read_at = now
        return self._cpu_ns
