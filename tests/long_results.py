"""A pytest plugin that records the result of each long test, so that an interrupted run can be resumed.

A result is written as soon as its test has ended. A test that has started and has no result counts as interrupted.
"""

import hashlib
import json
import subprocess
from collections import Counter, defaultdict
from contextlib import suppress
from pathlib import Path

import pytest

RESULTS = Path(".run", "long-tests.jsonl")
PASSED = "passed"
NO_COMMIT = "a source without git"


def source_version(root):
    """Return the commit, followed by a hash of the uncommitted changes if there are any."""

    def git(*arguments):
        return subprocess.run(["git", *arguments], cwd=root, capture_output=True, check=True).stdout

    try:
        commit = git("rev-parse", "--short=8", "HEAD").decode().strip()
    except (FileNotFoundError, subprocess.CalledProcessError):
        return NO_COMMIT
    changes = git("diff", "--binary", "HEAD")
    for name in git("ls-files", "-z", "--others", "--exclude-standard").decode().split("\0"):
        if (root / name).is_file():
            changes += name.encode() + (root / name).read_bytes()
    return f"{commit} with changes {hashlib.sha256(changes).hexdigest()[:6]}" if changes else commit


class LongResults:
    """The latest outcome of each test, and the version of the source on which it ran."""

    def __init__(self, root):
        self._path = root / RESULTS
        self._version = source_version(root)
        self._selected = []
        self._outcome = PASSED
        self._latest = {}
        self._path.parent.mkdir(mode=0o700, exist_ok=True)
        self._path.touch()
        for line in self._path.read_text(errors="replace").splitlines():
            with suppress(ValueError):  # a line that a crash has cut short
                test, outcome, version = json.loads(line)
                self._latest[test] = outcome, version

    def _record(self, test, outcome):
        self._latest[test] = outcome, self._version
        with self._path.open("a") as file:
            file.write("\n" + json.dumps([test, outcome, self._version]))

    def _has_passed(self, test, options):
        outcome, version = self._latest.get(test, (None, None))
        is_current = version == self._version != NO_COMMIT
        return outcome == PASSED and not options.again and (is_current or options.any_commit)

    @pytest.hookimpl(trylast=True)
    def pytest_collection_modifyitems(self, config, items):
        self._selected = [item.nodeid for item in items]
        omitted = [item for item in items if config.option.summary or self._has_passed(item.nodeid, config.option)]
        config.hook.pytest_deselected(items=omitted)
        items[:] = [item for item in items if item not in omitted]

    def pytest_runtest_logstart(self, nodeid):
        self._outcome = PASSED
        self._record(nodeid, "interrupted")

    def pytest_runtest_logreport(self, report):
        if not report.passed:
            self._outcome = report.outcome
        if report.when == "teardown":
            self._record(report.nodeid, self._outcome)

    def pytest_sessionfinish(self, session, exitstatus):
        """Succeed only if every selected test has passed. One that was skipped has checked nothing."""
        options = session.config.option
        is_normal = exitstatus in {pytest.ExitCode.OK, pytest.ExitCode.NO_TESTS_COLLECTED}
        if is_normal and self._selected and not options.collectonly:
            results = {self._latest.get(test, (None, None)) for test in self._selected}
            is_complete = all(
                outcome == PASSED and (version == self._version or options.any_commit) for outcome, version in results
            )
            session.exitstatus = pytest.ExitCode.OK if is_complete else pytest.ExitCode.TESTS_FAILED

    def pytest_terminal_summary(self, terminalreporter):
        by_file = defaultdict(Counter)
        for test in self._selected:
            by_file[test.partition("::")[0]][" on ".join(self._latest.get(test, ["not run"]))] += 1
        by_file["In all"] = sum(by_file.values(), Counter())
        terminalreporter.section(f"long tests; this is {self._version}")
        for name, results in by_file.items():
            terminalreporter.line(f"{name}: {', '.join(f'{count} {result}' for result, count in results.items())}")


def pytest_addoption(parser):
    group = parser.getgroup("long tests")
    group.addoption("--again", action="store_true", help="also run the tests that have passed on this source")
    group.addoption("--any-commit", action="store_true", help="also omit the tests that passed on another commit")
    group.addoption("--summary", action="store_true", help="run nothing, and show what passed on which commit")


def pytest_configure(config):
    config.pluginmanager.register(LongResults(config.rootpath))
