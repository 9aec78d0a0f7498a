"""The admission gate, the division of tests among jobs, and reserved ports and displays."""

import os
import re
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests import scheduling
from tests.__main__ import ROOT, Outcome, counts
from tests.reservations import free_display, free_port, reserve
from tests.scheduling import SLOWEST, Gate
from tests.selection import FAILURES, UNTRACED

pytestmark = pytest.mark.component

WORKER = """
import sys
from pathlib import Path
from tests.scheduling import Gate
with Gate(Path(sys.argv[1]), 2).admit(int(sys.argv[2])):
    print(flush=True)
    input()
"""


@contextmanager
def admitted_worker(directory: Path, weight: int) -> Iterator["subprocess.Popen[bytes]"]:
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


def test_a_weight_stays_readable_while_its_worker_queues_again(tmp_path, monkeypatch):
    gate, weights = Gate(tmp_path, 2), []
    with gate.admit(1):
        (place,) = tmp_path.glob("place-*")
    monkeypatch.setattr(scheduling.fcntl, "lockf", lambda *_: weights.append(place.read_text()))
    with gate.admit(2):
        assert (weights[0], weights[-1]) == ("1", "2")


def test_the_tables_name_existing_tests():
    for name in SLOWEST:
        assert (ROOT / name).exists(), name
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


def run_suite(folder: Path, workers: int, **files: str) -> "subprocess.CompletedProcess[str]":
    for name, text in files.items():
        (folder / f"{name}.py").write_text(text)
    plugins = ["-p", "tests.scheduling", "-p", "tests.workers", f"--gate={folder}", f"--workers={workers}"]
    options = ["-q", "-rs", f"--rootdir={folder}", f"--junit-xml={folder / 'report.xml'}"]
    environment = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_")}
    command = [sys.executable, "-m", "pytest", *plugins, *options, str(folder)]
    return subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, check=False)


@pytest.mark.parametrize("workers", [0, 1])
def test_each_failure_is_summarised_once(workers, tmp_path):
    suite = "def test_passes(): pass\ndef test_fails(): raise ValueError('boom')\n"
    assert run_suite(tmp_path, workers, test_suite=suite).returncode == 1
    assert (tmp_path / FAILURES).read_text() == "!! FAILED test_suite.py::test_fails\n     ValueError: boom\n"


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
    assert (done.returncode, counts(tmp_path / "report.xml")) == (1, Outcome(passed=3, failed=3, skipped=3))
    assert sorted(re.findall(r"Captured stdout call -+\noutput of (\w+)\n(?!output)", done.stdout)) == names
    assert done.stdout.count("because it may") == 3
    assert [(tmp_path / f"{name}.imports").read_text() for name in names] == ["once"] * 3
    assert sorted(path.stem for path in tmp_path.glob("*.exited")) == names


def test_tests_that_a_dead_worker_did_not_finish_fail(tmp_path):
    dying = "import os\ndef test_before(): pass\ndef test_dies(): os._exit(0)\ndef test_after(): pass\n"
    done = run_suite(tmp_path, 2, test_a=dying, test_b="def test_elsewhere(): pass\n")
    assert (done.returncode, counts(tmp_path / "report.xml").failed) == (1, 2)
    assert re.findall(r"FAILED \S+::(\w+)", (tmp_path / FAILURES).read_text()) == ["test_dies", "test_after"]


def test_an_error_in_a_plugin_of_a_worker_is_shown(tmp_path):
    plugin = "def pytest_runtest_protocol(): raise ValueError('broken plugin')\n"
    done = run_suite(tmp_path, 1, conftest=plugin, test_a="def test_never_starts(): pass\n")
    assert done.returncode == 1
    assert "ValueError: broken plugin" in done.stderr
