"""Mutation testing for consensus: `./lucid audit mutants [MODULE…] [--jobs N] [--json]`.

A mutant is a module with one small mistake inserted (see `tests.mistakes`). It is killed if a test fails on it. A
survivor is either a gap in the tests or an equivalent program.

One run under coverage records which tests execute which lines. A mutant then meets only the tests that execute its
function (or any part of the module, for module-level code), starting with the module's own test file. Each mutant runs
in its own process, forked from one that has the libraries loaded.

Exit codes: 0 every module reaches its floor (`tool.lucid.mutants` in pyproject.toml, in percent), 1 a module does not,
2 usage error.
"""

import argparse
import importlib.abc
import importlib.util
import json
import os
import resource
import signal
import sys
import tempfile
import time
import tomllib
from collections import Counter, defaultdict, deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from importlib.machinery import ModuleSpec
from pathlib import Path
from types import CodeType, ModuleType
from typing import Final, NamedTuple, NoReturn

from tests.costs import ROOT
from tests.mistakes import Mutant, mutants_of, with_mistake
from tests.selection import COVERED

EXAMPLES: Final = "5"
"""Examples per property test. More examples kill hardly any more mutants and take proportionally longer."""
PATIENCE, GRACE_S = 5, 3.0
"""A test counts as hanging after PATIENCE times its usual CPU time plus GRACE_S seconds.

Consensus does no I/O, so a mutant can hang only by computing. With elapsed time, load would hide survivors.
"""
OMITTED: Final = frozenset(
    f"tests/consensus/test_{subject}.py"
    for subject in (
        *("checkpoint_sync", "club", "long_proofs", "model", "paged_tree"),
        *("participant", "pool_signer", "restore_wait", "rules_3", "rules_4", "schedule"),
    )
)
"""Files of long simulations, which only their own module's mutants meet. A fixed set keeps the scores comparable."""
MEMORY: Final = 3 << 30
"""Address space limit in bytes, for mutants that allocate without end."""
FAILED, USAGE, NO_TESTS = 3, 4, 5
"""Exit codes of pytest. FAILED means that the mutant crashed it; the other two must not occur."""


class Measured(NamedTuple):
    """The results of running all tests on the unmodified modules. A test is named FILE::FUNCTION, without
    parameters.
    """

    seconds: Mapping[str, float]
    """The CPU time of each test."""
    ran: Mapping[str, Mapping[int, frozenset[str]]]
    """The tests that executed each line, by module file and line number."""

    def running(self, module: str, function: tuple[int, int] | None) -> set[str]:
        """Return the tests that executed any line of a function, or of the module if no function is given.

        A test that only reads a constant executes no line, so the module's own tests all count in the second case.
        """
        lines = self.ran[module]
        first, last = function or (0, max(lines, default=0))
        executing = {test for line, tests in lines.items() if first <= line <= last for test in tests}
        if function:
            return executing
        return executing | {test for test in self.seconds if file_of(test) == own_tests(module)}


def stages(module: str, tests: Iterable[str], seconds: Mapping[str, float]) -> list[list[str]]:
    """Order the tests for a mutant: the module's own test file, then the rest, with cheap files and tests first."""
    cost: Counter[str] = Counter()
    for test in tests:
        cost[file_of(test)] += round(1e6 * seconds[test])
    ordered = sorted(tests, key=lambda test: (cost[file_of(test)], file_of(test), seconds[test], test))
    own = own_tests(module)
    parts = [[test for test in ordered if (file_of(test) == own) is first] for first in (True, False)]
    return [part for part in parts if part]


def own_tests(module: str) -> str:
    """Return the test file that is named after a module."""
    package, name = module.partition("/")[0], module.rpartition("/")[2]
    return f"tests/{package}/test_{name}"


def file_of(test: str) -> str:
    """Return the file part of a test's name."""
    return test.partition("::")[0]


