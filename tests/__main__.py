"""The test runner: `python -m tests [unit|component|system|extended|all|ci|long] [pytest arguments]`.

Without any argument it runs most unit and component tests, and one system test for each feature; `extended` runs the
rest of these tiers and measures the coverage. `ci` is `all` without the heavy files of tests/features.py.

Without pytest arguments, the tiers run concurrently and share the CPU through tests/scheduling.py. With arguments,
each tier runs in turn in a single process, so that --pdb and -s work. The long tier always runs one test at a time,
and resumes an earlier run (tests/long_results.py).

The run fails if a tier fails or runs no test. The last line gives the totals: `N passed, N failed, N skipped`.
`./lucid bench tests` checks the time budgets.
"""

import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Final
from xml.etree import ElementTree as ET

from tests.features import COSTLY_FILES, FEATURE_TESTS, HEAVY_FILES
from tests.selection import (
    COMPONENT,
    COSTLY,
    COVERED,
    COVERED_EXAMPLES,
    DEFAULT,
    EXTENDED,
    FAILURES,
    FEATURE,
    FILES,
    LONG,
    QUICK,
    SYSTEM,
    TIERS,
    TIMES,
    UNIT,
    Tier,
)

ROOT: Final = Path(__file__).parent.parent
TIMES_REPORT: Final = ROOT / ".run" / "test-times.tsv"
PROGRESS_S: Final = 20
LONG_TIMEOUT_S: Final = 1800
"""Long tests wait for dozens of real epochs, which alone can outlast the timeout of the other tiers."""
CORES_MAX: Final = 8
"""More workers would cost more in memory than they save."""
PYTEST: Final = (sys.executable, "-m", "pytest")
COVERAGE: Final = (sys.executable, "-m", "coverage")
_UNTRACED: Final = " and (not traced or hypothesis or scaled)"


@dataclass(frozen=True, slots=True)
class Outcome:
    """The numbers of passed, failed and skipped tests."""

    passed: int = 0
    failed: int = 0
    skipped: int = 0

    def __str__(self) -> str:
        return f"{self.passed} passed, {self.failed} failed, {self.skipped} skipped"


@dataclass(frozen=True, slots=True)
class Job:
    """One pytest command, and the tier that its results count towards."""

    name: str
    tier: Tier
    marks: str
    arguments: Sequence[str]
    command: Sequence[str] = PYTEST
    environment: Mapping[str, str] = field(default_factory=dict)

    def start(self, directory: Path, output: int | None = None) -> "subprocess.Popen[bytes]":
        """Start pytest, which writes its report to the directory and its output to the file descriptor."""
        options = ["-q", "-rs", "-m", self.marks, f"--junit-xml={directory / self.name}.xml", "-o", "junit_logging=no"]
        return subprocess.Popen(
            [*self.command, *options, *self.arguments],
            cwd=ROOT,
            env=environment() | dict(self.environment),
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
        )

    def outcome(self, directory: Path, code: int) -> Outcome:
        """Return the results of the finished job. An error outside any test counts as one failure."""
        totals = counts(directory / f"{self.name}.xml")
        return totals if code in {0, 5} or totals.failed else total([totals, Outcome(failed=1)])


def counts(report: Path) -> Outcome:
    """Return the outcomes in a JUnit report, counting an error in a fixture as a failure of its test.

    A missing or truncated report, for example after an interpreter crash, counts as one failure.
    """
    try:
        cases = list(ET.parse(report).iter("testcase"))
    except (FileNotFoundError, ET.ParseError):
        return Outcome(failed=1)
    failed = sum(case.find("failure") is not None or case.find("error") is not None for case in cases)
    skipped = sum(case.find("skipped") is not None for case in cases)
    return Outcome(len(cases) - failed - skipped, failed, skipped)


def total(outcomes: Iterable[Outcome]) -> Outcome:
    """Return the sum of the outcomes."""
    rows = list(outcomes)
    return Outcome(sum(o.passed for o in rows), sum(o.failed for o in rows), sum(o.skipped for o in rows))


def environment() -> dict[str, str]:
    """Return the environment for tests.

    A test that forgets --home must not find the user's data directory. Bytecode caching must be on, because the tests
    start Python thousands of times.
    """
    return {name: value for name, value in os.environ.items() if name not in {"LUCID_HOME", "PYTHONDONTWRITEBYTECODE"}}


