"""Exhaustive checks of voters.pml, the model of handovers and restores, with the model checker spin."""

import shutil
import subprocess
from pathlib import Path

import pytest

pytestmark = [pytest.mark.component, pytest.mark.extended]

MODEL = Path(__file__).with_name("voters.pml")
LONG = pytest.mark.long


def search(folder: Path, members: int, rules: int, *flags: str) -> str:
    """Build and run the verifier for one configuration, and return its report."""
    assert shutil.which("spin"), "spin is not installed: apt-get install spin"
    settings = [f"-D{one}" for one in (f"MEMBERS={members}", f"RULES={rules}", *flags)]
    for command in (
        ["spin", *settings, "-a", shutil.copy(MODEL, folder)],
        ["gcc", "-O2" if members > 3 else "-O0", "-w", "-DSAFETY", "-DNOREDUCE", "-o", "pan", "pan.c"],
        ["./pan", "-m100000", "-w22", "-n"],
    ):
        done = subprocess.run(command, cwd=folder, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.mark.parametrize(("members", "rules"), [(3, 3), pytest.param(4, 2, marks=LONG), pytest.param(4, 3, marks=LONG)])
def test_honest_members_never_finalise_two_histories(tmp_path: Path, members: int, rules: int) -> None:
    report = search(tmp_path, members, rules)
    print(report)
    assert "errors: 0" in report
    assert "Search not completed" not in report
    assert "max search depth too small" not in report


@pytest.mark.parametrize("flag", ["COUNT_ONLY", "BLOCKS_CONFIRM", "IGNORE_SUCCESSORS", "IGNORE_PREDECESSORS"])
def test_each_weaker_restore_rule_allows_a_second_history(tmp_path: Path, flag: str) -> None:
    assert "assertion violated" in search(tmp_path, 3, 2, flag)