class _Measuring:
    """A pytest plugin that records each test's CPU time and, through coverage, the lines it executed."""

    def __init__(self, coverage: "object") -> None:
        self.micros: Counter[str] = Counter()
        self._switch: Callable[[str], None] = coverage.switch_context  # type: ignore[attr-defined]

    def pytest_runtest_logstart(self, nodeid: str) -> None:
        self._switch(nodeid.partition("[")[0])
        self._began = time.process_time()

    def pytest_runtest_logfinish(self, nodeid: str) -> None:
        self.micros[nodeid.partition("[")[0]] += round(1e6 * (time.process_time() - self._began))
        self._switch("")


class _Chosen:
    """A pytest plugin that runs only the given tests, in order, each with a time limit."""

    def __init__(self, tests: Sequence[str], seconds: Mapping[str, float]) -> None:
        self._order = {test: number for number, test in enumerate(tests)}
        self._seconds = seconds

    def pytest_collection_modifyitems(self, items: list["object"]) -> None:
        kept = [item for item in items if self._name(item) in self._order]
        items[:] = sorted(kept, key=lambda item: self._order[self._name(item)])

    def pytest_runtest_logstart(self, nodeid: str) -> None:
        # The signal's default action ends the process even in the middle of a long multiplication.
        signal.setitimer(signal.ITIMER_PROF, GRACE_S + PATIENCE * self._seconds[nodeid.partition("[")[0]])

    @staticmethod
    def _name(item: "object") -> str:
        return str(item.nodeid).partition("[")[0]  # type: ignore[attr-defined]


class _Quick:
    """A pytest plugin that makes property tests deterministic and stops them at the first counterexample."""

    @staticmethod
    def pytest_sessionstart() -> None:
        from hypothesis import Phase, settings

        phases = (Phase.explicit, Phase.generate)
        settings.register_profile(
            "mutants", settings.get_profile("lucid"), phases=phases, derandomize=True, report_multiple_bugs=False
        )
        settings.load_profile("mutants")


