"""A pytest plugin that keeps the workers of a test run from overloading the machine.

Many tests mostly wait for daemons, so a run has more workers than cores. All workers therefore share an
admission gate. A worker may start a test file if

    fewer files are running than the machine has cores,   or   half a core was idle during the last second.

CPU-bound files thus run one per core, and waiting files overlap as long as CPU time is left. A file that mostly
waits, according to its stored cost, counts as half a file. A file with `wall_clock` tests counts as all cores: it
shares the machine only while there is idle time, and runs alone on a busy machine. The long tests that measure delays
never share it.

The gate is a directory of lock files, so a worker that crashes releases its place.
"""

import fcntl
import math
import os
import time
from collections.abc import Callable, Generator, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any, Final

import pytest

from tests.costs import STORED, STORED_LONG, Cost, stored_costs
from tests.processes import PROCESSES
from tests.selection import MEASURING, TIMES

IDLE_CORES_MIN: Final = 0.5
IDLE_WINDOW_S: Final = 1.0
POLL_S: Final = 0.05
TURN_S: Final = 15
"""How long a worker may keep its place across files, so that short files do not each wait for an idle window."""
WAITING_SHARE: Final = 0.4
"""A file mostly waits if its CPU time is below this share of its duration."""
ALONE: Final = math.inf
"""The weight of a file that waits for an empty machine, and keeps it to itself."""


def stored_cost(item: pytest.Item) -> Cost:
    """Return the stored cost of a test's file."""
    table = STORED_LONG if item.get_closest_marker("long") else STORED
    return stored_costs(table).get(item.nodeid.partition("::")[0], Cost())


def runs_alone(item: pytest.Item) -> bool:
    """Return whether a test needs the whole machine."""
    return item.nodeid.startswith(MEASURING) and item.get_closest_marker("long") is not None


def idle_seconds() -> float:
    """Return the total idle time of the CPUs that this process may use."""
    usable = {f"cpu{number}" for number in os.sched_getaffinity(0)}
    rows = [line.split() for line in Path("/proc/stat").read_text().splitlines()]
    return sum(int(row[4]) + int(row[5]) for row in rows if row[0] in usable) / os.sysconf("SC_CLK_TCK")


class Gate:
    """Admits the workers that share a directory; the module docstring has the rule."""

    def __init__(self, directory: Path, cores: int, idle: Callable[[], float] = idle_seconds) -> None:
        self.directory, self.cores, self._idle = directory, cores, idle

    def load(self) -> float:
        """Return the total weight of the workers that are currently admitted."""
        total = 0.0
        for path in self.directory.glob("place-*"):
            with path.open() as file:
                try:
                    fcntl.lockf(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
                except (BlockingIOError, PermissionError):
                    total += float(file.read())
        return total

    @contextmanager
    def admit(self, weight: float) -> Iterator[None]:
        """Wait for admission and hold a place of this weight during the block.

        The locks are POSIX locks, which a forked child does not inherit. A process holds one place at a time.
        """
        with (self.directory / f"place-{os.getpid()}").open("a") as file:
            with (self.directory / "queue").open("w") as queue:
                fcntl.lockf(queue, fcntl.LOCK_EX)
                # Only now: the worker ahead may have found the last place locked, and be about to read its weight.
                file.truncate(0)
                file.write(str(weight))
                file.flush()
                self._wait_for_capacity(weight)
                fcntl.lockf(file, fcntl.LOCK_EX)
            yield

    def _wait_for_capacity(self, weight: float) -> None:
        start, idle_at_start = time.monotonic(), self._idle()
        while (load := self.load()) and load + weight > self.cores:
            time.sleep(POLL_S)
            now = time.monotonic()
            if now - start >= IDLE_WINDOW_S:
                idle = self._idle()
                if (idle - idle_at_start) / (now - start) >= IDLE_CORES_MIN and load + weight < ALONE:
                    return
                start, idle_at_start = now, idle


def _clocks(item: pytest.Item) -> Cost:
    # Not time.monotonic: a worker's last test is measured before its teardown, and may have replaced that.
    return Cost(time.perf_counter(), item.config.stash[PROCESSES].cpu_seconds())


class GatedWorker:
    """The hooks that pass a worker through the gate between test files, and record each test's cost."""

    def __init__(self, gate: Gate) -> None:
        self._gate = gate
        self._claim = ExitStack()
        self._weight = 0.0
        self._admitted_at = 0.0
        self._file: Path | None = None
        self._start = Cost()
        self._wall_clock_files = set[Path]()

    def pytest_collection_finish(self, session: pytest.Session) -> None:
        self._wall_clock_files = {item.path for item in session.items if item.get_closest_marker("wall_clock")}

    @pytest.hookimpl(wrapper=True, tryfirst=True)  # outside pytest-timeout's timer, so that queueing is not timed
    def pytest_runtest_protocol(self, item: pytest.Item, nextitem: pytest.Item | None) -> Generator[None, Any, Any]:
        if item.path != self._file:
            self._enter(self._weight_of(item))
            self._file = item.path
        self._start = _clocks(item)
        result = yield
        if nextitem is None:
            self._claim.close()
        else:
            self._record_cost(item)
        return result

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_teardown(self, item: pytest.Item, nextitem: pytest.Item | None) -> None:
        if nextitem is None:  # this teardown ends the session's servers, whose time is not that of the last test
            self._record_cost(item)

    def _record_cost(self, item: pytest.Item) -> None:
        seconds, cpu_seconds = (now - start for now, start in zip(_clocks(item), self._start, strict=True))
        with (self._gate.directory / TIMES).open("a") as times:
            times.write(f"{seconds:.3f}\t{cpu_seconds:.3f}\t{item.nodeid}\n")

    def _weight_of(self, item: pytest.Item) -> float:
        if runs_alone(item):
            return ALONE
        if item.path in self._wall_clock_files:
            return self._gate.cores
        cost = stored_cost(item)
        return 0.5 if cost.cpu_seconds < WAITING_SHARE * cost.seconds else 1

    def _enter(self, weight: float) -> None:
        if weight == self._weight and time.monotonic() - self._admitted_at < TURN_S:
            return
        self._claim.close()
        self._claim.enter_context(self._gate.admit(weight))
        self._weight, self._admitted_at = weight, time.monotonic()


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--gate", metavar="DIR", help="directory of the admission gate shared by all workers")


def pytest_configure(config: pytest.Config) -> None:
    if (directory := config.getoption("gate")) is not None:
        config.pluginmanager.register(GatedWorker(Gate(Path(directory), len(os.sched_getaffinity(0)))))


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Start the slowest files first, so that the run does not end with a long wait. Those that run alone are last."""
    items.sort(key=lambda item: (runs_alone(item), -stored_cost(item).seconds))
