"""`./lucid arm64`: the golden vectors and a recording on the architecture of the reference machine."""

import subprocess
import sys

import pytest

pytestmark = [pytest.mark.system, pytest.mark.long]


@pytest.mark.timeout(3600)  # it downloads Debian's packages and the wheels, and emulation is slow
def test_golden_vectors_and_round_trip_pass_on_arm64() -> None:
    command = [sys.executable, "-P", "-m", "tests.system.arm64"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    assert "recorded on arm64, verified and played on host" in done.stdout
