"""The tests that CI leaves to the long tier only because of their cost. `deferred.txt` lists them.

A run that selects tests by a path or by `-k` includes them, so whoever changes a feature still runs all of its tests.
"""

from functools import cache
from pathlib import Path
from typing import Final

TABLE: Final = Path(__file__).with_suffix(".txt")


@cache
def deferred_tests() -> frozenset[str]:
    """Return the pytest node ID of each listed function or case."""
    tests, file = set[str](), ""
    for line in TABLE.read_text(encoding="utf-8").splitlines():
        if line.startswith(" "):
            tests.add(f"{file}::{line.strip()}")
        elif line and not line.startswith("#"):
            file = line
    return frozenset(tests)


@cache
def deferred_files() -> frozenset[str]:
    """Return the files that have a deferred test."""
    return frozenset(test.partition("::")[0] for test in deferred_tests())


def is_deferred(test_id: str) -> bool:
    """Return whether the table names the test with this pytest node ID, or its function."""
    return not {test_id, test_id.partition("[")[0]}.isdisjoint(deferred_tests())
