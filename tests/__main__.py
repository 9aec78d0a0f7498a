"""The test runner: `python -m tests [unit|component|system|extended|all|long|repeat] [pytest arguments]`.

Without any argument it runs the quick tests: the cheap files (tests/costs.py) as far as they need no other program
(tests/needs.py), and those of tests/features.py. `extended` runs the other tests outside the long tier. `all` runs the
quick tests as an ordinary user (tests/ordinary_user.py), and then the extended ones.

Workers share the files (tests/workers.py, tests/scheduling.py). For a whole tier, a second pytest measures coverage.
`all` and `long` resume an earlier run (tests/long_results.py).

The run fails if a test fails or none runs. The last line gives the totals: `N passed, N failed, N skipped`, or for the
long tier how many of its tests have passed on this source.
"""

import argparse
import os
import shutil
import subprocess
import sys
import tempfile
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final
from xml.etree import ElementTree as ET

from node.exits import UNAVAILABLE
from tests.costs import LAST_COMPLETE_RUN, LAST_RUN, LONG_RUNS, ROOT, costliest_first, read_costs, write_costs
from tests.installing import NOT_INSTALLED
from tests.long_results import PASSED, ResultLog
from tests.ordinary_user import ordinary_user
from tests.repeating import busy_processes, parse_repetition
from tests.seeds import FACTOR_VARIABLE
from tests.selection import (
    ALL,
    COVERED,
    COVERED_EXAMPLES,
    DEFAULT,
    EXTENDED,
    LINTED,
    LONG,
    TIERS,
    TIMES,
    Tier,
    count_left_out,
)

LONG_TIMEOUT_S: Final = 5400
"""A last resort against hangs. A long test can need 800 CPU-s, and get a sixth of a core beside the other workers."""
CORES_MAX: Final = 8
"""More workers would cost more in memory than they save."""
WORKERS_PER_CORE: Final = 3
PYTEST: Final = (sys.executable, "-m", "pytest")
COVERAGE: Final = (sys.executable, "-m", "coverage")
INSTALLING: Final = ("-p", "tests.installing")
LAST_REPORT: Final = Path(".run", "test-report.xml")
PARTIAL_RUN: Final = ROOT / ".run" / "test-times-partial.tsv"
"""The times of the tests that an unfinished `test all` has run."""
QUICK_STAGE: Final = "the quick tests as an ordinary user"
COVERAGE_STAGE: Final = "the tests of consensus, under coverage"


@dataclass(frozen=True, slots=True)
class Outcome:
    """The numbers of passed and failed tests, and the reason for each skipped one."""

    passed: int = 0
    failed: int = 0
    skips: tuple[str, ...] = ()

    def __str__(self) -> str:
        return f"{self.passed} passed, {self.failed} failed, {len(self.skips)} skipped"


@dataclass(frozen=True, slots=True)
class Job:
    """One pytest command, which writes its results to a JUnit report."""

    report: Path
    marks: str
    arguments: Sequence[str]
    command: Sequence[str] = PYTEST
    environment: Mapping[str, str] = field(default_factory=dict)

    def start(self, output: int | None = None) -> "subprocess.Popen[bytes]":
        """Start pytest, with its output on the terminal or in the file descriptor."""
        options = ["-q", "-m", self.marks, f"--junit-xml={self.report}", "-o", "junit_logging=no"]
        return subprocess.Popen(
            [*self.command, *options, *self.arguments],
            cwd=ROOT,
            env=environment() | dict(self.environment),
            stdin=None if output is None else subprocess.DEVNULL,  # for a question, or the debugger
            stdout=output,
            stderr=output,
        )

    def outcome(self, code: int) -> Outcome:
        """Return the results of the finished job. An error outside any test counts as one failure."""
        if code == NOT_INSTALLED:
            sys.exit(UNAVAILABLE)
        totals = counts(self.report)
        return totals if code in {0, 5} or totals.failed else total([totals, Outcome(failed=1)])


def counts(report: Path) -> Outcome:
    """Return the outcomes in a JUnit report, counting an error in a fixture as a failure of its test.

    A missing or truncated report, for example after an interpreter crash, counts as one failure.
    """
    try:
        cases = list(ET.parse(report).iter("testcase"))
    except (FileNotFoundError, ET.ParseError):
        return Outcome(failed=1)
    others = [case for case in cases if case.find("failure") is None and case.find("error") is None]
    skips = tuple(skip.get("message", "") for case in others if (skip := case.find("skipped")) is not None)
    return Outcome(len(others) - len(skips), len(cases) - len(others), skips)


def total(outcomes: Iterable[Outcome]) -> Outcome:
    """Return the sum of the outcomes."""
    rows = list(outcomes)
    skips = tuple(reason for row in rows for reason in row.skips)
    return Outcome(sum(row.passed for row in rows), sum(row.failed for row in rows), skips)


