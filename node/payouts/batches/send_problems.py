"""Stores why a period's payments are not being made, in HOME/payrolls/PERIOD.problem, for `status` and the web UI."""

import time
from contextlib import suppress
from pathlib import Path
from typing import Final

from pipeline import durable

SUFFIX: Final = ".problem"
SHOWN_S: Final = 86_400
"""How long a problem is shown. By then its batch has expired, and another node may have paid the period."""


def note_problem(folder: Path, period: int, problem: str) -> bool:
    """Store a period's problem, or remove it if `problem` is empty; return whether that is a change."""
    if read_problems(folder).get(period, "") == problem:
        return False
    path = folder / f"{period}{SUFFIX}"
    with suppress(OSError):  # the log and the command report it too
        if problem:
            folder.mkdir(mode=0o700, exist_ok=True)
            durable.replace(path, problem.encode())
        else:
            path.unlink()
    return True


def read_problems(folder: Path) -> dict[int, str]:
    """Return the current problems, by payout period."""
    problems = {}
    for path in folder.glob("*" + SUFFIX):
        with suppress(OSError, ValueError):
            if time.time() - path.stat().st_mtime < SHOWN_S:
                problems[int(path.stem)] = path.read_text(encoding="utf-8")
    return dict(sorted(problems.items()))
