"""The admission gate, the workers, the processes that tests leave behind, and reserved ports and displays."""

import os
import re
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests import scheduling
from tests.__main__ import Outcome, counts
from tests.costs import ROOT, read_costs
from tests.reservations import free_display, free_port, reserve
from tests.scheduling import ALONE, Gate
from tests.selection import TIMES, UNTRACED
from tests.system.waiting import wait_blocking

pytestmark = pytest.mark.component

WORKER = """
import sys
from pathlib import Path
from tests.scheduling import Gate
with Gate(Path(sys.argv[1]), 2).admit(float(sys.argv[2])):
    print(flush=True)
    input()
"""


@contextmanager
def admitted_worker(directory: Path, weight: float) -> Iterator["subprocess.Popen[bytes]"]:
    command = [sys.executable, "-c", WORKER, str(directory), str(weight)]
    with subprocess.Popen(command, cwd=ROOT, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as worker:
        try:
            assert worker.stdout.readline() == b"\n"
            yield worker
        finally:
            worker.kill()


@pytest.mark.parametrize(("theirs", "ours", "has_to_wait"), [(1, 1, False), (1, 2, True), (2, 1, True)])
def test_a_busy_machine_admits_no_more_than_its_cores_and_a_dead_worker_frees_its_place(
    tmp_path, monkeypatch, theirs, ours, has_to_wait
):
    monkeypatch.setattr(scheduling, "IDLE_WINDOW_S", 0)
    with admitted_worker(tmp_path, theirs) as worker:
        readings = []

        def never_idle() -> float:
            readings.append(0.0)
            if len(readings) == 4:
                worker.kill()
                worker.wait()
            return 0.0

        with Gate(tmp_path, 2, never_idle).admit(ours):
            assert (worker.poll() is not None) == has_to_wait


def test_idle_time_admits_more_workers_than_cores(tmp_path, monkeypatch):
    monkeypatch.setattr(scheduling, "IDLE_WINDOW_S", 0)
    gate = Gate(tmp_path, 2, time.monotonic)  # one core is always idle
    with admitted_worker(tmp_path, 2):
        assert gate.load() == 2
        with gate.admit(1):
            pass


@pytest.mark.parametrize(("theirs", "ours"), [(0.5, ALONE), (ALONE, 0.5)])
def test_a_file_that_runs_alone_does_not_share_even_an_idle_machine(tmp_path, monkeypatch, theirs, ours):
    monkeypatch.setattr(scheduling, "IDLE_WINDOW_S", 0)
    with admitted_worker(tmp_path, theirs) as worker:
        readings = []

        def always_idle() -> float:
            readings.append(1e6 * len(readings))
            if len(readings) == 4:
                worker.kill()
                worker.wait()
            return readings[-1]

        with Gate(tmp_path, 2, always_idle).admit(ours):
            assert worker.poll() is not None


def test_a_weight_stays_readable_while_its_worker_queues_again(tmp_path, monkeypatch):
    gate, weights = Gate(tmp_path, 2), []
    with gate.admit(1):
        (place,) = tmp_path.glob("place-*")
    monkeypatch.setattr(scheduling.fcntl, "lockf", lambda *_: weights.append(place.read_text()))
    with gate.admit(2):
        assert (weights[0], weights[-1]) == ("1", "2")


def test_untraced_tests_exist():
    for entry in UNTRACED:
        file, _, test = entry.partition("::")
        assert f"def {test.partition('[')[0]}" in (ROOT / file).read_text(), entry


def test_a_port_is_free_reserved_and_never_handed_out_by_the_kernel():
    low, high = map(int, Path("/proc/sys/net/ipv4/ip_local_port_range").read_text().split())
    first = free_port(also=10_000)
    for port in (first, first + 10_000):
        assert not low <= port <= high
        assert not reserve("port", port)
        socket.create_server(("127.0.0.1", port)).close()


def test_another_process_gets_another_display():
    ours = free_display()
    code = f"from tests.reservations import *; assert not reserve('display', {ours}); print(free_display())"
    assert int(subprocess.check_output([sys.executable, "-c", code], cwd=ROOT)) != ours


def run_suite(folder: Path, workers: int, *arguments: str, **files: str) -> "subprocess.CompletedProcess[str]":
    for name, text in files.items():
        (folder / f"{name}.py").write_text(text)
    plugins = ["-p", "tests.processes", "-p", "tests.scheduling", "-p", "tests.workers"]
    plugins += [f"--gate={folder}", f"--workers={workers}"]
    options = ["-q", "-rs", f"--rootdir={folder}", f"--junit-xml={folder / 'report.xml'}"]
    environment = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_")}
    command = [sys.executable, "-m", "pytest", *plugins, *options, *arguments, str(folder)]
    return subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, check=False)


def test_each_failure_is_summarised_once(tmp_path):
    suite = "def test_passes(): pass\ndef test_fails(): raise ValueError('boom')\n"
    done = run_suite(tmp_path, 1, test_suite=suite)
    assert done.returncode == 1
    assert re.findall(r"!! .*\n.*", done.stdout) == ["!! FAILED test_suite.py::test_fails\n     ValueError: boom"]


NOISY = """
import atexit, os, pathlib, pytest
with pathlib.Path(__file__).with_suffix(".imports").open("a") as imports:
    imports.write("once")
COLLECTOR = os.getpid()

def test_passes():
    assert os.getpid() != COLLECTOR
    atexit.register(pathlib.Path(__file__).with_suffix(".exited").touch)
def test_fails(): print("output of", __name__); assert False
def test_is_skipped(): pytest.skip("because it may")
"""