def environment() -> dict[str, str]:
    """Return the environment for tests.

    A test that forgets --home must not find the user's data directory. Bytecode caching must be on, because the tests
    start Python thousands of times. Importing matplotlib would create a directory in the user's home.
    """
    kept = {name: value for name, value in os.environ.items() if name not in {"LUCID_HOME", "PYTHONDONTWRITEBYTECODE"}}
    return kept | {"MPLCONFIGDIR": str(Path(sys.prefix, "matplotlib"))}


def gate_options(directory: Path) -> list[str]:
    """Return the pytest options with which tests pass the admission gate in a directory."""
    return ["-p", "tests.processes", "-p", "tests.scheduling", f"--gate={directory}"]


def worker_options(directory: Path) -> list[str]:
    """Return the pytest options that share the test files among workers."""
    workers = WORKERS_PER_CORE * min(len(os.sched_getaffinity(0)), CORES_MAX)
    return [*gate_options(directory), "-p", "tests.workers", f"--workers={workers}"]


def plan(tier: Tier, directory: Path, *arguments: str) -> tuple[Job, Job | None]:
    """Return the job that runs a tier in workers, and the job that measures the coverage if the tier has one.

    The first leaves the traced tests to the second, except for those that run on fewer examples under coverage.
    """
    marks = f"{tier.marks} and (not traced or hypothesis or scaled)" if tier.has_coverage else tier.marks
    ignored = [f"--ignore={file}" for file in LINTED]
    tests = Job(directory / "tests.xml", marks, [*worker_options(directory), *ignored, *arguments])
    if not tier.has_coverage:
        return tests, None
    command = [*COVERAGE, "run", f"--data-file={directory / 'branches'}", "-m", "pytest"]
    examples = {"LUCID_EXAMPLES": COVERED_EXAMPLES}
    options = [*gate_options(directory), *COVERED]
    return tests, Job(directory / "coverage.xml", "traced and not long", options, command, examples)


def run_together(tests: Job, coverage: Job | None, directory: Path) -> tuple[Outcome, Outcome]:
    """Run the jobs of a plan at the same time, and return the outcome of each."""
    if coverage is None:
        return run_job(tests), Outcome()
    with (directory / "coverage.log").open("w+") as log:
        measuring = coverage.start(log.fileno())
        outcome = run_job(tests)
        say(f"== {COVERAGE_STAGE}")
        traced = coverage.outcome(measuring.wait())
        log.seek(0)
        say(log.read().rstrip())
    return outcome, total([traced, Outcome() if traced.failed else check_coverage(directory / "branches")])


def run_tier(tier: Tier, directory: Path) -> Outcome:
    """Run a whole tier, and save its report and the time of each test."""
    say(f"== running {tier.description}")
    tests, coverage = plan(tier, directory, *INSTALLING)
    outcome = total(run_together(tests, coverage, directory))
    times = read_costs(directory / TIMES)
    write_costs(LAST_RUN, costliest_first(times))
    if tests.report.exists():
        shutil.copyfile(tests.report, ROOT / LAST_REPORT)
    say(f"== the time of each test is in {LAST_RUN.relative_to(ROOT)}")
    if tier is DEFAULT:
        say(f"== {count_left_out(times)} more test functions need other programs or more time: run ./lucid test all")
    return outcome


def run_as_ordinary_user(directory: Path) -> Outcome:
    """Run the quick tests. A skipped one fails, because no other part of the run would make up for it."""
    say(f"== {QUICK_STAGE}, without the optional programs")
    with ordinary_user(environment()) as user:
        report, times = user["cwd"] / LAST_REPORT, user["cwd"] / LAST_RUN.relative_to(ROOT)
        report.unlink(missing_ok=True)
        code = subprocess.run(["./lucid", "test"], stdin=subprocess.DEVNULL, check=False, **user).returncode
        outcome = counts(report)
        if report.exists():
            shutil.copyfile(times, directory / TIMES)
    for reason in sorted({*outcome.skips}):
        say(f"!! a quick test was skipped, so mark it `extended`: {reason}")
    return Outcome(outcome.passed, (outcome.failed or int(code != 0)) + len(outcome.skips))


def run_all(options: Sequence[str], directory: Path) -> Outcome:
    """Run the tests outside the long tier, except for those that an unfinished run has passed."""
    log = ResultLog(ROOT, "all", any_commit="--any-commit" in options)
    if passed := set() if "--again" in options else log.passed():
        say("== resuming an unfinished run without the tests that have passed; --again starts afresh")
    else:
        for file in (log.path, log.failures, PARTIAL_RUN):
            file.write_text("")
    try:
        quick = Outcome() if QUICK_STAGE in passed else run_as_ordinary_user(directory)
        log.record(QUICK_STAGE, "failed" if quick.failed else PASSED)
        say(f"== running {EXTENDED.description}")
        tests, coverage = plan(EXTENDED, directory, "-p", "tests.long_results", "--resume=all", *options)
        extended, traced = run_together(tests, None if COVERAGE_STAGE in passed else coverage, directory)
        log.record(COVERAGE_STAGE, "failed" if traced.failed else PASSED)
    finally:
        add_times(PARTIAL_RUN, directory)
    for file in (LAST_RUN, LAST_COMPLETE_RUN):
        shutil.copyfile(PARTIAL_RUN, file)
    outcome = total([quick, extended, traced])
    if not outcome.failed:
        log.path.unlink()
    return outcome


