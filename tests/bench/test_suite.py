"""The benchmark of the test suite: its budgets, and the time of orphaned processes."""

import subprocess
import sys

import pytest

from tests.bench.suite import ROOT, overruns

ORPHAN = """
import os, time
done, held = os.pipe()
if not os.fork():
    if not os.fork():
        os.write(held, str(os.getpid()).encode())
        while time.process_time() < 0.3: pass
    os._exit(0)
os.wait()
orphan = int(os.read(done, 20))
while os.path.exists(f"/proc/{orphan}"): time.sleep(0.02)
raise SystemExit(7)
"""


@pytest.mark.parametrize(
    ("default_s", "extended_s", "budgets"),
    [(1_100, 800, []), (1_101, 0, ["1100"]), (900, 1_001, ["1900"]), (1_200, 900, ["1100", "1900"])],
)
def test_each_exceeded_budget_is_reported(default_s, extended_s, budgets):
    assert [sentence.split()[-1] for sentence in overruns(default_s, extended_s)] == budgets


@pytest.mark.component
def test_time_of_an_orphan_is_counted():
    code = "import sys; from tests.bench.suite import *; print(*run_measured([sys.executable, '-c', sys.argv[1]]))"
    status, seconds = subprocess.check_output([sys.executable, "-c", code, ORPHAN], cwd=ROOT).split()
    assert int(status) == 7
    assert float(seconds) >= 0.3