def test_workers_share_one_collection_and_report_each_test_once_with_its_own_output(tmp_path):
    names = ["test_a", "test_b", "test_c"]
    done = run_suite(tmp_path, 2, **dict.fromkeys(names, NOISY))
    assert (done.returncode, counts(tmp_path / "report.xml")) == (1, Outcome(3, 3, ("because it may",) * 3))
    assert sorted(re.findall(r"Captured stdout call -+\noutput of (\w+)\n(?!output)", done.stdout)) == names
    assert done.stdout.count("because it may") == 3
    assert [(tmp_path / f"{name}.imports").read_text() for name in names] == ["once"] * 3
    assert sorted(path.stem for path in tmp_path.glob("*.exited")) == names


@pytest.mark.parametrize(("option", "has_workers"), [("-kany", True), ("-x", False), ("-s", False)])
def test_selection_keeps_the_workers_unless_it_needs_one_process(option, has_workers, tmp_path):
    suite = f"def test_any(request): assert bool(request.config.option.workers) == {has_workers}\n"
    assert run_suite(tmp_path, 2, option, test_suite=suite).returncode == 0


def test_tests_that_a_dead_worker_did_not_finish_fail(tmp_path):
    dying = "import os\ndef test_before(): pass\ndef test_dies(): os._exit(0)\ndef test_after(): pass\n"
    done = run_suite(tmp_path, 2, test_a=dying, test_b="def test_elsewhere(): pass\n")
    assert (done.returncode, counts(tmp_path / "report.xml").failed) == (1, 2)
    assert re.findall(r"!! FAILED \S+::(\w+)", done.stdout) == ["test_dies", "test_after"]


def test_an_error_in_a_plugin_of_a_worker_is_shown(tmp_path):
    plugin = "def pytest_runtest_protocol(): raise ValueError('broken plugin')\n"
    done = run_suite(tmp_path, 1, conftest=plugin, test_a="def test_never_starts(): pass\n")
    assert done.returncode == 1
    assert "ValueError: broken plugin" in done.stderr


INTERRUPTING = """
import os, pathlib, signal, time, pytest
COLLECTOR = os.getpid()

@pytest.fixture(scope="module", autouse=True)
def server():
    yield
    os.kill(COLLECTOR, 0)
    pathlib.Path(__file__).with_name("cleaned up").touch()

def test_interrupts(): os.kill(COLLECTOR, signal.SIGINT)
@pytest.mark.parametrize("number", range(1000))
def test_later(number): time.sleep(0.1)
"""


def test_interrupted_run_waits_for_its_workers_to_clean_up(tmp_path):
    before = signal.signal(signal.SIGINT, signal.default_int_handler)  # a shell's background job passes on SIG_IGN
    try:
        done = run_suite(tmp_path, 1, test_a=INTERRUPTING)
    finally:
        signal.signal(signal.SIGINT, before)
    assert (done.returncode, "Traceback" in done.stderr) == (pytest.ExitCode.INTERRUPTED, False)
    assert (tmp_path / "cleaned up").exists()


LEAKING = """
import pathlib, subprocess
from tests import processes
processes.ENDING_S = 0

def test_leaks():
    pid = subprocess.check_output(["setsid", "sh", "-c", "sleep 600 >/dev/null & echo $!"])
    pathlib.Path(__file__).with_name("leaked").write_bytes(pid)
    while b"600" not in (words := pathlib.Path(f"/proc/{int(pid)}/cmdline").read_bytes().split(b"\\0")): pass
def test_last(): pass
"""
SHARED = """
import subprocess, pytest

@pytest.fixture(scope="session", autouse=True)
def server():
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE):
        yield
"""


@pytest.mark.parametrize("workers", [0, 1])
def test_process_left_behind_fails_its_file_and_is_ended(workers, tmp_path):
    clean = "def test_first(): pass\ndef test_second():\n    import tests.processes; tests.processes.ENDING_S = 60\n"
    done = run_suite(tmp_path, workers, conftest=SHARED, test_a=LEAKING, test_b=clean)
    assert (done.returncode, counts(tmp_path / "report.xml")) == (1, Outcome(passed=3, failed=1))
    pid = int((tmp_path / "leaked").read_text())
    assert f"left processes behind: {pid} sleep 600 from test_a.py::test_leaks (call)\n" in done.stdout
    assert not Path(f"/proc/{pid}").exists()


@pytest.mark.parametrize("interrupt", ["KeyboardInterrupt", "BaseExceptionGroup('of trio', [KeyboardInterrupt()])"])
def test_interrupted_test_ends_the_run_and_leaves_no_process(interrupt, tmp_path):
    suite = LEAKING.replace("def test_last(): pass", f"def test_last(): raise {interrupt}")
    assert run_suite(tmp_path, 0, test_a=suite).returncode == pytest.ExitCode.INTERRUPTED
    command_line = Path("/proc", (tmp_path / "leaked").read_text().strip(), "cmdline")
    wait_blocking("end of the process", lambda: not command_line.exists(), 60)


BUSY_ORPHAN = """
import os, subprocess, sys, time
WORK = "import os, time; os.fork() and os._exit(0); print(os.getpid())\\nwhile time.process_time() < 0.3: pass"

def test_busy():
    pid = int(subprocess.check_output([sys.executable, "-c", WORK]))
    while os.path.exists(f"/proc/{pid}"): time.sleep(0.02)
"""


def test_cpu_time_of_an_orphan_counts_for_its_test(tmp_path):
    assert run_suite(tmp_path, 1, test_a=BUSY_ORPHAN).returncode == 0
    assert read_costs(tmp_path / TIMES)["test_a.py::test_busy"].cpu_seconds >= 0.28  # the kernel counts in hundredths