def add_times(table: Path, directory: Path) -> None:
    """Add the times of this run to those of earlier ones."""
    earlier = read_costs(table) if table.exists() else {}
    write_costs(table, costliest_first(earlier | read_costs(directory / TIMES)))


def run_selection(tier: Tier, arguments: Sequence[str], directory: Path) -> Outcome:
    """Install what the selected tests of a tier need, and run them without coverage."""
    say("== collecting the selected tests")
    return run_job(Job(directory / "tests.xml", tier.marks, [*worker_options(directory), *INSTALLING, *arguments]))


def repeat(arguments: Sequence[str], directory: Path) -> Outcome:
    """Run a selection again and again on a busy machine, until a test fails."""
    options, outcome = parse_repetition(arguments), Outcome()
    say(f"== repeating {' '.join(options.selection)}")
    with busy_processes(options.load):
        for number in range(1, options.times + 1):
            say(f"== run {number} of {options.times} beside {options.load} busy processes")
            outcome = total([outcome, run_selection(ALL, options.selection, directory)])
            if outcome.failed or not outcome.passed:
                break
    return outcome


def run_job(job: Job) -> Outcome:
    """Run a job with its output on the terminal."""
    process = job.start()
    try:
        return job.outcome(process.wait())
    finally:
        process.wait()  # Ctrl-C has reached pytest too, which reports its failures so far


def check_coverage(data: Path) -> Outcome:
    """Print the coverage of `consensus`, and return one failure unless every branch was reached."""
    command = [*COVERAGE, "report", f"--data-file={data}", "--include=consensus/*", "--fail-under=100"]
    if not subprocess.run(command, cwd=ROOT, stdin=subprocess.DEVNULL, check=False).returncode:
        return Outcome()
    say("!! some branches of consensus are not covered: see the table above")
    return Outcome(failed=1)


def plan_long(arguments: Sequence[str], directory: Path) -> Job:
    """Return the job of the long tier."""
    parser = argparse.ArgumentParser(prog="./lucid test long", add_help=False, allow_abbrev=False)
    parser.add_argument("--seed-factor", type=int, default=1)
    own, rest = parser.parse_known_args(arguments)
    if own.seed_factor < 1:
        parser.error("--seed-factor must be at least 1")
    options = ["-p", "tests.long_results", "-rfEs", f"--timeout={LONG_TIMEOUT_S}", *worker_options(directory), *rest]
    return Job(directory / "long.xml", LONG.marks, options, environment={FACTOR_VARIABLE: str(own.seed_factor)})


def run_long(arguments: Sequence[str], directory: Path) -> int:
    """Run the long tests that have yet to pass. Return 0 if all have passed afterwards, and otherwise 1."""
    process = plan_long(arguments, directory).start()
    try:
        return 1 if process.wait() else 0
    finally:
        process.wait()  # Ctrl-C has reached pytest too, which cleans up and prints the count
        add_times(LONG_RUNS, directory)


def summarise(outcome: Outcome, problem: str) -> None:
    """Print each reason for a skip, why the run failed if it did, and the totals."""
    for reason, number in Counter(outcome.skips).most_common():
        say(f"== {number} skipped: {reason}")
    if problem:
        say(f"!! {problem}")
    say(str(outcome))


def say(line: str) -> None:
    """Print a line immediately."""
    print(line, flush=True)


def main(arguments: Sequence[str]) -> int:
    """Run the requested tests. Return 0 if they pass, 1 if not, and 130 if interrupted."""
    rest = list(arguments)
    tier = (TIERS[rest.pop(0)] if rest[0] in TIERS else ALL) if rest else DEFAULT
    LAST_RUN.parent.mkdir(mode=0o700, exist_ok=True)
    try:
        with tempfile.TemporaryDirectory(prefix="lucid-tests-") as name:
            directory = Path(name)
            (directory / TIMES).touch()
            if tier is LONG:
                return run_long(rest, directory)
            if rest[:1] == ["repeat"]:
                outcome = repeat(rest[1:], directory)
            elif tier is ALL and {*rest} <= {"--again", "--any-commit"}:
                outcome = run_all(rest, directory)
            else:
                outcome = run_selection(tier, rest, directory) if rest else run_tier(tier, directory)
    except KeyboardInterrupt:
        return 130
    summarise(outcome, "" if outcome.passed or outcome.failed else "no test ran")
    return 0 if outcome.passed and not outcome.failed else 1


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
