"""A pytest plugin that keeps the workers of a test run from overloading the machine.

Many tests mostly wait for daemons, so a run has more workers than cores. All workers of all tiers therefore share an
admission gate. A worker may start a test file if

    fewer files are running than the machine has cores,   or   half a core was idle during the last second.

CPU-bound files thus run one per core, and waiting files overlap as long as CPU time is left. The files in SLOWEST
mostly wait and count as half a file each. A file with `wall_clock` tests counts as all cores: it shares the machine
only while there is idle time, and runs alone on a busy machine.

The gate is a directory of lock files, so a worker that crashes releases its place.
"""

import fcntl
import os
import re
import resource
import time
from collections.abc import Callable, Generator, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any, Final

import pytest

from tests.selection import FAILURES, FILES, TIMES

IDLE_CORES_MIN: Final = 0.5
IDLE_WINDOW_S: Final = 1.0
POLL_S: Final = 0.05
TURN_S: Final = 15
"""How long a worker may keep its place across files, so that short files do not each wait for an idle window."""

SLOWEST: Final = (
    "tests/node/tor/",
    "tests/node/sharing/test_typing.py",
    "tests/node/sharing/test_x11_input.py",
    "tests/node/sessions/test_catalog.py",
    "tests/node/sharing/test_reconnect.py",
    "tests/system/test_peerfaults.py",
    "tests/system/test_torfaults.py",
    "tests/system/test_intent.py",
    "tests/system/test_manual.py",
    "tests/system/test_checkpoints.py",
    "tests/system/test_service.py",
    "tests/system/test_mistakes.py",
    "tests/system/test_record.py",
    "tests/system/test_leaving.py",
    "tests/system/test_pages.py",
    "tests/system/test_chain.py",
    "tests/system/test_devnet.py",
    "tests/system/test_deleting.py",
    "tests/system/test_repair.py",
    "tests/system/test_again.py",
    "tests/system/test_popups.py",
    "tests/system/test_anchors.py",
    "tests/system/test_desk.py",
    "tests/system/test_pairing.py",
    "tests/system/test_remote.py",
    "tests/system/test_liar.py",
)
"""The test files and directories that start first within their tier, so that the run does not end with a long wait."""


def rank(test_id: str) -> int:
    """Return the position in SLOWEST of a test with this pytest node ID, or the table's length if it is not listed."""
    return next((rank for rank, prefix in enumerate(SLOWEST) if test_id.startswith(prefix)), len(SLOWEST))


def idle_seconds() -> float:
    """Return the total idle time of the CPUs that this process may use."""
    usable = {f"cpu{number}" for number in os.sched_getaffinity(0)}
    rows = [line.split() for line in Path("/proc/stat").read_text().splitlines()]
    return sum(int(row[4]) + int(row[5]) for row in rows if row[0] in usable) / os.sysconf("SC_CLK_TCK")


def cpu_seconds() -> float:
    """Return the CPU time used by this process and by its finished children."""
    usages = map(resource.getrusage, (resource.RUSAGE_SELF, resource.RUSAGE_CHILDREN))
    return sum(usage.ru_utime + usage.ru_stime for usage in usages)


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
        while self.load() + weight > self.cores:
            time.sleep(POLL_S)
            now = time.monotonic()
            if now - start >= IDLE_WINDOW_S:
                idle = self._idle()
                if (idle - idle_at_start) / (now - start) >= IDLE_CORES_MIN:
                    return
                start, idle_at_start = now, idle


def _error_lines(traceback: str) -> str:
    """Return the exception messages in a test's traceback, indented."""
    errors = re.findall(r"^(?:E +| +\| )(\S*(?:Error|Warning)\b.*|assert .*)$", traceback, re.MULTILINE)
    return "".join(f"     {line}\n" for line in errors)


class GatedWorker:
    """The hooks that pass a worker through the gate between test files, and record failures and each file's cost."""

    def __init__(self, gate: Gate) -> None:
        self._gate = gate
        self._parent = os.getpid()
        self._claim = ExitStack()
        self._weight = 0.0
        self._admitted_at = 0.0
        self._file_start: tuple[float, float] | None = None
        self._wall_clock_files = set[Path]()

    def pytest_collection_finish(self, session: pytest.Session) -> None:
        self._wall_clock_files = {item.path for item in session.items if item.get_closest_marker("wall_clock")}
        with (self._gate.directory / FILES).open("ab", buffering=0) as files:
            for path in {item.path for item in session.items}:
                files.write(f"{session.config.option.markexpr}\t{path}\n".encode())

    @pytest.hookimpl(wrapper=True, tryfirst=True)  # outside pytest-timeout's timer, so that queueing is not timed
    def pytest_runtest_protocol(self, item: pytest.Item, nextitem: pytest.Item | None) -> Generator[None, Any, Any]:
        if self._file_start is None:
            self._enter(self._weight_of(item))
            self._file_start = time.monotonic(), cpu_seconds()
        result = yield
        if nextitem is None or nextitem.path != item.path:
            seconds = time.monotonic() - self._file_start[0]
            cpu = cpu_seconds() - self._file_start[1]
            with (self._gate.directory / TIMES).open("a") as times:
                times.write(f"{seconds:.1f}\t{cpu:.1f}\t{item.nodeid.partition('::')[0]}\n")
            self._file_start = None
        if nextitem is None:
            self._claim.close()
        return result

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if report.failed and os.getpid() == self._parent:  # a worker's reports also reach its parent
            with (self._gate.directory / FAILURES).open("a") as failures:
                failures.write(f"!! FAILED {report.nodeid}\n{_error_lines(report.longreprtext)}")

    def _weight_of(self, item: pytest.Item) -> float:
        if item.path in self._wall_clock_files:
            return self._gate.cores
        return 0.5 if rank(item.nodeid) < len(SLOWEST) else 1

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
    items.sort(key=lambda item: rank(item.nodeid))