def plan(tiers: Sequence[Tier], directory: Path, *, heavy: bool = True) -> list[Job]:
    """Return the jobs that run these tiers concurrently.

    The component tier and the extended run include the coverage job. The jobs beside it skip its tests, except for
    those that run on fewer examples under coverage.
    """
    cores = min(len(os.sched_getaffinity(0)), CORES_MAX)
    gate = ["-p", "tests.scheduling", "-p", "tests.workers", f"--gate={directory}"]
    jobs = []
    for tier in {SYSTEM, EXTENDED}.intersection(tiers):
        jobs.append(Job(tier.name, tier, tier.marks, [*gate, f"--workers={2 * cores + 1}"]))
    if FEATURE in tiers:
        files = dict.fromkeys(test.partition("::")[0] for test in FEATURE_TESTS)
        jobs.append(Job("system", FEATURE, FEATURE.marks, [*gate, f"--workers={cores + 1}", *files]))
    if QUICK in tiers:
        jobs.append(Job("quick", QUICK, QUICK.marks, [*gate, f"--workers={2 * cores + 1}"]))
    if COSTLY in tiers:
        jobs.append(Job("costly", COSTLY, COSTLY.marks + _UNTRACED, [*gate, f"--workers={cores + 1}", *COSTLY_FILES]))
    if COMPONENT in tiers:
        jobs.append(Job("component", COMPONENT, f"{COMPONENT.marks} and not traced", [*gate, f"--workers={2 * cores}"]))
    for tier in {COMPONENT, COSTLY}.intersection(tiers):
        command = [*COVERAGE, "run", f"--data-file={directory / 'branches'}", "-m", "pytest"]
        examples = {"LUCID_EXAMPLES": COVERED_EXAMPLES}
        jobs.append(Job("coverage", tier, "traced and not long", [*gate, *COVERED], command, examples))
    if UNIT in tiers:
        untraced = _UNTRACED if COMPONENT in tiers else ""
        jobs.append(Job("unit", UNIT, UNIT.marks + untraced, [*gate, f"--workers={cores}"]))
    return jobs if heavy else [replace(job, marks=f"{job.marks} and not heavy") for job in jobs]


def run_concurrently(tiers: Sequence[Tier], directory: Path, *, heavy: bool) -> list[tuple[Tier, Outcome]]:
    """Run whole tiers at the same time, and print the output of each job when it ends."""
    say(f"== running {', '.join(tier.name for tier in tiers)}; results appear as each part ends")
    start = time.monotonic()
    next_progress = start + PROGRESS_S
    for name in (TIMES, FILES, FAILURES):
        (directory / name).touch()
    failures_shown = 0
    running = []
    for job in plan(tiers, directory, heavy=heavy):
        with (directory / f"{job.name}.log").open("wb") as log:
            running.append((job, job.start(directory, log.fileno())))
    results = []
    try:
        while running:
            time.sleep(0.2)
            failures_shown = show_new_failures(directory / FAILURES, failures_shown)
            for job, process in [entry for entry in running if entry[1].poll() is not None]:
                running.remove((job, process))
                say((directory / f"{job.name}.log").read_text(errors="replace").rstrip())
                outcome = job.outcome(directory, process.returncode)
                if job.name == "coverage" and not outcome.failed:
                    outcome = total([outcome, check_coverage(directory / "branches")])
                say(f"== {job.name}: {outcome} after {time.monotonic() - start:.0f} s")
                results.append((job.tier, outcome))
            if running and time.monotonic() >= next_progress:
                next_progress += PROGRESS_S
                say(f"== {progress(directory)}; still running: {', '.join(job.name for job, _ in running)}")
    except KeyboardInterrupt:
        for job, process in running:  # Ctrl-C has reached them too, and they report their failures so far
            process.wait()
            say((directory / f"{job.name}.log").read_text(errors="replace").rstrip())
        raise
    write_times(directory / TIMES)
    if not heavy:
        say(f"== NOT RUN: the extended tests of {len(HEAVY_FILES)} heavy files; ./lucid test all includes them")
    return [(tier, total(outcome for owner, outcome in results if owner == tier)) for tier in tiers]


