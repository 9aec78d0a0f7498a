"""A pytest plugin that starts Lucid's programs from a fork server, and fails a test that leaves a process behind.

The tests run below a keeper process, which adopts every orphan. So a process that has left its session or lost its
parent is still found, and its CPU time is still counted.

The check follows the last test of each file, because the tests of a file may share processes. Those of a session's
fixtures may stay until the session ends.
"""

import os
import signal
import time
from collections.abc import Generator, Iterator
from contextlib import nullcontext, suppress
from pathlib import Path
from typing import Final

import pytest

from tests import fork_server

ENDING_S: Final = 30.0
"""How long a process may take to end after its file's last test."""
_POLL_S: Final = 0.02


def continue_below_keeper() -> None:
    """Fork, and return in the child. The parent collects orphans, and then exits as the child did."""
    if not (child := os.fork()):
        fork_server.end_with_parent(signal.SIGKILL)
        return
    fork_server.adopt_orphans()
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # a terminal sends it to the child too
    while (ended := os.wait())[0] != child:
        pass
    code = os.waitstatus_to_exitcode(ended[1])
    os._exit(code if code >= 0 else 128 - code)


def _stat(pid: int) -> list[bytes]:
    """Return the fields of /proc/PID/stat that follow the name, starting with the state."""
    return Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()


def _descendants(pid: int, exempt: set[int]) -> Iterator[int]:
    with suppress(FileNotFoundError, ProcessLookupError):
        for task in Path(f"/proc/{pid}/task").iterdir():
            with suppress(FileNotFoundError, ProcessLookupError):
                for child in set(map(int, (task / "children").read_bytes().split())) - exempt:
                    yield child
                    yield from _descendants(child, exempt)


def _is_running(pid: int) -> bool:
    try:
        return _stat(pid)[0] not in {b"Z", b"X"}
    except (FileNotFoundError, ProcessLookupError):
        return False


def _describe(pid: int) -> str:
    """Return a process's command line and, if it has kept its environment, the test that started it."""
    description = str(pid)
    with suppress(OSError):
        description += " " + Path(f"/proc/{pid}/cmdline").read_text(errors="replace").replace("\0", " ")[:200]
        for variable in Path(f"/proc/{pid}/environ").read_text(errors="replace").split("\0"):
            if variable.startswith("PYTEST_CURRENT_TEST="):
                description += f"from {variable.partition('=')[2]}"
    return description


class Processes:
    """The hooks, and the processes of one worker."""

    def __init__(self) -> None:
        self._keeper = 0
        self._server: fork_server.Server | None = None
        self._of_session = set[int]()

    def begin(self) -> None:
        """Call this in the process that will run tests, before it has threads or children."""
        self._keeper = os.getpid()
        continue_below_keeper()
        self._server = fork_server.start()

    def cpu_seconds(self) -> float:
        """Return the CPU time of this process and of its finished descendants."""
        orphans = sum(map(int, _stat(self._keeper)[13:15])) / os.sysconf("SC_CLK_TCK") if self._keeper else 0
        return sum(os.times()[:4]) + orphans

    def _running(self, exempt: set[int]) -> set[int]:
        return set(filter(_is_running, _descendants(self._keeper, exempt))) - {os.getpid()}

    def _end_leftovers(self, exempt: set[int], patience_s: float) -> list[str]:
        """Kill the processes that do not end in time, and return their descriptions."""
        deadline = time.monotonic() + patience_s
        while (leftovers := self._running(exempt)) and time.monotonic() < deadline:
            time.sleep(_POLL_S)
        descriptions = [_describe(pid) for pid in sorted(leftovers)]
        for pid in leftovers:
            with suppress(ProcessLookupError, PermissionError):
                os.kill(pid, signal.SIGKILL)
        return descriptions

    @pytest.hookimpl(trylast=True)
    def pytest_collection_finish(self, session: pytest.Session) -> None:
        """Begin here unless the tests run elsewhere. The workers of pytest-xdist have threads, so they cannot fork."""
        config = session.config
        if not (config.option.collectonly or config.getoption("workers", 0) or hasattr(config, "workerinput")):
            self.begin()

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_protocol(self, item: pytest.Item) -> Generator[None, object, object]:
        is_long = item.get_closest_marker("long") and not item.get_closest_marker("deferred")
        is_real = is_long or item.get_closest_marker("real_start")
        with fork_server.real_starts() if is_real else nullcontext():
            return (yield)

    @pytest.hookimpl(wrapper=True, tryfirst=True)
    def pytest_runtest_call(self) -> Generator[None, None, None]:
        try:
            yield
        except BaseExceptionGroup as group:  # trio wraps Ctrl-C, and pytest would go on to the next test
            if group.subgroup(KeyboardInterrupt):
                raise KeyboardInterrupt from group
            raise

    @pytest.hookimpl(wrapper=True)
    def pytest_fixture_setup(self, fixturedef: pytest.FixtureDef[object]) -> Generator[None, object, object]:
        if not self._keeper or fixturedef.scope not in {"session", "package"}:
            return (yield)
        before = self._running(set())
        try:
            return (yield)
        finally:
            self._of_session |= self._running(set()) - before

    @pytest.hookimpl(wrapper=True, tryfirst=True)
    def pytest_runtest_teardown(self, item: pytest.Item, nextitem: pytest.Item | None) -> Generator[None, None, None]:
        try:
            yield
        finally:
            if self._server and (nextitem is None or nextitem.path != item.path):
                exempt = {self._server.pid, *(self._of_session if nextitem else ())}
                if leftovers := self._end_leftovers(exempt, ENDING_S):
                    raise ChildProcessError(f"the tests of this file left processes behind: {'; '.join(leftovers)}")

    def pytest_unconfigure(self) -> None:
        if self._server:
            self._server.stop()
            self._end_leftovers(set(), 0)  # those of a test that Ctrl-C has interrupted


PROCESSES: Final = pytest.StashKey[Processes]()


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "real_start: starts Lucid's programs without the fork server")
    config.stash[PROCESSES] = Processes()
    config.pluginmanager.register(config.stash[PROCESSES])
