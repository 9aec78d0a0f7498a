"""The test runner: how it counts results, and when a run fails."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.__main__ import Outcome, counts, plan, total
from tests.costs import ROOT, Cost, beyond_share, by_file, costly_files, read_costs, stored_costs, write_costs
from tests.deferred import deferred_tests
from tests.features import FEATURE_TESTS, FEATURES, is_feature_test
from tests.selection import ALL, DEFAULT, EXTENDED, LINTED, LONG, MEASURING, TIERS, count_left_out, is_extended
from tools.tasks import LINT_CHECKS

README = (ROOT / "README.md").read_text()
UNMEASURED_FILES_MAX = 60
"""How many test files may be added, moved or deleted before the costs have to be measured again."""


def test_missing_or_truncated_report_is_a_failure(tmp_path: Path) -> None:
    cut = tmp_path / "cut.xml"
    cut.write_text('<testsuites><testsuite tests="5"><testcase name="a">')
    assert counts(cut) == counts(tmp_path / "absent.xml") == Outcome(failed=1)


def test_the_total_is_the_sum_of_each_count() -> None:
    outcomes = [Outcome(passed=3, failed=1), Outcome(skips=("a", "b")), Outcome(passed=3, skips=("a",))]
    assert total(outcomes) == Outcome(6, 1, ("a", "b", "a"))
    assert str(total(outcomes)) == "6 passed, 1 failed, 3 skipped"


def test_system_marker_appears_only_as_a_marker() -> None:
    """The runner searches the text of each file for it, and does not import files without it for the system tier."""
    for file in {*ROOT.joinpath("tests").rglob("*.py")} - {ROOT / "tests" / "selection.py"}:
        for line in file.read_text().splitlines():
            if "mark." + "system" in line:
                assert file.name.startswith("test_"), file
                assert line.startswith(("pytestmark = ", "@pytest.mark.")), f"{file}: {line}"


@pytest.mark.parametrize("entry", FEATURE_TESTS)
def test_each_feature_names_an_existing_test(entry: str) -> None:
    file, _, test = entry.partition("::")
    text = (ROOT / file).read_text()
    assert not re.search(r"^pytestmark = .*mark\.long", text, re.MULTILINE)
    if test:
        assert re.search(rf"(?<!mark\.long\n)^(async )?def {test.partition('[')[0]}\(", text, re.MULTILINE)
    assert is_feature_test(entry if test else f"{file}::test_any[1]")
    assert is_feature_test(f"{entry}_and_more") is False


def test_quick_tests_cover_each_part_in_the_readme() -> None:
    table = README.partition("| Part |")[2].partition("\n\n")[0]
    parts = {part.strip() for part in re.findall(r"^\| (\w[\w ]*)", table, re.MULTILINE)}
    assert len(parts) >= 8
    assert parts <= FEATURES.keys()


def test_lint_runs_the_files_that_the_tiers_leave_to_it() -> None:
    assert f"pytest -q -rs {' '.join(LINTED)}" in LINT_CHECKS


def test_ci_runs_every_test_outside_the_long_tier() -> None:
    assert (ROOT / ".ci" / "run").read_text().splitlines()[-1] == "exec ./lucid test all"
    assert TIERS["all"].marks == TIERS["ci"].marks == "not long"


def test_default_run_imports_every_file_in_which_it_can_have_a_test() -> None:
    for path in ROOT.joinpath("tests").rglob("test_*.py"):
        file, text = str(path.relative_to(ROOT)), path.read_text()
        tests = [f"{file}::test_any", *(test for test in FEATURE_TESTS if test.startswith(file))]
        is_system = bool(re.search(r"^pytestmark = .*\.system", text, re.MULTILINE))
        assert DEFAULT.may_have(file, text) == any(not is_extended(test, is_system=is_system) for test in tests), file


def test_coverage_is_measured_by_the_extended_and_the_whole_run(tmp_path: Path) -> None:
    assert [plan(tier, tmp_path)[1] is not None for tier in (DEFAULT, EXTENDED, ALL)] == [False, True, True]


def test_left_out_functions_are_counted_once_and_without_long_ones() -> None:
    here = "tests/test_tiers.py::test_each_feature_names_an_existing_test"
    ran = [f"{here}[a]", f"{here}[b]", "tests/test_dependencies.py::test_lowest_versions_work"]
    assert count_left_out([]) - count_left_out(ran) == 1


def test_files_that_run_alone_have_long_tests() -> None:
    assert [file for file in MEASURING if not LONG.may_have(file, (ROOT / file).read_text())] == []


@pytest.mark.parametrize("speed", [1, 7])
def test_costly_files_are_the_same_on_a_faster_machine(speed: int, tmp_path: Path) -> None:
    tests = {"a.py::one": 40, "a.py::two[x::y]": 30, "b.py::one": 20, "c.py::one": 6, "d.py::one": 4}
    write_costs(tmp_path / "times", ((test, Cost(99, seconds / speed)) for test, seconds in tests.items()))
    costs = by_file(read_costs(tmp_path / "times"))
    assert [sorted(beyond_share(costs, share)) for share in (0.09, 0.11, 1.01)] == [
        ["a.py", "b.py", "c.py"],
        ["a.py", "b.py"],
        [],
    ]


def test_file_without_a_stored_cost_runs_by_default() -> None:
    assert not is_extended("elsewhere/test_new.py::test_any", is_system=False)
    assert is_extended(f"{min(costly_files())}::test_any", is_system=False)


def test_stored_costs_describe_the_present_files() -> None:
    files = {str(path.relative_to(ROOT)) for path in ROOT.joinpath("tests").rglob("test_*.py")}
    measured = {file for file in files if not re.search(r"mark\.long", (ROOT / file).read_text())}
    changed = (stored_costs().keys() - files) | (measured - stored_costs().keys())
    assert len(changed) <= UNMEASURED_FILES_MAX, "run ./lucid test all, then .venv/bin/python -m tests.costs"


def test_no_deferred_test_is_a_feature_test_or_would_run_alone() -> None:
    assert [test for test in deferred_tests() if is_feature_test(test) or test.startswith(MEASURING)] == []


@pytest.mark.component
@pytest.mark.extended
@pytest.mark.parametrize(
    ("tier", "is_selected", "is_included"),
    [(ALL, False, False), (ALL, True, True), (LONG, False, True), (LONG, True, True)],
    ids=["all", "selection", "long", "long selection"],
)
def test_only_the_run_of_a_whole_tier_leaves_a_deferred_test_to_the_long_tier(tier, is_selected, is_included) -> None:
    test = min(deferred_tests())
    file = test.partition("::")[0]
    choice = [file] if is_selected else ["-o", f"testpaths={file}"]
    command = [sys.executable, "-m", "pytest", "-q", "--collect-only", "-m", tier.marks, *choice]
    collected = subprocess.run(command, cwd=ROOT, check=True, capture_output=True, text=True).stdout
    assert (test in collected) == is_included


@pytest.mark.component
@pytest.mark.extended
def test_case_with_its_own_long_marker_is_not_deferred() -> None:
    """It would lose its real starts."""
    function = "tests/node/lifetimes/test_lifetimes.py::test_short_lifetimes_keep_the_promises"
    assert function in deferred_tests()
    command = [sys.executable, "-m", "pytest", "-q", "--collect-only", "-m", "long and not deferred", function]
    assert function in subprocess.run(command, cwd=ROOT, check=False, capture_output=True, text=True).stdout


SUITE = """
import os
import pytest
from tests.seeds import each_seed