def progress(directory: Path) -> str:
    """Return how many of the test files that are known so far have finished."""
    done = len((directory / TIMES).read_text().splitlines())
    known = len(set((directory / FILES).read_text().splitlines()))
    return f"{done} of {known} files done" if known else "collecting the tests"


def show_new_failures(failures: Path, shown: int) -> int:
    """Print what follows the first `shown` bytes of the file of failures, and return its length."""
    data = failures.read_bytes()
    if len(data) > shown:
        say(data[shown:].decode(errors="replace").rstrip())
    return len(data)


def check_coverage(data: Path) -> Outcome:
    """Print the coverage of `consensus`, and return one failure unless every branch was reached."""
    command = [*COVERAGE, "report", f"--data-file={data}", "--include=consensus/*", "--fail-under=100"]
    if not subprocess.run(command, cwd=ROOT, stdin=subprocess.DEVNULL, check=False).returncode:
        return Outcome()
    say("!! some branches of consensus are not covered: see the table above")
    return Outcome(failed=1)


def write_times(times: Path) -> None:
    """Save the cost of each test file in TIMES_REPORT, the most CPU-intensive first."""
    rows = sorted(times.read_text().splitlines(), key=lambda row: -float(row.split("\t")[1]))
    TIMES_REPORT.parent.mkdir(mode=0o700, exist_ok=True)
    TIMES_REPORT.write_text("\n".join(["seconds\tcpu_seconds\tfile", *rows, ""]))
    say(f"== time per file: {TIMES_REPORT.relative_to(ROOT)}")


def run_alone(tier: Tier, arguments: Sequence[str], directory: Path) -> Outcome:
    """Run a tier in one process, with its output on the terminal."""
    say(f"== {tier.name} tier, in one process")
    if tier is COMPONENT:
        say("== coverage is not measured when pytest arguments are given")
    start = time.monotonic()
    job = Job(tier.name, tier, tier.marks, arguments)
    outcome = job.outcome(directory, job.start(directory).wait())
    say(f"== {tier.name} tier: {outcome} in {time.monotonic() - start:.1f} s")
    return outcome


def run_long(arguments: Sequence[str], directory: Path) -> int:
    """Run the long tests that have yet to pass. Return 0 if all have passed afterwards, and otherwise 1."""
    job = Job(LONG.name, LONG, LONG.marks, ["-p", "tests.long_results", f"--timeout={LONG_TIMEOUT_S}", *arguments])
    code = job.start(directory).wait()
    if code:
        say("!! not every long test has passed")
    say(str(counts(directory / f"{job.name}.xml")))
    return 1 if code else 0


def verdict(ran: Sequence[tuple[Tier, Outcome]], *, selected: bool) -> list[str]:
    """Return the reasons why the run failed, or an empty list if it passed.

    Every tier must have run a test. If pytest arguments `selected` the tests, one such tier is enough.
    """
    wrong = [f"{tier.name}: {outcome.failed} failed" for tier, outcome in ran if outcome.failed]
    idle = [tier.name for tier, outcome in ran if not outcome.passed + outcome.failed]
    if len(idle) == len(ran) or not selected:
        wrong += [f"{name}: ran no test" for name in idle]
    return wrong


def say(line: str) -> None:
    """Print a line immediately."""
    print(line, flush=True)


def main(arguments: Sequence[str]) -> int:
    """Run the requested tests. Return 0 if they pass, 1 if not, and 130 if interrupted."""
    choices = {tier.name: (tier,) for tier in (*TIERS, LONG)} | {"all": TIERS, "extended": (EXTENDED, COSTLY)}
    is_ci = list(arguments) == ["ci"]
    rest = ["all"] if is_ci else list(arguments)
    tiers = choices[rest.pop(0) if rest[0] in choices else "all"] if rest else DEFAULT
    try:
        with tempfile.TemporaryDirectory(prefix="lucid-tests-") as name:
            if LONG in tiers:
                return run_long(rest, Path(name))
            if rest:
                ran = [(tier, run_alone(tier, rest, Path(name))) for tier in tiers]
            else:
                ran = run_concurrently(tiers, Path(name), heavy=not is_ci)
    except KeyboardInterrupt:
        return 130
    reasons = verdict(ran, selected=bool(rest))
    for reason in reasons:
        say(f"!! {reason}")
    say(str(total(outcome for _, outcome in ran)))
    return 1 if reasons else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