class _Mistaken(importlib.abc.MetaPathFinder, importlib.abc.Loader):
    """An import hook that loads one module from the given code."""

    def __init__(self, name: str, code: CodeType) -> None:
        self._name, self._code = name, code

    def find_spec(self, name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        return importlib.util.spec_from_loader(name, self) if name == self._name else None

    def exec_module(self, module: ModuleType) -> None:
        exec(self._code, module.__dict__)


def pytest_run(files: Iterable[str], *plugins: object) -> int:
    """Run pytest on the files until the first failure, and return its exit code."""
    import pytest

    marks = "not system and not long"
    options = ["-x", "-q", "--tb=no", "--no-header", "--assert=plain", "-m", marks, "-o", "timeout=0"]
    options += ["-p", "no:tests.processes"]  # its fork would lose the timer and the coverage
    return int(pytest.main([*options, *files], [_Quick, *plugins]))


def fork(work: Callable[[], int]) -> int:
    """Fork a child that unloads the project's modules, runs `work` silently and exits with its result. Return its
    PID.
    """
    sys.stdout.flush()
    child = os.fork()
    if not child:
        _work(work)
    return child


def _work(work: Callable[[], int]) -> NoReturn:
    code = FAILED
    try:
        nowhere = os.open(os.devnull, os.O_RDWR)
        for descriptor in range(3):
            os.dup2(nowhere, descriptor)
        for name in [
            name for name in sys.modules if name.partition(".")[0] in {"consensus", "pipeline", "node", "netsim"}
        ]:
            del sys.modules[name]
        for name in [name for name in sys.modules if name.startswith("tests.") or name == "tests.conftest"]:
            del sys.modules[name]
        code = work()
    finally:
        os._exit(code)


def measure(modules: Sequence[str]) -> Measured:
    """Run the tests that cover consensus once. Raise ValueError if they fail without any mutant."""
    with tempfile.TemporaryDirectory(prefix="lucid-mutants-") as folder:
        report = Path(folder, "report.json")
        _, status = os.waitpid(fork(lambda: _measure(modules, report)), 0)
        if status:
            raise ValueError("the tests fail without any mutant: run ./lucid test unit first")
        results = json.loads(report.read_text())
    ran = {
        module: {int(line): frozenset(tests) for line, tests in lines.items()}
        for module, lines in results["ran"].items()
    }
    return Measured(results["seconds"], ran)


def _measure(modules: Sequence[str], report: Path) -> int:
    from coverage import Coverage

    coverage = Coverage(data_file=None, include=[str(ROOT / module) for module in modules], config_file=False)
    noted = _Measuring(coverage)
    # Every survivor would cost minutes in these files. Omitting them can only lower a score.
    omitted = OMITTED - {own_tests(module) for module in modules}
    coverage.start()
    code = pytest_run([*COVERED, *(f"--ignore={file}" for file in omitted)], noted)
    coverage.stop()
    data = coverage.get_data()
    ran = {
        module: {
            line: [test for test in tests if test]
            for line, tests in data.contexts_by_lineno(str(ROOT / module)).items()
        }
        for module in modules
    }
    report.write_text(json.dumps({"seconds": {test: n / 1e6 for test, n in noted.micros.items()}, "ran": ran}))
    return code


def attempt(module: str, code: CodeType, tests: Sequence[str], seconds: Mapping[str, float]) -> int:
    """Run tests on a mutant and return pytest's exit code. The process cannot be reused afterwards."""
    resource.setrlimit(resource.RLIMIT_AS, (MEMORY, MEMORY))
    signal.setitimer(signal.ITIMER_PROF, 10 * GRACE_S)  # time for the imports
    sys.meta_path.insert(0, _Mistaken(module.removesuffix(".py").replace("/", "."), code))
    files = dict.fromkeys(file_of(test) for test in tests)
    return pytest_run(files, _Chosen(tests, seconds))


@dataclass(slots=True)
class Tally:
    """The results for one module's mutants."""

    module: str
    floor: float
    mutants: int = 0
    killed: int = 0
    timed_out: int = 0
    survivors: list[Mutant] = field(default_factory=list)

    @property
    def score(self) -> float:
        """The percentage of mutants that were killed or timed out; the test suite would detect both."""
        return 100 * (self.killed + self.timed_out) / self.mutants if self.mutants else 100.0


def judge(tally: Tally, measured: Measured, jobs: int) -> None:
    """Try all mutants of a module, `jobs` at a time, and report progress on stderr."""
    text = (ROOT / tally.module).read_text()
    waiting = deque(
        (mutant, stages(tally.module, measured.running(tally.module, mutant.function), measured.seconds))
        for mutant in mutants_of(text)
    )
    control(tally.module, text, measured)
    tally.mutants, begun, said = len(waiting), time.monotonic(), 0.0
    running: dict[int, tuple[Mutant, list[list[str]]]] = {}
    while waiting or running:
        while waiting and len(running) < jobs:
            mutant, left = waiting.popleft()
            if not left:
                tally.survivors.append(mutant)
                continue
            code = compile(with_mistake(text, mutant), tally.module, "exec")
            tests = left[0]
            child = fork(lambda code=code, tests=tests: attempt(tally.module, code, tests, measured.seconds))  # type: ignore[misc]
            running[child] = (mutant, left[1:])
        if not running:
            break
        child, status = os.wait()
        mutant, left = running.pop(child)
        outcome = os.waitstatus_to_exitcode(status)
        if outcome in {USAGE, NO_TESTS}:
            raise ValueError(f"pytest ran no test on line {mutant.line}: {mutant.original} → {mutant.mutated}")
        if outcome == 0:
            waiting.appendleft((mutant, left))
        elif outcome == -signal.SIGPROF:
            tally.timed_out += 1
        else:
            tally.killed += 1
        if time.monotonic() - said > 5:
            said = time.monotonic()
            say(progress(tally, said - begun))


def control(module: str, text: str, measured: Measured) -> None:
    """Raise ValueError unless the unmodified module survives; otherwise the harness itself would be killing the
    mutants.
    """
    code = compile(text, module, "exec")
    for tests in stages(module, measured.running(module, None), measured.seconds):
        _, status = os.waitpid(fork(lambda tests=tests: attempt(module, code, tests, measured.seconds)), 0)  # type: ignore[misc]
        if status:
            raise ValueError(f"{module} without a mistake was killed: {os.waitstatus_to_exitcode(status)}")


def progress(tally: Tally, seconds: float) -> str:
    """Return a line with the progress, the rate and the remaining time."""
    done = tally.killed + tally.timed_out + len(tally.survivors)
    rate = done / seconds if seconds else 0.0
    left = f"{(tally.mutants - done) / rate:.0f} s left" if rate else "just started"
    return f"{tally.module}: {done} of {tally.mutants}, {len(tally.survivors)} survived, {rate:.1f} per second, {left}"


def say(line: str) -> None:
    print(line, file=sys.stderr, flush=True)


def told(tally: Tally) -> str:
    """Format a module's survivors, one per line, followed by its totals."""
    lines = [f"{tally.module}:{one.line}: {one.original} → {one.mutated}" for one in tally.survivors]
    figures = f"{tally.killed} killed, {len(tally.survivors)} survived, {tally.timed_out} timed out"
    verdict = "" if tally.score >= tally.floor else f", BELOW ITS FLOOR of {tally.floor} %"
    return "\n".join([*lines, f"{tally.module}: {tally.mutants} mutants, {figures}: {tally.score:.1f} %{verdict}"])


def as_json(tallies: Iterable[Tally]) -> str:
    """Format the results as one JSON object."""
    modules: dict[str, object] = defaultdict(dict)
    for tally in tallies:
        survivors = [{"line": one.line, "original": one.original, "mutated": one.mutated} for one in tally.survivors]
        modules[tally.module] = {
            "mutants": tally.mutants,
            "killed": tally.killed,
            "survived": len(survivors),
            "timed_out": tally.timed_out,
            "score_percent": round(tally.score, 1),
            "floor_percent": tally.floor,
            "survivors": survivors,
        }
    return json.dumps({"modules": modules})


def path_of(name: str) -> str:
    """Return the path of a consensus module relative to the root. Raise ValueError unless exactly one matches."""
    (path,) = (ROOT / "consensus").rglob(f"{name}.py")
    return path.relative_to(ROOT).as_posix()


def floors() -> dict[str, float]:
    """Return the percentage of mutants that must be killed, by module name."""
    table: dict[str, float] = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["lucid"]["mutants"]
    return table


def main(arguments: Sequence[str]) -> int:
    """Try the mutants of the named modules, or of all modules that have a floor."""
    known = floors()
    parser = argparse.ArgumentParser(
        prog="./lucid audit mutants", description="Check that the tests detect small mistakes inserted into consensus."
    )
    parser.add_argument("modules", nargs="*", metavar="MODULE", help=f"any of {', '.join(known)} (default: all)")
    parser.add_argument("--jobs", type=int, default=2, help="number of mutants to run in parallel (default: 2)")
    parser.add_argument("--json", action="store_true", help="print the results as one JSON object")
    chosen = parser.parse_args(arguments)
    for name in chosen.modules:
        if name not in known:
            parser.error(f"{name} has no floor in pyproject.toml: choose from {', '.join(known)}")
    names = chosen.modules or [*known]
    os.chdir(ROOT)
    os.environ["LUCID_EXAMPLES"] = EXAMPLES
    sys.pycache_prefix = str(ROOT / ".run" / "bytecode")
    tallies = [Tally(path_of(name), known[name]) for name in names]
    say("measuring which tests cover which lines")
    warm()
    measured = measure([tally.module for tally in tallies])
    for tally in tallies:
        judge(tally, measured, max(1, chosen.jobs))
        if not chosen.json:
            print(told(tally), flush=True)
    if chosen.json:
        print(as_json(tallies))
    return 1 if any(tally.score < tally.floor for tally in tallies) else 0


def warm() -> None:
    """Preload pytest, its plugins and the libraries that consensus uses, so that every fork has them."""
    kept = os.dup(1), os.dup(2)
    nowhere = os.open(os.devnull, os.O_WRONLY)
    try:
        os.dup2(nowhere, 1)
        os.dup2(nowhere, 2)
        pytest_run(["tests/consensus/test_state.py", "--collect-only"])
    finally:
        sys.stdout.flush()
        for descriptor, copied in enumerate(kept, 1):
            os.dup2(copied, descriptor)
            os.close(copied)
        os.close(nowhere)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
