"""The duration of the test suite against its budgets, and the CPU time of each file."""

import os
import resource
import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from tests.bench.measure import table
from tests.costs import LAST_RUN, ROOT, by_file, costliest_first, read_costs, store_last_run
from tests.fork_server import adopt_orphans

BUDGET_MINUTES: Final = {"./lucid test": 5, ".ci/run": 70}
"""The time that each command may take on two idle cores of a 2 GHz Xeon."""


def run_measured(command: Sequence[str]) -> tuple[int, float]:
    """Return a command's exit code and the CPU time of all its descendants.

    This process adopts the orphans, because the time of a browser or a job whose parent died first is otherwise lost.
    """
    adopt_orphans()
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    with subprocess.Popen(command, cwd=ROOT) as process:
        while (ended := os.wait())[0] != process.pid:
            pass
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return os.waitstatus_to_exitcode(ended[1]), after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime


def main(_folder: Path, _rounds: int) -> None:
    """Run each command once on two cores, and store the files' costs. Exit with 1 if one fails or is too slow."""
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
        costs = costliest_first(by_file(read_costs(LAST_RUN)))
        files += [[f"{cost.cpu_seconds:.1f}", command, file] for file, cost in costs]
        if command == ".ci/run":
            store_last_run()
    table(files)
    table(totals)
    if problems:
        sys.exit("\n".join(problems))
