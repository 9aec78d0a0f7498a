"""Settings for every test: the network guard, Hypothesis, markers, and savings in CPU time.

No test may send a byte off this machine. Hypothesis has no deadlines and tries the same examples in every run.
"""

import gc
import os
import shutil
import sys
from collections.abc import Generator
from pathlib import Path

import pytest
from hypothesis import HealthCheck, settings

from node.net.leaks import forbid_leaks
from tests.alarm import cancel_first
from tests.deferred import is_deferred
from tests.derived_keys import remember_derived_keys
from tests.examples import EXAMPLES
from tests.needs import parts_of
from tests.repeatable import FUZZING, hold_clock_for_threads, ignore_source_constants, seed_scheduler
from tests.selection import ALL, DEFAULT, LONG, MARKERS, TIERS, is_extended, is_traced

pytest_plugins = ["tests.browser_evidence", "tests.library_caches", "tests.processes"]
# The support modules in the subdirectories assert too, and their failures should show the values.
pytest.register_assert_rewrite(
    *{f"tests.{path.parent.name}" for path in Path(__file__).parent.glob("*/__init__.py")} - sys.modules.keys()
)

GC_THRESHOLDS = (50_000, 10, 10)
"""With the default of 700 allocations, simulated networks and chains spend a twelfth of their time collecting."""

remember_derived_keys()
hold_clock_for_threads()
if not FUZZING:
    ignore_source_constants()
forbid_leaks()
os.environ["DBUS_SESSION_BUS_ADDRESS"] = "disabled:"  # alerts would appear on the developer's desktop
_GUARDED = Path(__file__).with_name("guarded")

settings.register_profile(
    "lucid",
    max_examples=EXAMPLES,
    deadline=None,  # a slow example on a busy machine is not a failure
    suppress_health_check=[HealthCheck.too_slow],
    derandomize=not FUZZING,  # only `./lucid fuzz` tries new examples
    database=None,  # record a failing example with @example in the test, so that it is shared
    print_blob=True,
)
settings.load_profile("lucid")


def pytest_configure(config: pytest.Config) -> None:
    for marker in MARKERS:
        config.addinivalue_line("markers", marker)
    if not config.option.markexpr:
        config.option.markexpr = (ALL if _is_selection(config) else DEFAULT).marks


def _is_selection(config: pytest.Config) -> bool:
    """Return whether the command line chooses tests by a path or a keyword."""
    return config.args_source is pytest.Config.ArgsSource.ARGS or bool(config.option.keyword)


def guard_tor() -> None:
    """Put the wrapper that keeps tor off the public network first on the PATH, if there is a tor."""
    if shutil.which("tor") not in {None, str(_GUARDED / "tor")}:
        os.environ["PATH"] = f"{_GUARDED}{os.pathsep}{os.environ['PATH']}"


guard_tor()


def pytest_collection_finish() -> None:
    guard_tor()  # tests/installing.py may just have installed it


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """Exempt the imported modules and collected tests from garbage collection: they live until the process ends."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.collect()
        gc.freeze()
        gc.set_threshold(*GC_THRESHOLDS)
        gc.enable()


def pytest_itemcollected(item: pytest.Item) -> None:
    is_system = item.get_closest_marker("system") is not None
    if is_extended(item.nodeid, is_system=is_system, has_needs=lambda: parts_of(item)):
        item.add_marker("extended")
    if is_deferred(item.nodeid) and not item.get_closest_marker("long"):
        item.add_marker("deferred")
        if item.config.option.markexpr == LONG.marks or not _is_selection(item.config):
            item.add_marker("long")
    if is_traced(item.nodeid):
        item.add_marker("traced")
        if {"EXAMPLES", "run_state_machine_as_test"} & vars(item.module).keys():  # type: ignore[attr-defined]
            item.add_marker("scaled")


def pytest_runtest_setup() -> None:
    if not FUZZING:
        seed_scheduler()


@pytest.hookimpl(wrapper=True)
def pytest_timeout_set_timer() -> Generator[None, object, object]:
    done = yield
    cancel_first()
    return done


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Skip the import of files that have no tests of the selected tier. None leaves the decision to other plugins."""
    expression = config.option.markexpr
    wanted = [tier for tier in (DEFAULT, *TIERS.values()) if f"{expression} and ".startswith(f"{tier.marks} and ")]
    if not wanted or not collection_path.match("test_*.py"):
        return None
    file = os.path.relpath(collection_path, config.rootpath)
    return None if wanted[0].may_have(file, collection_path.read_text()) else True
