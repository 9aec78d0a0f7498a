"""Whatever file of a data directory is damaged, the rest works, and `doctor` names it with a remedy that works."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.component
PARTS = 4
FAULTY_PRODUCT = """
from tests.node.damage.__main__ import PATHS, main, obey_permissions
obey_permissions()

import shutil
from node.access import devices
from node.access.listening import sign_in
from node.commands.invocation import Invocation
from node.health import check_exposure
from node.sharing.guest.machines import MACHINES

PATHS.append("novelty")
check_exposure.permissions = lambda home: ()
object.__setattr__(MACHINES, "remedy", "run `chmod 600 {file}`")
sign_in.device_state = lambda home, *rest: devices.device_state(home, *rest) if home.access_on.exists() else "active"
real_run = Invocation.run

def run(self, home, *rest):
    command = self._args.handler.__module__.rpartition(".")[2]
    if home.machines.exists() and not home.machines.stat().st_size:
        assert command != "name"
        if command == "recover":
            shutil.rmtree(home.chunks)
        if command == "grants":
            return 3
    if command == "scrub" and not home.redo.exists():
        return 0
    return real_run(self, home, *rest)

Invocation.run = run
raise SystemExit(main())
"""


def sweep(*words):
    """Return the faults and the number of cases. The sweep forks and drops privileges, so it has its own process."""
    process = subprocess.run(
        [sys.executable, *words], cwd=Path(__file__).parents[3], capture_output=True, text=True, check=False
    )
    match = re.fullmatch(r"(.*)swept (\d+) cases\n", process.stdout, re.DOTALL)
    assert match, process.stdout + process.stderr
    assert process.returncode == bool(match[1])
    return match[1], int(match[2])


@pytest.mark.timeout(900)  # building the used data directory takes most of the time
def test_the_sweep_knows_every_file_of_a_used_data_directory():
    """A new kind of file fails here until the sweep damages it, or NOT_SWEPT gives the reason why it does not."""
    faults, count = sweep("-m", "tests.node.damage", "machines:emptied", "redo:removed")
    assert not faults, faults
    assert count == 2


@pytest.mark.timeout(1800)  # it needs up to 100 CPU-s, and shares two cores with six other workers
def test_a_sample_of_damage_is_survived_and_repaired():
    faults, count = sweep("-m", "tests.node.damage", "--sample", "48")
    assert not faults, faults
    assert count >= 8


@pytest.mark.long
@pytest.mark.timeout(7200)
@pytest.mark.parametrize("part", range(PARTS))
def test_all_damage_is_survived_and_repaired(part):
    faults, count = sweep("-m", "tests.node.damage", "--sample", str(PARTS), "--part", str(part))
    assert not faults, faults
    assert count >= 100


@pytest.mark.long
def test_the_sweep_finds_each_kind_of_fault():
    cases = "machines:emptied", "redo:removed", "access.local/on:removed", "search.lock:unreadable"
    faults, _ = sweep("-c", FAULTY_PRODUCT, *cases)
    for expected in (
        "machines:emptied: internal error in `name`",
        "machines:emptied: needless failure of `grants`",
        "machines:emptied: recording destroyed by `recover`",
        "machines:emptied: the remedy does not work",
        "redo:removed: false ok from `scrub --no-repair`",
        "access.local/on:removed: access gained by `suspended device`",
        "search.lock:unreadable: `doctor` does not name the file",
        "novelty: neither in the used data directory nor in NOT_SWEPT",
    ):
        assert expected in faults
