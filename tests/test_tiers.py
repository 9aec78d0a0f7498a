"""The test runner: how it counts results, and when a run fails."""

import itertools
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.__main__ import ROOT, Outcome, counts, plan, progress, total, verdict
from tests.features import COSTLY_FILES, FEATURE_TESTS, HEAVY_FILES, is_feature_test
from tests.selection import COSTLY, DEFAULT, EXTENDED, FILES, TIERS, TIMES, is_traced

FINE, BAD, SKIPPED, IDLE = Outcome(passed=3), Outcome(passed=3, failed=1), Outcome(skipped=2), Outcome()


def test_missing_or_truncated_report_is_a_failure(tmp_path: Path) -> None:
    cut = tmp_path / "cut.xml"
    cut.write_text('<testsuites><testsuite tests="5"><testcase name="a">')
    assert counts(cut) == counts(tmp_path / "absent.xml") == Outcome(failed=1)


def test_the_total_is_the_sum_of_each_count() -> None:
    assert total([BAD, SKIPPED, FINE]) == Outcome(passed=6, failed=1, skipped=2)
    assert str(total([])) == "0 passed, 0 failed, 0 skipped"


@pytest.mark.parametrize(
    ("outcomes", "selected", "sentences"),
    [
        ([FINE, FINE, FINE], False, []),
        ([FINE, BAD, FINE], False, ["component: 1 failed"]),
        ([FINE, FINE, IDLE], False, ["system: ran no test"]),
        ([FINE, SKIPPED, FINE], False, ["component: ran no test"]),
        ([FINE, IDLE, IDLE], True, []),
        ([BAD, IDLE, IDLE], True, ["unit: 1 failed"]),
        ([IDLE, IDLE, SKIPPED], True, ["unit: ran no test", "component: ran no test", "system: ran no test"]),
    ],
)
def test_failure_or_empty_tier_fails_the_run(outcomes: list[Outcome], selected: bool, sentences: list[str]) -> None:
    assert verdict(list(zip(TIERS, outcomes, strict=True)), selected=selected) == sentences


def test_system_marker_appears_only_as_a_marker() -> None:
    """The runner searches the text of each file for it, and does not import files without it for the system tier."""
    for file in {*ROOT.joinpath("tests").rglob("*.py")} - {ROOT / "tests" / "selection.py"}:
        for line in file.read_text().splitlines():
            if "mark." + "system" in line:
                assert file.name.startswith("test_"), file
                assert line.startswith(("pytestmark = ", "@pytest.mark.")), f"{file}: {line}"


@pytest.mark.parametrize("entry", FEATURE_TESTS)
def test_each_feature_names_an_existing_system_test(entry: str) -> None:
    file, _, test = entry.partition("::")
    text = (ROOT / file).read_text()
    assert "mark." + "system" in text
    assert not re.search(r"^pytestmark = .*mark\.long", text, re.MULTILINE)
    if test:
        assert re.search(rf"(?<!mark\.long\n)^(async )?def {test.partition('[')[0]}\(", text, re.MULTILINE)
    assert is_feature_test(entry if test else f"{file}::test_any[1]")
    assert is_feature_test(f"{entry}_and_more") is False


def test_default_and_extended_runs_divide_each_tier_without_loss() -> None:
    for values in itertools.product((False, True), repeat=5):
        marks = dict(zip(("component", "system", "long", "feature", "costly"), values, strict=True))
        divided = sum(eval(tier.marks, dict(marks)) for tier in (*DEFAULT, EXTENDED, COSTLY))
        assert divided == sum(eval(tier.marks, dict(marks)) for tier in TIERS) == (not marks["long"]), marks
    assert [file for file in (*COSTLY_FILES, *HEAVY_FILES) if not (ROOT / file).is_file()] == []


def test_coverage_is_measured_once_by_the_extended_and_the_whole_run(tmp_path: Path) -> None:
    for tiers, expected in ((DEFAULT, 0), ((EXTENDED, COSTLY), 1), (TIERS, 1)):
        assert [job.name for job in plan(tiers, tmp_path)].count("coverage") == expected


def test_ci_omits_only_heavy_tests_and_none_that_measure_coverage(tmp_path: Path) -> None:
    reduced = [job.marks for job in plan(TIERS, tmp_path, heavy=False)]
    assert reduced == [f"{job.marks} and not heavy" for job in plan(TIERS, tmp_path)]
    assert not any(map(is_traced, HEAVY_FILES))


def test_progress_counts_each_file_of_a_job_once(tmp_path: Path) -> None:
    (tmp_path / TIMES).write_text("1.0\t0.5\ta.py\n")
    (tmp_path / FILES).write_text("unit\ta.py\nunit\tb.py\nunit\ta.py\nsystem\ta.py\n")
    assert progress(tmp_path) == "1 of 3 files done"


SUITE = """
import os
import pytest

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
def test_passes_slowly(): pass
"""


@pytest.mark.component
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
    assert unit.stdout.splitlines()[-1] == "1 passed, 2 failed, 1 skipped"
    assert "because it may" in unit.stdout
    everything = run("-k", "passes or another")
    assert everything.returncode == 0
    assert everything.stdout.splitlines()[-1] == "2 passed, 0 failed, 0 skipped"
    assert re.findall(r"^== (\w+) tier,", everything.stdout, flags=re.MULTILINE) == ["unit", "component", "system"]
    assert run("long").stdout.splitlines()[-1] == "1 passed, 0 failed, 0 skipped"
    unusable = run("unit", "--no-such-option")
    assert unusable.returncode == 1
    assert unusable.stdout.splitlines()[-1] == "0 passed, 1 failed, 0 skipped"
