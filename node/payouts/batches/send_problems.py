"""Stores why a period's payments are not being made, in HOME/payrolls/PERIOD.problem, for `status` and the web UI."""

import time
from contextlib import suppress
from pathlib import Path
from typing import Final

from consensus.time_units import DAY_S
from node.files.failures import activity_for, reporting_failure
from node.files.state_file import OnDamage, StateFile
from pipeline import durable

SUFFIX: Final = ".problem"
SHOWN_S: Final = DAY_S
"""How long a problem is shown. By then its batch has expired, and another node may have paid the period."""
SEND_PROBLEM: Final = StateFile(
    f"payrolls/*{SUFFIX}", bytes.decode, OnDamage.IGNORE, "the reason why that period was not paid is not shown"
)


def note_problem(folder: Path, period: int, problem: str) -> bool:
    """Store a period's problem, or remove it if `problem` is empty; return whether that is a change."""
    is_change = read_problems(folder).get(period, "") != problem
    path = folder / f"{period}{SUFFIX}"
    activity = activity_for("payout-problem", period)
    with reporting_failure(folder.parent, activity, f"the state of payout period {period} cannot be saved"):
        if not problem:
            path.unlink(missing_ok=True)
        elif is_change:
            folder.mkdir(mode=0o700, exist_ok=True)
            durable.replace(path, problem.encode())
    return is_change


def read_problems(folder: Path) -> dict[int, str]:
    """Return the current problems, by payout period."""
    problems = {}
    for path in folder.glob("*" + SUFFIX):
        with suppress(FileNotFoundError, ValueError):
            if (problem := SEND_PROBLEM.read(path)) and time.time() - path.stat().st_mtime < SHOWN_S:
                problems[int(path.stem)] = problem
    return dict(sorted(problems.items()))
