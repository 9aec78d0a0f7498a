"""The measured cost of each test file, which decides when the file starts and whether `./lucid test` runs it.

`python -m tests.costs` stores the times of the last complete run, and `./lucid bench tests` does so by itself. A file
without a stored cost counts as cheap, so a new test runs by default. `python -m tests.costs long` stores the times of
the long tests, which have a table of their own.
"""

import sys
from collections.abc import Iterable, Mapping
from functools import cache
from itertools import accumulate
from pathlib import Path
from typing import Final, NamedTuple

ROOT: Final = Path(__file__).parent.parent
STORED: Final = ROOT / "tests" / "costs.tsv"
LAST_RUN: Final = ROOT / ".run" / "test-times.tsv"
"""The times of each test in the last run."""
LAST_COMPLETE_RUN: Final = ROOT / ".run" / "test-times-all.tsv"
STORED_LONG: Final = ROOT / "tests" / "costs-long.tsv"
LONG_RUNS: Final = ROOT / ".run" / "test-times-long.tsv"
"""The latest time of each long test, from all runs."""
CHEAP_SHARE: Final = 0.015
"""The default run has the cheapest files, up to this share of the total. A share means the same on every machine."""


class Cost(NamedTuple):
    seconds: float = 0
    cpu_seconds: float = 0


def read_costs(path: Path) -> dict[str, Cost]:
    """Return the costs in a table, adding up the rows of each name."""
    rows = (line.split("\t", 2) for line in path.read_text().splitlines() if not line.startswith("#"))
    return _add_up((name, Cost(float(seconds), float(cpu_seconds))) for seconds, cpu_seconds, name in rows)


def write_costs(path: Path, costs: Iterable[tuple[str, Cost]]) -> None:
    rows = (f"{cost.seconds:.2f}\t{cost.cpu_seconds:.2f}\t{name}\n" for name, cost in costs)
    path.write_text("".join(["# seconds\tCPU-seconds\tname\n", *rows]))


def _add_up(costs: Iterable[tuple[str, Cost]]) -> dict[str, Cost]:
    totals = dict[str, Cost]()
    for name, cost in costs:
        total = totals.get(name, Cost())
        totals[name] = Cost(total.seconds + cost.seconds, total.cpu_seconds + cost.cpu_seconds)
    return totals


def by_file(costs: Mapping[str, Cost]) -> dict[str, Cost]:
    """Return the cost of each file, given those of its tests."""
    return _add_up((test.partition("::")[0], cost) for test, cost in costs.items())


def costliest_first(costs: Mapping[str, Cost]) -> list[tuple[str, Cost]]:
    return sorted(costs.items(), key=lambda entry: (-entry[1].cpu_seconds, entry[0]))


def beyond_share(costs: Mapping[str, Cost], share: float) -> frozenset[str]:
    """Return the files that remain when the cheapest have been taken up to this share of all CPU time."""
    ranked = costliest_first(costs)[::-1]
    sums = list(accumulate(cost.cpu_seconds for _, cost in ranked))
    return frozenset(file for (file, _), so_far in zip(ranked, sums, strict=True) if so_far > share * sums[-1])


@cache
def stored_costs(table: Path = STORED) -> dict[str, Cost]:
    return read_costs(table)


@cache
def costly_files() -> frozenset[str]:
    """Return the files that the default run leaves out, apart from their feature tests."""
    return beyond_share(stored_costs(), CHEAP_SHARE)


def store_last_run() -> None:
    """Replace the stored costs with those of the last complete run."""
    if not LAST_COMPLETE_RUN.exists():
        sys.exit("no complete run has been measured: run ./lucid test all first")
    costs = by_file(read_costs(LAST_COMPLETE_RUN))
    write_costs(STORED, sorted(entry for entry in costs.items() if (ROOT / entry[0]).exists()))
    print(f"stored the cost of each test file in {STORED.relative_to(ROOT)}")


def store_long_runs() -> None:
    """Replace the stored cost of each file whose long tests have been measured."""
    if not LONG_RUNS.exists():
        sys.exit("no long test has been measured: run ./lucid test long first")
    costs = read_costs(STORED_LONG) | by_file(read_costs(LONG_RUNS))
    write_costs(STORED_LONG, sorted(entry for entry in costs.items() if (ROOT / entry[0]).exists()))
    print(f"stored the cost of the long tests in {STORED_LONG.relative_to(ROOT)}")


if __name__ == "__main__":
    (store_long_runs if sys.argv[1:] == ["long"] else store_last_run)()
