"""The CPU time of the test suite, per file and against its budgets."""

import ctypes
import os
import resource
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from tests.__main__ import ROOT, TIMES_REPORT
from tests.bench.measure import table

DEFAULT_BUDGET_S: Final = 1_100
"""The CPU-seconds of `./lucid test`: about ten minutes on two cores."""
TOTAL_BUDGET_S: Final = 1_900
"""The CPU-seconds of `./lucid test` and `./lucid test extended` together."""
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


def overruns(default_s: float, extended_s: float) -> list[str]:
    """Return a sentence for each budget that is exceeded."""
    totals = (
        ("./lucid test", default_s, DEFAULT_BUDGET_S),
        ("./lucid test and ./lucid test extended", default_s + extended_s, TOTAL_BUDGET_S),
    )
    return [
        f"{name} took {used:.0f} CPU-seconds, above the budget of {most}" for name, used, most in totals if used > most
    ]


def main(_folder: Path, _rounds: int) -> None:
    """Run the default and the extended tests once. Exit with 1 if a test fails or a budget is exceeded."""
    rows, totals, problems = [["CPU-seconds", "run", "file"]], [], []
    for name, arguments in (("default", []), ("extended", ["extended"])):
        TIMES_REPORT.unlink(missing_ok=True)
        code, total = run_measured([sys.executable, "-P", "-m", "tests", *arguments])
        files = [line.split("\t") for line in TIMES_REPORT.read_text().splitlines()[1:]]
        rest = total - sum(float(cpu) for _, cpu, _ in files)
        rows += [[cpu, name, file] for _, cpu, file in files]
        rows.append([f"{rest:.1f}", name, "(collecting tests, and processes that outlived their parent)"])
        totals.append(total)
        problems += [f"the {name} tests failed, so their time is not comparable"] if code else []
    table(rows)
    print(
        f"default: {totals[0]:.0f} of {DEFAULT_BUDGET_S} CPU-seconds; together: {sum(totals):.0f} of {TOTAL_BUDGET_S}"
    )
    if problems := problems + overruns(*totals):
        sys.exit("\n".join(problems))
