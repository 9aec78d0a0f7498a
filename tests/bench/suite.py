"""The duration of the test suite against its budgets, and the CPU time of each file."""

import ctypes
import os
import resource
import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from tests.__main__ import ROOT, TIMES_REPORT
from tests.bench.measure import table

BUDGET_MINUTES: Final = {"./lucid test": 10, ".ci/run": 50}
"""The time that each command may take on two idle cores."""
_PR_SET_CHILD_SUBREAPER: Final = 36


def run_measured(command: Sequence[str]) -> tuple[int, float]:
    """Return a command's exit code and the CPU time of all its descendants.

    This process adopts the orphans, because the time of a browser or a job whose parent died first is otherwise lost.
    """
    ctypes.CDLL(None).prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    with subprocess.Popen(command, cwd=ROOT) as process:
        while (ended := os.wait())[0] != process.pid:
            pass
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return os.waitstatus_to_exitcode(ended[1]), after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime


def main(_folder: Path, _rounds: int) -> None:
    """Run each command once on two cores. Exit with 1 if it fails or exceeds its budget."""
    os.sched_setaffinity(0, sorted(os.sched_getaffinity(0))[:2])
    files = [["CPU-seconds", "command", "file"]]
    totals = [["command", "minutes", "budget", "CPU-seconds"]]
    problems = []
    for command, budget in BUDGET_MINUTES.items():
        start = time.monotonic()
        code, cpu_s = run_measured(command.split())
        minutes = (time.monotonic() - start) / 60
        totals.append([command, f"{minutes:.1f}", str(budget), f"{cpu_s:.0f}"])
        if code:
            problems.append(f"{command} failed, so its time is not comparable")
            continue
        if minutes > budget:
            problems.append(f"{command} took {minutes:.1f} minutes, above the budget of {budget}")
        rows = [line.split("\t") for line in TIMES_REPORT.read_text().splitlines()[1:]]
        files += [[cpu, command, file] for _, cpu, file in rows]
    table(files)
    table(totals)
    if problems:
        sys.exit("\n".join(problems))
