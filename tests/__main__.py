"""The test runner: `python -m tests [unit|component|system|extended|all|long] [pytest arguments]`.

Without any argument it runs the cheap test files (tests/costs.py) and a system test of each feature
(tests/features.py). `extended` runs the rest of `all`, which is every test outside the long tier.

Without pytest arguments, workers share the files (tests/workers.py, tests/scheduling.py), and a second pytest measures
the coverage. With arguments, the tests run in a single process, so that --pdb and -s work. The long tier resumes an
earlier run (tests/long_results.py).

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

from tests.costs import LAST_COMPLETE_RUN, LAST_RUN, LONG_RUNS, ROOT, costliest_first, read_costs, write_costs
from tests.seeds import FACTOR_VARIABLE
from tests.selection import ALL, COVERED, COVERED_EXAMPLES, DEFAULT, LONG, TIERS, TIMES, Tier

LONG_TIMEOUT_S: Final = 1800
"""Long tests wait for dozens of real epochs, which alone can outlast the timeout of the other tiers."""
CORES_MAX: Final = 8
"""More workers would cost more in memory than they save."""
WORKERS_PER_CORE: Final = 3
PYTEST: Final = (sys.executable, "-m", "pytest")
COVERAGE: Final = (sys.executable, "-m", "coverage")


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
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
        )

    def outcome(self, code: int) -> Outcome:
        """Return the results of the finished job. An error outside any test counts as one failure."""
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
    start Python thousands of times.
    """
    return {name: value for name, value in os.environ.items() if name not in {"LUCID_HOME", "PYTHONDONTWRITEBYTECODE"}}


def gate_options(directory: Path) -> list[str]:
    """Return the pytest options with which tests pass the admission gate in a directory."""
    return ["-p", "tests.processes", "-p", "tests.scheduling", f"--gate={directory}"]


def worker_options(directory: Path) -> list[str]:
    """Return the pytest options that share the test files among workers."""
    workers = WORKERS_PER_CORE * min(len(os.sched_getaffinity(0)), CORES_MAX)
    return [*gate_options(directory), "-p", "tests.workers", f"--workers={workers}"]


def plan(tier: Tier, directory: Path) -> tuple[Job, Job | None]:
    """Return the job that runs a tier in workers, and the job that measures the coverage if the tier has one.

    The first leaves the traced tests to the second, except for those that run on fewer examples under coverage.
    """
    marks = f"{tier.marks} and (not traced or hypothesis or scaled)" if tier.has_coverage else tier.marks
    tests = Job(directory / "tests.xml", marks, worker_options(directory))
    if not tier.has_coverage:
        return tests, None
    command = [*COVERAGE, "run", f"--data-file={directory / 'branches'}", "-m", "pytest"]
    examples = {"LUCID_EXAMPLES": COVERED_EXAMPLES}
    options = [*gate_options(directory), *COVERED]
    return tests, Job(directory / "coverage.xml", "traced and not long", options, command, examples)


def run_in_workers(tier: Tier, directory: Path) -> Outcome:
    """Run a whole tier, and save the time of each test."""
    say(f"== running {tier.description}")
    tests, coverage = plan(tier, directory)
    (directory / TIMES).touch()
    with (directory / "coverage.log").open("w+") as log:
        measuring = coverage.start(log.fileno()) if coverage else None
        outcome = run_job(tests)
        if coverage and measuring:
            say("== the tests of consensus, under coverage")
            traced = coverage.outcome(measuring.wait())
            log.seek(0)
            say(log.read().rstrip())
            outcome = total([outcome, traced, Outcome() if traced.failed else check_coverage(directory / "branches")])
    LAST_RUN.parent.mkdir(mode=0o700, exist_ok=True)
    write_costs(LAST_RUN, costliest_first(read_costs(directory / TIMES)))
    if tier is ALL:
        shutil.copyfile(LAST_RUN, LAST_COMPLETE_RUN)
    say(f"== the time of each test is in {LAST_RUN.relative_to(ROOT)}")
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
    """Return the job of the long tier. It has workers unless some arguments are meant for pytest."""
    parser = argparse.ArgumentParser(prog="./lucid test long", add_help=False, allow_abbrev=False)
    parser.add_argument("--seed-factor", type=int, default=1)
    own, rest = parser.parse_known_args(arguments)
    if own.seed_factor < 1:
        parser.error("--seed-factor must be at least 1")
    workers = worker_options(directory) if {*rest} <= {"--again", "--any-commit"} else []
    options = ["-p", "tests.long_results", "-rfEs", f"--timeout={LONG_TIMEOUT_S}", *workers, *rest]
    return Job(directory / "long.xml", LONG.marks, options, environment={FACTOR_VARIABLE: str(own.seed_factor)})


def run_long(arguments: Sequence[str], directory: Path) -> int:
    """Run the long tests that have yet to pass. Return 0 if all have passed afterwards, and otherwise 1."""
    process = plan_long(arguments, directory).start()
    try:
        return 1 if process.wait() else 0
    finally:
        process.wait()  # Ctrl-C has reached pytest too, which cleans up and prints the count
        if (directory / TIMES).exists():
            earlier = read_costs(LONG_RUNS) if LONG_RUNS.exists() else {}
            write_costs(LONG_RUNS, costliest_first(earlier | read_costs(directory / TIMES)))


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
    try:
        with tempfile.TemporaryDirectory(prefix="lucid-tests-") as name:
            if tier is LONG:
                return run_long(rest, Path(name))
            if rest:
                say(f"== running a selection of {tier.description}, in one process and without coverage")
                outcome = run_job(Job(Path(name, "tests.xml"), tier.marks, rest))
            else:
                outcome = run_in_workers(tier, Path(name))
    except KeyboardInterrupt:
        return 130
    summarise(outcome, "" if outcome.passed or outcome.failed else "no test ran")
    return 0 if outcome.passed and not outcome.failed else 1


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
