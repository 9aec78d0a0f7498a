"""A pytest plugin that records the result of each test, so that `test long` and `test all` can be resumed.

A result is written as soon as its test has ended. A test that has started and has no result counts as interrupted.
The process that runs a test appends its result, so the workers of a run (tests/workers.py) share the file.
"""

import hashlib
import json
import subprocess
from collections import Counter, defaultdict
from contextlib import suppress

import pytest

PASSED = "passed"
NOT_RUN = "not run"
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


class ResultLog:
    """The latest outcome of each test of a tier, and the version of the source on which it ran."""

    def __init__(self, root, tier, *, any_commit=False):
        self.version, self.any_commit = source_version(root), any_commit
        self.path = root / ".run" / f"{tier}-tests.jsonl"
        self.failures = root / ".run" / f"{tier}-failures.log"
        """The full report of each failure, because pytest prints it only at the end of a run, hours later."""
        self.path.parent.mkdir(mode=0o700, exist_ok=True)
        self.path.touch()

    def latest(self):
        latest = {}
        for line in self.path.read_text(errors="replace").splitlines():
            with suppress(ValueError):  # a line that a crash has cut short
                test, outcome, version = json.loads(line)
                latest[test] = outcome, version
        return latest

    def record(self, test, outcome):
        with self.path.open("a") as file:
            file.write("\n" + json.dumps([test, outcome, self.version]))

    def outcomes(self):
        """Return the outcomes that count for this source."""
        latest = self.latest().items()
        return {test: outcome for test, (outcome, version) in latest if version == self.version or self.any_commit}

    def passed(self):
        """Return the tests that need not run again. Without git, a change to the source would go unnoticed."""
        resumes = self.version != NO_COMMIT or self.any_commit
        return {test for test, outcome in self.outcomes().items() if resumes and outcome == PASSED}


class ResumedRun:
    """The hooks that record each result, and omit the tests that have passed."""

    def __init__(self, config):
        self._options = config.option
        self._log = ResultLog(config.rootpath, config.option.resume, any_commit=config.option.any_commit)
        self._selected = []
        self._running = None
        self._outcome = PASSED

    def _log_failure(self, report):
        output = (f"-- {title}\n{text}" for title, text in report.sections)
        lines = f"== {report.nodeid} on {self._log.version}", report.longreprtext, *output
        with self._log.failures.open("a", errors="backslashreplace") as file:
            file.write("\n".join(lines) + "\n")

    @pytest.hookimpl(trylast=True)
    def pytest_collection_modifyitems(self, config, items):
        self._selected = [item.nodeid for item in items]
        passed = set() if self._options.again else self._log.passed()
        omitted = {*self._selected} if self._options.summary else passed
        config.hook.pytest_deselected(items=[item for item in items if item.nodeid in omitted])
        items[:] = [item for item in items if item.nodeid not in omitted]

    def pytest_runtest_logstart(self, nodeid):
        self._running, self._outcome = nodeid, PASSED
        self._log.record(nodeid, "interrupted")

    def pytest_runtest_logreport(self, report):
        if report.nodeid != self._running:  # a worker's report, which the worker has recorded
            return
        if not report.passed:
            self._outcome = report.outcome
        if report.failed:
            self._log_failure(report)
        if report.when == "teardown":
            self._log.record(report.nodeid, self._outcome)


class LongResults(ResumedRun):
    """A resumed run that reports and judges all runs on this source together."""

    def _outcomes(self):
        counted = self._log.outcomes()
        return {test: counted.get(test, NOT_RUN) for test in self._selected}

    def pytest_sessionfinish(self, session, exitstatus):
        """Succeed only if every selected test has passed. One that was skipped has checked nothing."""
        is_normal = exitstatus in {pytest.ExitCode.OK, pytest.ExitCode.NO_TESTS_COLLECTED}
        if is_normal and self._selected and not self._options.collectonly:
            is_complete = {*self._outcomes().values()} == {PASSED}
            session.exitstatus = pytest.ExitCode.OK if is_complete else pytest.ExitCode.TESTS_FAILED

    def pytest_terminal_summary(self, terminalreporter):
        latest, by_file = self._log.latest(), defaultdict(Counter)
        for test in self._selected:
            by_file[test.partition("::")[0]][" on ".join(latest.get(test, [NOT_RUN]))] += 1
        by_file["In all"] = sum(by_file.values(), Counter())
        terminalreporter.section(f"long tests; this is {self._log.version}")
        for name, results in by_file.items():
            terminalreporter.line(f"{name}: {', '.join(f'{count} {result}' for result, count in results.items())}")

    def pytest_unconfigure(self):
        """End the output with the tests that need attention and the count, which include the earlier runs."""
        outcomes = self._outcomes()
        for test, outcome in outcomes.items():
            if outcome not in {PASSED, NOT_RUN}:
                print(f"!! {outcome}: {test}")
        counts = Counter(outcomes.values())
        source = "any commit" if self._options.any_commit else self._log.version
        passed = f"{counts.pop(PASSED, 0)} of {len(outcomes)} long tests have passed on {source}"
        print(passed, *(f"{count} {outcome}" for outcome, count in sorted(counts.items())), sep=", ")


def pytest_addoption(parser):
    group = parser.getgroup("long tests")
    group.addoption("--resume", default="long", metavar="TIER", help="the tier whose results are recorded")
    group.addoption("--again", action="store_true", help="also run the tests that have passed on this source")
    group.addoption("--any-commit", action="store_true", help="also omit the tests that passed on another commit")
    group.addoption("--summary", action="store_true", help="run nothing, and show what passed on which commit")


def pytest_configure(config):
    config.pluginmanager.register((LongResults if config.option.resume == "long" else ResumedRun)(config))
