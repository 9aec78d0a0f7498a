"""The benchmark of the test suite: its budgets, and the time of orphaned processes."""

import subprocess
import sys
from contextlib import nullcontext
from types import SimpleNamespace

import pytest

from tests.bench import suite
from tests.bench.suite import ROOT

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
    ("default_s", "ci_s", "code", "problem"),
    [(300, 4_200, 0, ""), (301, 0, 0, "budget of 5$"), (0, 4_201, 0, "budget of 70$"), (0, 0, 1, "failed")],
)
def test_each_exceeded_budget_is_reported(default_s, ci_s, code, problem, monkeypatch, tmp_path):
    monkeypatch.setattr(suite, "time", SimpleNamespace(monotonic=iter([0, default_s, 0, ci_s]).__next__))
    monkeypatch.setattr(suite, "run_measured", lambda _: (code, 1))
    monkeypatch.setattr(suite, "LAST_RUN", tmp_path / "times")
    stored = []
    monkeypatch.setattr(suite, "store_last_run", lambda: stored.append(True))
    monkeypatch.setattr(suite.os, "sched_setaffinity", lambda *_: None)
    suite.LAST_RUN.write_text("# heading\n2\t1\tfile\n")
    with pytest.raises(SystemExit, match=problem) if problem else nullcontext():
        suite.main(tmp_path, 1)
    assert len(stored) == (not code)


@pytest.mark.component
def test_time_of_an_orphan_is_counted():
    code = "import sys; from tests.bench.suite import *; print(*run_measured([sys.executable, '-c', sys.argv[1]]))"
    status, seconds = subprocess.check_output([sys.executable, "-c", code, ORPHAN], cwd=ROOT).split()
    assert int(status) == 7
    assert float(seconds) >= 0.3
