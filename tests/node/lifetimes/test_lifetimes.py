"""Seeded lifetimes of a firm: a few in CI, many in the long tier, and the faults that they find in release 0.7.0."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from node.sessions.archive import clearing
from tests.node.lifetimes.machine import Lifetime, Violation, live
from tests.released.archives import check_out_program

pytestmark = pytest.mark.component
ROOT = Path(__file__).parents[3]


@pytest.fixture(autouse=True)
def in_test_folder(tmp_path, monkeypatch):
    monkeypatch.delenv("LUCID_PASSPHRASE_FILE", raising=False)
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))


@pytest.mark.timeout(1800)  # it needs up to 100 CPU-s, and may get a fifth of a core
@pytest.mark.parametrize("seed", [1, pytest.param(2, marks=pytest.mark.long)])
def test_short_lifetimes_keep_the_promises(seed):
    live(seed, lifetimes=4, steps=20)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(10, 14))
def test_long_lifetimes_keep_the_promises(seed):
    live(seed, lifetimes=10, steps=50)


def test_a_lifetime_notices_the_loss_of_a_last_copy(monkeypatch):
    monkeypatch.setattr(clearing.DropClearing, "_is_settled", lambda *_: True)
    lifetime = Lifetime()
    lifetime.back_up_new_machines("sent", None)
    with pytest.raises(Violation, match="last copy in the drop"):
        lifetime.restore(lifetime.firm.workstations["ann"], "blue")


@pytest.mark.long
def test_lifetimes_find_the_faults_of_release_0_7_0(tmp_path):
    """They are a backup's last copy erased, the drop's cleared, a false receipt, and a source's last delivery left."""
    faults = {"last copy on a disk", "last copy in the drop", "called delivered", "abandoned"}
    check_out_program("684557a2", tmp_path / "release")
    command = [sys.executable, "-P", "-m", "tests.node.lifetimes.search", "1", "300", *faults]
    environment = os.environ | {"PYTHONPATH": f"{tmp_path / 'release'}:{ROOT}", "TMPDIR": str(tmp_path)}
    found = subprocess.run(command, env=environment, stdout=subprocess.PIPE, text=True, check=True).stdout
    assert faults - set(found.splitlines()) == set()