@pytest.fixture
def broken():
    raise ValueError

def test_passes(): assert "LUCID_HOME" not in os.environ
def test_fails(): assert False
def test_errs(broken): pass
@pytest.mark.skip(reason="because it may")
def test_is_skipped(): pass
@pytest.mark.component
def test_of_another_tier(): pass
@pytest.mark.long
@pytest.mark.parametrize("seed", each_seed(0, 2))
def test_passes_slowly(seed): pass
"""


@pytest.mark.component
@pytest.mark.extended
def test_runner_counts_results_and_prints_totals(tmp_path: Path) -> None:
    suite = tmp_path / "test_suite.py"
    suite.write_text(SUITE)

    def run(*arguments: str) -> subprocess.CompletedProcess[str]:
        command = [sys.executable, "-P", "-m", "tests", *arguments, f"--rootdir={tmp_path}", str(suite)]
        return subprocess.run(
            command, cwd=ROOT, env=os.environ | {"LUCID_HOME": "/mine"}, check=False, capture_output=True, text=True
        )

    unit = run("unit")
    assert unit.returncode == 1
    assert unit.stdout.splitlines()[-2:] == ["== 1 skipped: because it may", "1 passed, 2 failed, 1 skipped"]
    everything = run("-k", "passes or another")
    assert everything.returncode == 0
    assert everything.stdout.splitlines()[-1] == "2 passed, 0 failed, 0 skipped"
    nothing = run("-k", "skipped")
    assert (nothing.returncode, nothing.stdout.splitlines()[-2]) == (1, "!! no test ran")
    more_seeds = run("long", "--seed-factor", "3")
    assert more_seeds.returncode == 0
    assert more_seeds.stdout.splitlines()[-1].startswith("6 of 6 long tests have passed on ")
    unusable = run("unit", "--no-such-option")
    assert unusable.returncode == 1
    assert unusable.stdout.splitlines()[-1] == "0 passed, 1 failed, 0 skipped"
