"""A pytest plugin that collects the tests once and then forks `--workers` processes to run them.

pytest-xdist imports and collects every test file in each of its workers, which costs 10 to 25 CPU-seconds per worker.

Each worker takes whole files from a shared queue, sends its reports to the parent and ends like any pytest process,
with its own temporary directory. Only the parent prints.
"""

import os
import re
import signal
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import chain, pairwise
from multiprocessing.connection import Connection, Pipe, wait
from pathlib import Path
from typing import Final, cast

import pytest

from tests.processes import PROCESSES

TOR_TESTS: Final = ("tests/node/tor/", "tests/system/test_onion.py", "tests/system/test_torfaults.py")
"""These tests share one worker, and thereby one private Tor network, which takes 15 s to start."""
EXIT_S: Final = 60
"""How long the workers may take to exit after the last test. A thread that a test left behind would block them."""
_INDEX_BYTES: Final = 2


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--workers", type=int, default=0, metavar="N", help="run the test files in N forked processes")


def pytest_configure(config: pytest.Config) -> None:
    """Do without workers if the run needs the terminal, stops at a failure, or has the workers of pytest-xdist."""
    options = config.option
    wants_terminal = options.usepdb or options.trace or options.capture == "no" or options.setupshow
    if wants_terminal or options.maxfail or config.getoption("numprocesses", None):
        options.workers = 0


def pytest_runtestloop(session: pytest.Session) -> bool | None:
    """Run the tests in workers. None leaves them to pytest's own loop, which also reports errors of the collection."""
    options = session.config.option
    if not options.workers or options.collectonly or session.testsfailed:
        return None
    groups = _groups(session.items)
    queue, filling = os.pipe()
    os.write(filling, b"".join(index.to_bytes(_INDEX_BYTES) for index in range(len(groups))))
    os.close(filling)
    workers = dict[Connection, int]()
    for _ in range(min(options.workers, len(groups))):
        receiving, sending = Pipe(duplex=False)
        if not (pid := os.fork()):
            for connection in (receiving, *workers):
                connection.close()
            with sending:
                _work(session.config, _take(groups, queue), sending)
            return True
        sending.close()
        workers[receiving] = pid
    os.close(queue)
    try:
        _fail_unfinished(session, _receive_reports(session.config, list(workers)))
    finally:  # also after Ctrl-C, so that the run ends only when its workers have cleaned up
        for connection in workers:
            connection.close()
        _reap(list(workers.values()))
    return True


def _groups(items: Sequence[pytest.Item]) -> list[list[pytest.Item]]:
    groups = dict[str, list[pytest.Item]]()
    for item in items:
        groups.setdefault("tor" if item.nodeid.startswith(TOR_TESTS) else str(item.path), []).append(item)
    return list(groups.values())


def _take(groups: Sequence[Sequence[pytest.Item]], queue: int) -> Iterator[pytest.Item]:
    while index := os.read(queue, _INDEX_BYTES):
        yield from groups[int.from_bytes(index)]


class _Sender:
    def __init__(self, config: pytest.Config, parent: Connection) -> None:
        self._config, self._parent = config, parent

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self.send(self._config.hook.pytest_report_to_serializable(config=self._config, report=report))

    def send(self, data: object) -> None:
        with suppress(BrokenPipeError):  # the interrupt reached only the parent
            self._parent.send(data)
            return
        # Outside the handler: its traceback holds a buffer, about which Python 3.14 would complain at the exit.
        pytest.exit("the run was interrupted")

    @pytest.hookimpl(trylast=True)  # after pytest has stopped capturing
    def pytest_internalerror(self, excrepr: object) -> None:
        print(excrepr, file=sys.stderr, flush=True)  # pytest reports it on standard output, which a worker discards


def _work(config: pytest.Config, items: Iterator[pytest.Item], parent: Connection) -> None:
    capture = config.pluginmanager.getplugin("capturemanager")
    assert capture is not None
    capture.stop_global_capturing()  # its files are shared with the other workers
    with Path(os.devnull).open("wb") as nowhere:
        os.dup2(nowhere.fileno(), 1)
    capture.start_global_capturing()
    capture.suspend_global_capture()
    config.stash[PROCESSES].begin()
    config.pluginmanager.register(sender := _Sender(config, parent))
    for item, following in pairwise(chain(items, [None])):
        config.hook.pytest_runtest_protocol(item=item, nextitem=following)
    sender.send(None)  # a process that a test has forked may keep the connection open


def _receive_reports(config: pytest.Config, connections: list[Connection]) -> set[str]:
    """Pass the workers' reports to this process's plugins, and return the IDs of the tests that finished."""
    finished = set[str]()
    while connections:
        for connection in cast("list[Connection]", wait(connections)):
            try:
                data = connection.recv()
            except (EOFError, OSError):
                data = None
            if data is None:
                connections.remove(connection)
                connection.close()
                continue
            report = config.hook.pytest_report_from_serializable(config=config, data=data)
            _announce(config, report)
            if report.when == "teardown":
                finished.add(report.nodeid)
    return finished


def _announce(config: pytest.Config, report: pytest.TestReport) -> None:
    """Log a report. Summarise a failure at once, because its traceback appears only at the end of the run."""
    config.hook.pytest_runtest_logreport(report=report)
    if report.failed:
        errors = re.findall(r"^(?:E +| +\| )(\S*(?:Error|Warning)\b.*|assert .*)$", report.longreprtext, re.MULTILINE)
        print(f"\n!! FAILED {report.nodeid}", *errors, sep="\n     ", flush=True)


def _fail_unfinished(session: pytest.Session, finished: set[str]) -> None:
    for item in session.items:
        if item.nodeid not in finished:
            reason = "E   ChildProcessError: a worker ended during this test or an earlier one"
            report = pytest.TestReport(item.nodeid, item.location, {}, "failed", reason, "call")
            _announce(session.config, report)


def _reap(pids: Sequence[int]) -> None:
    deadline = time.monotonic() + EXIT_S
    for pid in pids:
        while not os.waitpid(pid, os.WNOHANG)[0]:
            if time.monotonic() > deadline:
                os.kill(pid, signal.SIGKILL)
            time.sleep(0.05)
